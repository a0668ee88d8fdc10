//! How a container failed, with the last lines of its log.

use muster_model::ids::Slot;
use muster_model::observed::{Failure, FailureCause};
use muster_model::view::{MemberView, ServiceView};

use crate::output::clean;

/// A heading and the indented log lines.
#[must_use]
pub fn failure(slot: &Slot, failure: &Failure) -> Vec<String> {
    let lines = failure.log.iter().map(|line| format!("  | {}", clean(line)));
    std::iter::once(format!("{slot}: {}", clean(&failure.cause.to_string()))).chain(lines).collect()
}

/// The failures of all members, including the last exit of those that have recovered.
pub fn of_members<'a>(members: impl Iterator<Item = &'a MemberView>) -> Vec<String> {
    let of_member = |member: &MemberView| {
        let mut lines = member.failure.as_ref().map(|it| failure(&member.slot, it)).unwrap_or_default();
        if let Some(heading) = lines.first_mut().filter(|_| has_recovered(member)) {
            heading.push_str("; restarted, and ready again");
        }
        lines
    };
    members.flat_map(of_member).collect()
}

/// The first failing member of each service: the others usually fail alike.
pub fn first_of_each<'a>(services: impl Iterator<Item = &'a ServiceView>) -> Vec<String> {
    let first = |service: &'a ServiceView| {
        let is_starting = |failure: &Failure| service.creating && failure.cause == FailureCause::NotReady;
        let fails = |member: &&MemberView| member.failure.as_ref().is_some_and(|it| !is_starting(it));
        service.members.iter().filter(|member| !has_recovered(member)).find(fails)
    };
    of_members(services.filter(|service| !service.stopped).filter_map(first))
}

fn has_recovered(member: &MemberView) -> bool {
    member.ready && member.failure.as_ref().is_some_and(|it| matches!(it.cause, FailureCause::Exited { .. }))
}

#[cfg(test)]
mod tests {
    use super::super::{platform, sample, service};
    use super::*;
    use crate::output::Paint;

    #[test]
    fn the_status_pages_show_the_exit_code_and_the_log() {
        let mut view = sample::platform();
        let cause = FailureCause::Exited { exit_code: 137, out_of_memory: true };
        let failure = Failure { cause, log: vec!["cannot\x1b allocate".to_owned()] };
        view.services[0].members.iter_mut().for_each(|member| member.failure = Some(failure.clone()));
        let failing = "  pg-main/3: exited with code 137 (out of memory)\n    | cannot  allocate\n";
        let whole = platform(&view, Paint::new(false));
        assert!(whole.contains(&format!("\nFailures\n{failing}\n")), "{whole}");
        let one = service(&view, &view.services[0], Paint::new(false));
        assert!(one.contains(failing), "{one}");
        assert!(
            one.contains("pg-main/1: exited with code 137 (out of memory); restarted, and ready again\n")
        );
    }
}
