//! The settings that relax the hardened container, under the names that Compose uses.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use muster_model::plan::{ALLOWED_CAPABILITIES, ALLOWED_ULIMITS, TmpfsSpec, Ulimit};
use muster_model::spec::Size;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::command::read_argv;
use super::mapping;
use super::paths::{Mounts, PATH_HELP, syntax_problem, trimmed};
use crate::kind::parts::MIB;
use crate::kind::settings::Fields;

/// The kernel's default for `fs.nr_open`; a container with more cannot be started.
const NOFILE_MAX: i64 = 1 << 20;
const TMPFS_MAX: usize = 16;
const TMPFS_BYTES: u64 = 64 * MIB;
const MEMORY_FS_BYTES_MAX: u64 = 64 << 30;

/// What differs from the default container, apart from the user and the volumes.
#[derive(Debug, Clone)]
pub struct Container {
    pub writable_root: bool,
    pub capabilities: BTreeSet<String>,
    pub tmpfs: Vec<TmpfsSpec>,
    pub entrypoint: Option<Vec<String>>,
    pub working_dir: Option<String>,
    pub shm_bytes: Option<u64>,
    pub init: bool,
    pub ulimits: BTreeMap<String, Ulimit>,
}

pub fn read_container(fields: &mut Fields<'_>, mounts: &mut Mounts) -> Container {
    Container {
        writable_root: fields.get("read_only", "write false to make the root file system writable")
            == Some(false),
        capabilities: read_capabilities(fields),
        tmpfs: read_tmpfs(fields, mounts),
        entrypoint: read_argv(fields, "entrypoint"),
        working_dir: read_working_dir(fields),
        shm_bytes: read_size(fields, "shm_size"),
        init: fields.get("init", "write true to run an init process as PID 1") == Some(true),
        ulimits: read_ulimits(fields),
    }
}

fn read_capabilities(fields: &mut Fields<'_>) -> BTreeSet<String> {
    let help = format!("use any of {}", ALLOWED_CAPABILITIES.join(", "));
    let written: Vec<String> = fields.get("cap_add", &help).unwrap_or_default();
    if written.len() > super::LIST_MAX {
        fields.problem("cap_add", format!("more than {} elements", super::LIST_MAX), help);
        return BTreeSet::new();
    }
    let mut capabilities = BTreeSet::new();
    for (index, name) in written.iter().enumerate() {
        let name = name.to_ascii_uppercase();
        let name = name.strip_prefix("CAP_").unwrap_or(&name);
        if ALLOWED_CAPABILITIES.contains(&name) {
            capabilities.insert(name.to_owned());
            fields.store_as(&format!("cap_add.{index}"), name.into());
        } else {
            let message =
                "this capability is unknown, or not allowed because it weakens the container's isolation";
            fields.problem(&format!("cap_add.{index}"), message, &help);
        }
    }
    capabilities
}

fn read_tmpfs(fields: &mut Fields<'_>, mounts: &mut Mounts) -> Vec<TmpfsSpec> {
    let help = "write a list of PATH, PATH:size=SIZE or {path, size}";
    fields.short_list("tmpfs", TMPFS_MAX, help, expand_tmpfs, |tmpfs| {
        let path: String = tmpfs.required("path", PATH_HELP)?;
        mounts.take(tmpfs, "path", &path);
        Some(TmpfsSpec { path, bytes: read_size(tmpfs, "size").unwrap_or(TMPFS_BYTES) })
    })
}

/// Compose's `PATH[:OPTIONS]`.
fn expand_tmpfs(entry: &Value) -> Result<Map<String, Value>, String> {
    let text = entry.as_str().ok_or("expected a path or a mapping")?;
    let (path, options) = text.split_once(':').unwrap_or((text, ""));
    let mut tmpfs = mapping([("path", trimmed(path).into())]);
    for option in options.split(',') {
        match option.split_once('=') {
            Some(("size", size)) => {
                let size = Size::canonical(size).unwrap_or_else(|| size.to_owned());
                tmpfs.insert("size".to_owned(), size.into());
            }
            None if ["", "rw", "noexec", "nosuid", "nodev"].contains(&option) => {}
            _ => {
                return Err("only the option `size` can be set; a tmpfs belongs to the container's user and is mounted \
                    `noexec`, so use `read_only: false` for a directory that needs more"
                    .to_owned());
            }
        }
    }
    Ok(tmpfs)
}

fn read_size(fields: &mut Fields<'_>, key: &'static str) -> Option<u64> {
    let size: Size = fields.get(key, "write a size, for example 128MiB")?;
    if (MIB..=MEMORY_FS_BYTES_MAX).contains(&size.0) {
        return Some(size.0);
    }
    fields.problem(key, format!("{size} is out of range"), "write 1MiB to 64GiB");
    None
}

fn read_working_dir(fields: &mut Fields<'_>) -> Option<String> {
    let help = "write an absolute path, for example /srv/app";
    let written: String = fields.get("working_dir", help)?;
    let path = trimmed(&written);
    if let Some(wrong) = syntax_problem(path).filter(|_| path != "/") {
        fields.problem("working_dir", wrong, help);
    }
    Some(path.to_owned())
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "expected a number, or a mapping with `soft` and `hard`")]
enum WrittenLimit {
    Both(i64),
    Each { soft: i64, hard: i64 },
}

impl JsonSchema for WrittenLimit {
    fn schema_name() -> Cow<'static, str> {
        "Ulimit".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let number = serde_json::json!({ "type": "integer", "minimum": -1 });
        schemars::json_schema!({
            "type": ["integer", "object"],
            "minimum": -1,
            "properties": { "soft": number, "hard": number },
            "required": ["soft", "hard"],
            "additionalProperties": false
        })
    }
}

fn read_ulimits(fields: &mut Fields<'_>) -> BTreeMap<String, Ulimit> {
    let help = "write a number, or {soft, hard}; -1 is unlimited";
    let read = fields.section("ulimits", "write a mapping, for example {nofile: 65536}", |limits| {
        let mut found = BTreeMap::new();
        for name in ALLOWED_ULIMITS {
            let (soft, hard) = match limits.get(name, help) {
                None => continue,
                Some(WrittenLimit::Both(limit)) => (limit, limit),
                Some(WrittenLimit::Each { soft, hard }) => (soft, hard),
            };
            let rank = |limit: i64| if limit == -1 { i64::MAX } else { limit };
            if soft < -1 || hard < -1 {
                limits.problem(name, "the limit is negative", help);
            } else if rank(soft) > rank(hard) {
                limits.problem(
                    name,
                    "the soft limit is above the hard limit",
                    "lower `soft`, or raise `hard`",
                );
            } else if name == "nofile" && rank(hard) > NOFILE_MAX {
                limits.problem(
                    name,
                    "the kernel does not allow so many open files",
                    format!("write at most {NOFILE_MAX}"),
                );
            }
            found.insert(name.to_owned(), Ulimit { soft, hard });
        }
        Some(found)
    });
    read.unwrap_or_default()
}
