//! Programs that have never been run with Muster are marked as previews.

use super::claims::{apply_file, plan_of, world};
use super::name;
use crate::status::detail::details;

#[test]
fn an_untested_program_is_a_preview_and_causes_no_refusal_or_change() {
    for (settings, program) in [
        ("kind: grafana", Some("grafana")),
        ("kind: loki", Some("loki")),
        ("kind: tempo", Some("tempo")),
        ("kind: jenkins, host: ci.example.com", Some("jenkins")),
        ("kind: mariadb, router: proxysql, proxy_image: 'example/router:1'", Some("proxysql")),
        ("kind: mariadb, router: maxscale, proxy_image: 'example/router:1'", Some("maxscale")),
        ("kind: mariadb", None),
        ("kind: jaeger", None),
    ] {
        let yaml = format!(
            "muster: 1\nplatform: demo\nservices:\n  edge: {{ kind: gateway }}\n  it: {{ {settings} }}\n"
        );
        let notice =
            program.map(|program| format!("{program} is a preview: it has never been run with Muster"));
        let warning = notice.as_ref().map(|notice| format!("it: {notice}"));
        let preview = |lines: Vec<String>| lines.into_iter().find(|line| line.contains("is a preview"));
        let mut world = world();
        let plan = plan_of(&world, &yaml);
        assert_eq!(plan.refusals, [], "{settings}");
        assert_eq!(preview(plan.warnings), warning);

        apply_file(&mut world, &yaml);
        let plan = plan_of(&world, &yaml);
        assert_eq!(plan.changes, [], "{settings}");
        assert_eq!(preview(plan.warnings), warning);
        assert_eq!(preview(details(&world.state, &name("it"), world.now)), notice);
    }
}
