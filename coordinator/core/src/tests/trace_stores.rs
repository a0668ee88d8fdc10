//! Settings of the trace stores.

use super::name;
use crate::kinds::catalog::preview;
use crate::spec::spec_file;

#[test]
fn both_stores_get_their_retention() {
    for (kind, setting) in [
        ("tempo", "/backend_worker/compaction/block_retention"),
        ("jaeger", "/extensions/jaeger_storage/backends/local/badger/ttl/spans"),
    ] {
        let parse = |retention: &str| {
            spec_file::parse(&format!(
                "muster: 1\nplatform: p\nservices:\n  store: {{ kind: {kind}, retention: {retention} }}\n"
            ))
        };
        let spec = parse("2h").unwrap().spec;
        let member = preview(&name("store"), &spec.services[&name("store")], &spec).unwrap().remove(0);
        let file = member.files.iter().find(|file| file.path == format!("/muster/{kind}.yaml")).unwrap();
        assert_eq!(muster_spec::generated::value(&file.content).unwrap().pointer(setting).unwrap(), "7200s");
        assert_eq!(parse("59m").err().unwrap()[0].path, "services.store.retention");
    }
}
