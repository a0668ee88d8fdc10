//! The problems of backups, and of images that only the hosts have.

use muster_model::ids::Name;
use muster_model::view::{BackupProblem, ProblemType};

use super::check::{Found, Platform, checks};
use crate::facts::backups;
use crate::images::holders;

const LIST: &str = "muster backup ls";

fn report(found: &mut Found, name: &Name, problems: &[BackupProblem]) {
    if !problems.is_empty() {
        found
            .problem(ProblemType::Backup, name, format!("the backups of {name} need attention"), LIST)
            .details(problems.iter().map(|problem| &problem.text));
    }
}

checks!(
    fn backup(platform: &Platform<'_>, found: &mut Found) {
        for service in &platform.view.services {
            report(found, &service.name, service.backup.as_ref().map_or(&[], |backup| &backup.problems));
        }
    }

    fn platform_backup(Platform { view, .. }: &Platform<'_>, found: &mut Found) {
        report(found, &view.platform, view.backup.as_ref().map_or(&[], |backup| &backup.problems));
    }

    /// What the newest backup or its verification left out.
    fn backup_warning(Platform { state, view, .. }: &Platform<'_>, found: &mut Found) {
        for service in &view.services {
            let (name, Some(backup)) = (&service.name, &service.backup) else { continue };
            let saved = backup.last.iter().flat_map(|last| &last.warnings);
            let verified = backup.last_verified.iter().flat_map(|result| &result.warnings);
            let warnings = backups::warnings(state, saved.chain(verified));
            if !warnings.is_empty() {
                found
                    .advice(
                        name,
                        format!("the backups of {name} have warnings"),
                        format!("muster status {name}"),
                    )
                    .details(warnings);
            }
        }
    }

    fn image(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        for name in state.services.keys() {
            let Some(why) = holders::shortage(state, name) else { continue };
            let summary = format!("the image of {name} is on too few hosts");
            found.problem(ProblemType::ImageAtRisk, name, summary, "muster image ls").details([why]);
        }
    }
);
