//! Describes, for `muster plan`, how an application's container differs from the hardened default.

use muster_model::plan::ImageUser;
use muster_model::spec::Size;

use super::settings::{Settings, User};

/// One line for each relaxation, starting with its field.
pub fn of(settings: &Settings) -> Vec<String> {
    let container = &settings.container;
    let mut lines = Vec::from_iter(user(&settings.user));
    if container.writable_root {
        lines.push("`read_only: false` makes the root file system writable".to_owned());
    }
    if settings.host.egress {
        lines.push("`egress: true` lets it connect to the internet and to its host's own ports".to_owned());
    }
    if !container.capabilities.is_empty() {
        lines.push(format!("`cap_add` grants {}", joined(container.capabilities.iter().cloned())));
    }
    if !container.tmpfs.is_empty() {
        let mounts = container.tmpfs.iter().map(|tmpfs| format!("{} ({})", tmpfs.path, Size(tmpfs.bytes)));
        lines.push(format!("`tmpfs` adds writable memory at {}", joined(mounts)));
    }
    lines.extend(container.entrypoint.iter().map(|argv| match argv.first() {
        Some(program) => format!("`entrypoint` replaces the image's entrypoint with {program}"),
        None => "`entrypoint` removes the image's entrypoint".to_owned(),
    }));
    lines.extend(container.working_dir.iter().map(|path| format!("`working_dir` starts it in {path}")));
    lines.extend(container.shm_bytes.map(|bytes| format!("`shm_size` sets /dev/shm to {}", Size(bytes))));
    if !container.ulimits.is_empty() {
        let hard = |limit: i64| if limit < 0 { "unlimited".to_owned() } else { limit.to_string() };
        let limits = container.ulimits.iter().map(|(name, limit)| format!("{name} to {}", hard(limit.hard)));
        lines.push(format!("`ulimits` sets {}", joined(limits)));
    }
    for volume in &settings.volumes {
        let name = &volume.name;
        if volume.seeded {
            lines.push(format!("`nocopy: false` gives volume `{name}` the image's content, owner and mode"));
        }
        let access = if volume.read_only { "read" } else { "read and write" };
        lines.extend(
            volume.from.iter().map(|owner| format!("`from` lets it {access} volume `{name}` of {owner}")),
        );
    }
    lines
}

fn user(user: &User) -> Option<String> {
    let effect = match user {
        User::Ids(ids) if ids.uid == 0 => "runs it as root",
        User::Ids(ids) if ids.gid == 0 => "runs it in the root group",
        User::Ids(_) => return None,
        User::Image(ImageUser::Default) => "runs it as the image's user, which may be root",
        User::Image(ImageUser::Named(_)) => "runs it with ids that the image defines",
    };
    Some(format!("`user: {user}` {effect}"))
}

fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
