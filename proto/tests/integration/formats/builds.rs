//! The resources and base images of a build.

use muster_proto::{agents, control};

use super::example::Example;

pub fn first() -> Vec<Example> {
    let needs = r#"{"memory_mib":768}"#;
    vec![
        Example::of(agents::ImageBuild { needs: needs.into(), ..Default::default() }),
        Example::of(control::ImageBuild { needs: needs.into(), ..Default::default() }),
    ]
}
