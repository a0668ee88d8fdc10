//! Volumes that a member (the borrower) mounts from another member (the owner). Only the owner creates and removes them.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use muster_model::observed::Refusal;
use muster_model::plan::{HostPlan, MemberPlan, SharedVolume, UserIds};

use super::{Volumes, expected};
use crate::container::profile::data_dir;
use crate::container::user::can_switch;
use crate::storage::volume_check::{Verdict, check_volume};

impl Volumes {
    /// Why the borrower cannot mount this volume yet.
    #[must_use]
    pub fn unavailable(&self, plan: &HostPlan, shared: &SharedVolume) -> Option<Refusal> {
        let waits = |detail| Some(Refusal::SharedVolumeMissing { volume: shared.volume.clone(), detail });
        let Some(owner) = plan.members.iter().find(|member| member.member == shared.owner) else {
            return waits(format!("its owner, member {}, is not on this host", shared.owner));
        };
        let Some(volume) = owner.rendered.volumes.iter().find(|volume| volume.name == shared.volume) else {
            return waits(format!("{} does not have this volume yet", owner.slot));
        };
        let unfilled = owner.rendered.options.seeded_volumes.contains(&volume.name)
            && !self.is_seeded(owner.member, &volume.name);
        match check_volume(&expected(plan, owner, volume, None), &self.inspect(owner.member, &volume.name)) {
            Verdict::Lost(found) => waits(format!("found {found}")),
            Verdict::Make => waits(format!("{} has not created it yet", owner.slot)),
            Verdict::Use if unfilled => waits(format!("{} has not filled it from its image yet", owner.slot)),
            Verdict::Use => None,
        }
    }

    /// Lets a borrower with another user enter the volume, if that still has the private mode that it was created with. The
    /// owner and the content are not changed.
    ///
    /// # Errors
    /// The file system returns an error.
    pub fn admit(&self, borrower: &MemberPlan, user: UserIds, shared: &SharedVolume) -> io::Result<()> {
        let data = data_dir(&self.of(shared.owner), shared.volume.as_str());
        let (found, capabilities) = (fs::metadata(&data)?, &borrower.rendered.capabilities);
        let overrides = user.uid == 0 && capabilities.iter().any(|capability| capability == "DAC_OVERRIDE");
        let enters = (found.uid() == user.uid || overrides) && !can_switch(user, capabilities);
        if found.mode() & 0o7777 == super::PRIVATE_VOLUME && !enters {
            fs::set_permissions(&data, fs::Permissions::from_mode(0o755))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use muster_model::ids::MemberId;

    use super::*;
    use crate::fixtures::{member, name};
    use crate::storage::volumes::tests::here;

    fn shared() -> SharedVolume {
        SharedVolume { owner: MemberId(1), volume: name("data"), path: "/a".to_owned(), read_only: false }
    }

    #[test]
    fn a_borrower_waits_until_the_owner_has_created_and_filled_the_volume() {
        let (_dir, volumes, mut plan) = here();
        let detail = |plan: &HostPlan| match volumes.unavailable(plan, &shared()) {
            Some(Refusal::SharedVolumeMissing { detail, .. }) => detail,
            _ => String::new(),
        };
        assert_eq!(detail(&plan), "web/1 has not created it yet");
        assert!(!volumes.of(MemberId(1)).exists());
        volumes.prepare(&plan, &plan.members[0], None).unwrap();
        assert_eq!(detail(&plan), "");
        plan.members[0].rendered.options.seeded_volumes.insert(name("data"));
        assert_eq!(detail(&plan), "web/1 has not filled it from its image yet");
        volumes.prepare(&plan, &plan.members[0], None).unwrap();
        assert_eq!(detail(&plan), "");
        plan.platform = "another".to_owned();
        assert!(detail(&plan).starts_with("found the directory of member 1"));
        plan.members.clear();
        assert!(detail(&plan).ends_with("is not on this host"));
    }

    #[test]
    fn only_a_borrower_with_another_user_changes_the_mode() {
        let (_dir, volumes, plan) = here();
        volumes.prepare(&plan, &plan.members[0], None).unwrap();
        let owner = plan.members[0].rendered.user;
        for (uid, mode) in [(owner.uid, 0o700), (owner.uid + 1, 0o755)] {
            volumes.admit(&member(2), UserIds { uid, ..owner }, &shared()).unwrap();
            let found = fs::metadata(data_dir(&volumes.of(MemberId(1)), "data")).unwrap();
            assert_eq!((found.uid(), found.mode() & 0o7777), (owner.uid, mode));
        }
    }
}
