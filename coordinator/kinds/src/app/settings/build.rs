//! Validates `build`. Only the CLI acts on it.

use muster_model::spec::BuildSpec;

use super::LIST_MAX;
use super::env::{holds_secret, is_boolean};
use crate::kind::settings::Fields;

pub fn check_build(fields: &mut Fields<'_>) {
    let help =
        "write a directory such as `.`, or {context, dockerfile, target, args: {NAME: value}, options}";
    let Some(build) = fields.get::<BuildSpec>("build", help) else { return };
    if build.args.len().max(build.options.len()) > LIST_MAX {
        fields.problem(
            "build",
            format!("more than {LIST_MAX} arguments or options"),
            "move some into the Dockerfile",
        );
    }
    for (name, value) in &build.args {
        if holds_secret(name) && !value.is_empty() && !is_boolean(value) {
            let help = format!(
                "write `options: [\"--secret=id={name}\"]`, which reads it from the builder's environment"
            );
            fields.problem(
                &format!("build.args.{name}"),
                "a secret in a build argument would be stored in the spec and the image",
                help,
            );
        }
    }
}
