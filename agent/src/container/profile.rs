//! Translates a member's plan into a container definition: name, labels, mounts and tmpfs. Pure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub use muster_model::image::LABEL_IMAGE;
use muster_model::image::pin::PlannedImage;
use muster_model::plan::{HostPlan, MemberPlan, hash_of};

use crate::container::dns::hosts_file_of;
use crate::container::priority;
use crate::container::runtime::{Bind, Deviations, LABEL_PLATFORM, NewContainer};
use crate::container::status::{ContainerPhase, ContainerStatus, Setup, container_name};

/// Member number.
pub const LABEL_MEMBER: &str = "muster.member";
/// Slot, `service/index`.
pub const LABEL_SLOT: &str = "muster.slot";
/// The revision that the container was created from.
pub const LABEL_REVISION: &str = "muster.revision";
/// `Rendered::container_hash` at creation.
pub const LABEL_HASH: &str = "muster.hash";
/// The plan's restart counter at creation.
pub const LABEL_RESTARTS: &str = "muster.restarts";
/// Set if the container was created with the first-start command.
pub const LABEL_FIRST: &str = "muster.first";
/// The task id, set only on one-shot containers.
pub const LABEL_TASK: &str = "muster.task";

/// Writable in a container whose root file system is read-only.
pub const DEFAULT_TMPFS: [&str; 2] = ["/tmp", "/run"];
/// Default size of `/tmp` and `/run`.
const TMPFS_BYTES: u64 = 64 << 20;
/// Size of the tmpfs that replaces a volume in [`replace_volumes_with_tmpfs`].
const APART_BYTES: u64 = 256 << 20;

/// Maximum length of a container's hostname, in bytes.
const HOSTNAME_LEN_MAX: usize = 63;

/// A member's directories on the host.
#[derive(Debug, Clone)]
pub struct Places {
    /// Rendered files: the directory `muster/`, and individually mounted files in `at/`.
    pub files: PathBuf,
    /// Its data directories, `<volume>/data`.
    pub data: PathBuf,
}

/// The data directory of a volume.
#[must_use]
pub fn data_dir(data: &Path, volume: &str) -> PathBuf {
    data.join(volume).join("data")
}

/// The container of a member, before its options are applied.
#[must_use]
pub fn container(plan: &HostPlan, member: &MemberPlan, places: &Places, first: bool) -> NewContainer {
    let rendered = &member.rendered;
    let command = match (&rendered.first_command, first) {
        (Some(first), true) => first.clone(),
        _ => rendered.command.clone(),
    };
    let mut labels = BTreeMap::from([
        (LABEL_PLATFORM.to_owned(), plan.platform.clone()),
        (LABEL_MEMBER.to_owned(), member.member.to_string()),
        (LABEL_SLOT.to_owned(), member.slot.to_string()),
        (LABEL_REVISION.to_owned(), member.revision.to_string()),
        (LABEL_HASH.to_owned(), rendered.container_hash()),
        (LABEL_RESTARTS.to_owned(), member.restarts.to_string()),
        (LABEL_IMAGE.to_owned(), rendered.image.clone()),
    ]);
    if first {
        labels.insert(LABEL_FIRST.to_owned(), "true".to_owned());
    }
    let mut tmpfs = BTreeMap::from(DEFAULT_TMPFS.map(|path| (path.to_owned(), TMPFS_BYTES)));
    tmpfs.extend(rendered.tmpfs.iter().map(|spec| (spec.path.clone(), spec.bytes)));
    // A tmpfs would hide a volume at the same path, and the data would not persist.
    tmpfs.retain(|path, _| rendered.volumes.iter().all(|volume| volume.path != *path));
    let published = |port: &muster_model::plan::PortSpec| Some((port.port, port.protocol, port.publish?));
    NewContainer {
        name: container_name(&member.slot, member.member),
        image: member
            .images
            .current
            .as_ref()
            .and_then(PlannedImage::local_tag)
            .unwrap_or_else(|| rendered.image.clone()),
        command,
        env: rendered.env.clone(),
        labels,
        user: rendered.user,
        hostname: hostname(member),
        mounts: mounts(member, places),
        tmpfs,
        limits: rendered.limits.clone(),
        class: priority::class_of(member),
        capabilities: rendered.capabilities.clone(),
        addresses: member.addresses.iter().map(|a| (a.network.clone(), a.address)).collect(),
        uses_agent_dns: hosts_file_of(member).is_some(),
        ports: rendered.ports.iter().filter_map(published).collect(),
        stop: rendered.stop.clone(),
        deviations: Deviations::default(),
    }
}

/// The status of a container that has just been created.
#[must_use]
pub fn made(id: String, member: &MemberPlan, container: NewContainer, first: bool) -> ContainerStatus {
    ContainerStatus {
        id,
        name: container.name,
        member: member.member,
        slot: member.slot.clone(),
        revision: member.revision,
        hash: member.container_hash().to_owned(),
        restarts: member.restarts,
        first,
        addresses: container.addresses.into_iter().collect(),
        state: ContainerPhase::Created,
        setup: Setup::of(|key| container.labels.get(key)),
    }
}

/// `SERVICE-SLOT`, shortened if necessary: the kernel allows 64 bytes, and a service name alone can have 63.
fn hostname(member: &MemberPlan) -> String {
    let (service, index) = (member.slot.service.as_str(), format!("-{}", member.slot.index));
    let room = HOSTNAME_LEN_MAX.saturating_sub(index.len()).min(service.len());
    format!("{}{index}", service[..room].trim_end_matches('-'))
}

/// A one-shot container with the member's volumes and files, but without networks or ports.
#[must_use]
pub fn one_shot(
    plan: &HostPlan,
    member: &MemberPlan,
    places: &Places,
    image: Option<&str>,
    command: &[String],
) -> NewContainer {
    let mut made = container(plan, member, places, false);
    made.name = format!("{}-task", made.name);
    made.command = command.to_vec();
    made.addresses.clear();
    made.uses_agent_dns = false;
    made.ports.clear();
    if let Some(image) = image {
        let pinned = member.images.iter().rfind(|planned| planned.image == image);
        made.image = pinned.and_then(PlannedImage::local_tag).unwrap_or_else(|| image.to_owned());
    }
    made
}

/// Replaces the member's volumes with tmpfs mounts, so that the container's writes are discarded.
pub fn replace_volumes_with_tmpfs(made: &mut NewContainer, member: &MemberPlan) {
    for volume in &member.rendered.volumes {
        made.mounts.retain(|mount| mount.target != volume.path);
        made.tmpfs.insert(volume.path.clone(), APART_BYTES);
    }
}

fn mounts(member: &MemberPlan, places: &Places) -> Vec<Bind> {
    let single = member.rendered.files.iter().filter(|file| !file.path.starts_with(MOUNT));
    let mut mounts: Vec<Bind> = single
        .map(|file| Bind {
            source: places.files.join("at").join(single_name(&file.path)),
            target: file.path.clone(),
            read_only: true,
        })
        .collect();
    // Always mounted, so that adding the first reloadable file needs no new container.
    let target = MOUNT.trim_end_matches('/').to_owned();
    mounts.push(Bind { source: places.files.join("muster"), target, read_only: true });
    let volumes = member.rendered.volumes.iter().map(|volume| Bind {
        source: data_dir(&places.data, volume.name.as_str()),
        target: volume.path.clone(),
        read_only: false,
    });
    mounts.extend(volumes);
    mounts
}

/// The directory in the container that holds all reloadable files.
pub const MOUNT: &str = "/muster/";

/// The name under `at/` of a file that has its own mount.
#[must_use]
pub fn single_name(path: &str) -> String {
    hash_of(&path)
}

#[cfg(test)]
mod tests {
    use muster_model::plan::VolumeSpec;

    use super::*;
    use crate::fixtures;

    #[test]
    fn a_volume_at_tmp_replaces_the_tmpfs() {
        let mut member = fixtures::member(1);
        member.rendered.volumes =
            vec![VolumeSpec { name: fixtures::name("data"), path: "/tmp".to_owned(), may_be_empty: true }];
        let plan = fixtures::plan(1, vec![member.clone()]);
        let places = Places { files: "/run/muster".into(), data: "/data".into() };
        let made = container(&plan, &member, &places, false);
        assert_eq!(made.tmpfs.keys().collect::<Vec<_>>(), ["/run"]);
        assert!(made.mounts.iter().any(|mount| mount.target == "/tmp"));
    }

    #[test]
    fn the_longest_name_of_a_service_is_still_a_hostname() {
        let mut member = fixtures::member(12);
        assert_eq!(hostname(&member), "web-12");
        member.slot.service = fixtures::name(&"a".repeat(63));
        assert_eq!(hostname(&member), format!("{}-12", "a".repeat(60)));
    }
}
