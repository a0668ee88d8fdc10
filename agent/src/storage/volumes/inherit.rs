//! Gives a member the volumes of a retired one, or its own back.
//!
//! They come from the quarantine, where a directory arrives once no container uses it, or from a copy. One rename moves
//! all volumes, and the markers are corrected afterwards, so that an interrupted attempt can be repeated.

use std::fs;
use std::io;
use std::path::Path;

use muster_model::ids::MemberId;
use muster_model::observed::Refusal;
use muster_model::plan::{HostPlan, KeptVolume, MemberPlan};
use muster_runtime::state_dir::{PRIVATE, write_atomic};

use super::image_volumes::{ORIGIN, read_origin};
use super::quarantine::volumes_in;
use super::{MARKER, Volumes, read_marker};
use crate::container::profile::data_dir;
use crate::storage::copy::store::Store;
use crate::storage::volume_check::Marker;

impl Volumes {
    /// Puts the volumes that a member inherits in place, unless they are there.
    ///
    /// # Errors
    /// Why the member must not be created yet: it would start on empty volumes.
    pub fn inherit(&self, plan: &HostPlan, member: &MemberPlan) -> Result<(), Refusal> {
        let Some(from) = member.inherits else { return Ok(()) };
        let setup = |problem: String| Refusal::Setup { problem };
        let (id, target) = (member.member, self.of(member.member));
        let copy = Store::path(&self.copies, from);
        let is_successor = from != id && member.restores.is_none();
        if is_successor && !target.exists() && copy.exists() {
            self.take_copy(&copy, plan, member, from)
                .map_err(|error| setup(format!("cannot use the copy of member {from}: {error}")))?;
        }
        if !target.exists() {
            if is_successor && self.of(from).exists() {
                return Err(setup(format!("waiting until member {from} has released its volumes")));
            }
            let all = self.quarantined(&plan.platform);
            let fitting = all.iter().filter(|found| found.is_for(id, member.inherits, member.restores));
            // Its own newest directory, if it has had one.
            let Some(found) = fitting.min_by_key(|found| found.member != id) else {
                // A kept member that never had data may never have had a directory.
                let found = format!("no kept directory of member {from} for {}", member.slot);
                return if from == id && !member.has_data {
                    Ok(())
                } else {
                    Err(Refusal::VolumeLost { found })
                };
            };
            let source = self.quarantine.join(found.directory());
            if found.member != id && is_successor {
                is_complete(&source, member)?;
            }
            fs::rename(&source, &target)
                .map_err(|error| setup(format!("cannot move {}: {error}", source.display())))?;
        }
        self.relabel(plan, member).map_err(setup)
    }

    fn take_copy(&self, path: &Path, plan: &HostPlan, member: &MemberPlan, from: MemberId) -> io::Result<()> {
        let (store, assembled) = (Store::open(path)?, path.join("member"));
        store.stamp()?.ok_or_else(|| io::Error::other("it is incomplete"))?;
        fs::create_dir_all(&assembled)?;
        for (volume, data) in store.volumes()? {
            let (directory, target) =
                (assembled.join(volume.as_str()), data_dir(&assembled, volume.as_str()));
            let marker = Marker {
                platform: plan.platform.clone(),
                slot: member.slot.clone(),
                member: from,
                volume,
                system_id: None,
            };
            fs::create_dir_all(&directory)?;
            write_atomic(&directory.join(MARKER), &serde_json::to_vec(&marker)?, PRIVATE)
                .map_err(io::Error::other)?;
            fs::rename(data, target)?;
        }
        fs::rename(assembled, self.of(member.member))?;
        fs::File::open(&self.members)?.sync_all()
    }

    /// Makes the member the owner of the volumes in its directory, also of those that it does not mount. Only the scratch space
    /// of a restore's worker is deleted.
    fn relabel(&self, plan: &HostPlan, member: &MemberPlan) -> Result<(), String> {
        let id = member.member;
        for (mut name, directory) in volumes_in(&self.of(id)) {
            let (old, origin) = (read_marker(&directory), read_origin(&directory));
            let is_inherited = |old: &Marker| match member.restores {
                Some(_) => old.member != id || old.platform != plan.platform,
                None => {
                    old.member != id && Some(old.member) == member.inherits && old.platform == plan.platform
                }
            };
            if origin.is_none() && !old.as_ref().is_some_and(is_inherited) {
                continue;
            }
            let kept = KeptVolume { name: name.clone(), image_path: origin.map(|origin| origin.path) };
            let mounted =
                member.rendered.volumes.iter().find(|volume| kept.fills(&volume.name, &volume.path));
            let worker =
                old.filter(|old| member.restores.is_none() && old.slot.service != member.slot.service);
            match (mounted, worker) {
                (None, Some(worker)) => {
                    self.condemn(&directory, &format!("{}-{name}", worker.member))?;
                    continue;
                }
                (Some(volume), _) if volume.name != name => {
                    name = volume.name.clone();
                    fs::rename(&directory, self.of(id).join(name.as_str()))
                        .map_err(|error| error.to_string())?;
                }
                _ => {}
            }
            // Restored content is complete even if it is empty, so the image must not fill it.
            self.set_seeded(id, &name)?;
            let (platform, slot) = (plan.platform.clone(), member.slot.clone());
            self.write_marker(
                id,
                &name,
                &Marker { platform, slot, member: id, volume: name.clone(), system_id: None },
            )?;
            if kept.image_path.is_some() {
                fs::remove_file(self.of(id).join(name.as_str()).join(ORIGIN))
                    .map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
}

/// A volume that is missing would be created empty, and a database would be initialized in it.
fn is_complete(source: &Path, member: &MemberPlan) -> Result<(), Refusal> {
    let entries = |name: &str| fs::read_dir(data_dir(source, name)).ok();
    let volumes = &member.rendered.volumes;
    let empty = volumes
        .iter()
        .find(|it| !it.may_be_empty && entries(it.name.as_str()).and_then(|mut all| all.next()).is_none());
    let absent = volumes.first().filter(|_| volumes.iter().all(|it| entries(it.name.as_str()).is_none()));
    empty.or(absent).map_or(Ok(()), |volume| {
        Err(Refusal::VolumeLost {
            found: format!("no restored data for volume {} of {}", volume.name, member.slot),
        })
    })
}

#[cfg(test)]
mod tests {
    use muster_model::plan::VolumeSpec;
    use muster_model::time::Timestamp;

    use super::*;
    use crate::fixtures::name;
    use crate::storage::volumes::tests::here;

    /// Member 1 has staged `content` and has a scratch volume; member 2 is its successor.
    fn staged(volumes: &Volumes, plan: &HostPlan, content: Option<&str>) -> MemberPlan {
        let mut worker = plan.members[0].clone();
        worker.slot.service = name("db-restore");
        worker.rendered.volumes.push(VolumeSpec {
            name: name("work"),
            path: "/work".to_owned(),
            may_be_empty: true,
        });
        volumes.prepare(plan, &worker, None).unwrap();
        if let Some(content) = content {
            fs::write(data_dir(&volumes.of(worker.member), "data").join("rows"), content).unwrap();
        }
        MemberPlan { member: MemberId(2), inherits: Some(worker.member), ..plan.members[0].clone() }
    }

    #[test]
    fn volumes_are_inherited_only_from_the_quarantine() {
        let (_dir, volumes, plan) = here();
        let successor = staged(&volumes, &plan, Some("restored"));
        assert!(matches!(volumes.inherit(&plan, &successor), Err(Refusal::Setup { .. })));
        volumes.move_to_quarantine(MemberId(1), Timestamp(5)).unwrap();
        for _ in 0..2 {
            volumes.inherit(&plan, &successor).unwrap();
            assert_eq!(volumes.check(&plan, &successor, None).lost, None);
            assert_eq!(volumes.read_file(successor.member, &name("data"), "rows").unwrap(), "restored");
        }
        assert!(!volumes.of(successor.member).join("work").exists());
        assert_eq!(volumes.quarantined(&plan.platform), []);
    }

    #[test]
    fn a_volume_that_is_restored_empty_is_not_filled_from_the_image() {
        let (_dir, volumes, plan) = here();
        let mut successor = staged(&volumes, &plan, None);
        successor.has_data = false;
        successor.rendered.volumes[0].may_be_empty = true;
        successor.rendered.options.seeded_volumes.insert(name("data"));
        volumes.move_to_quarantine(MemberId(1), Timestamp(5)).unwrap();
        volumes.inherit(&plan, &successor).unwrap();
        assert_eq!(volumes.check(&plan, &successor, None).lost, None);
        assert!(volumes.to_seed(&plan, &successor, None, false).is_empty());
    }

    #[test]
    fn a_crash_after_the_rename_is_repaired() {
        let (_dir, volumes, plan) = here();
        let successor = staged(&volumes, &plan, Some("restored"));
        fs::rename(volumes.of(MemberId(1)), volumes.of(successor.member)).unwrap();
        assert!(volumes.check(&plan, &successor, None).lost.is_some());
        volumes.inherit(&plan, &successor).unwrap();
        assert_eq!(volumes.check(&plan, &successor, None).lost, None);
    }

    #[test]
    fn a_successor_never_gets_an_empty_directory() {
        let (_dir, volumes, plan) = here();
        let successor = staged(&volumes, &plan, None);
        volumes.move_to_quarantine(MemberId(1), Timestamp(5)).unwrap();
        assert!(matches!(volumes.inherit(&plan, &successor), Err(Refusal::VolumeLost { .. })));
        volumes.purge(&volumes.quarantined(&plan.platform)[0]).unwrap();
        assert!(matches!(volumes.inherit(&plan, &successor), Err(Refusal::VolumeLost { .. })));
        assert!(!volumes.of(successor.member).exists());
    }

    #[test]
    fn a_restored_directory_is_the_chosen_one_and_keeps_its_unmounted_volumes() {
        let (_dir, volumes, plan) = here();
        let mut old = plan.members[0].clone();
        old.rendered.volumes.push(VolumeSpec {
            name: name("extra"),
            path: "/extra".to_owned(),
            may_be_empty: true,
        });
        let earlier = HostPlan { platform: "another".to_owned(), ..plan.clone() };
        for (plan, at) in [(&earlier, 5), (&plan, 6), (&plan, 7)] {
            volumes.prepare(plan, &old, None).unwrap();
            for volume in ["data", "extra"] {
                fs::write(data_dir(&volumes.of(old.member), volume).join("rows"), at.to_string()).unwrap();
            }
            volumes.move_to_quarantine(old.member, Timestamp(at)).unwrap();
        }
        for (id, restores, expected) in [(2, Some(5), "5"), (3, Some(6), "6"), (4, None, "7")] {
            let (member, inherits, restores) = (MemberId(id), Some(old.member), restores.map(Timestamp));
            let new = MemberPlan { member, inherits, restores, ..plan.members[0].clone() };
            volumes.inherit(&plan, &new).unwrap();
            let with_both = MemberPlan { rendered: old.rendered.clone(), ..new };
            assert_eq!(volumes.check(&plan, &with_both, None).lost, None);
            for volume in ["data", "extra"] {
                assert_eq!(volumes.read_file(member, &name(volume), "rows").unwrap(), expected);
            }
        }
    }

    #[test]
    fn a_kept_member_gets_its_own_directory_back() {
        let (_dir, volumes, plan) = here();
        let kept = MemberPlan { has_data: true, inherits: Some(MemberId(1)), ..plan.members[0].clone() };
        assert!(matches!(volumes.inherit(&plan, &kept), Err(Refusal::VolumeLost { .. })));
        volumes.prepare(&plan, &plan.members[0], None).unwrap();
        fs::write(data_dir(&volumes.of(kept.member), "data").join("rows"), "old").unwrap();
        volumes.move_to_quarantine(kept.member, Timestamp(5)).unwrap();
        volumes.inherit(&plan, &kept).unwrap();
        assert_eq!(volumes.check(&plan, &kept, None).lost, None);
        assert_eq!(volumes.read_file(kept.member, &name("data"), "rows").unwrap(), "old");
    }
}
