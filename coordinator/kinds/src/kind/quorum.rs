//! Health and gates of services that are available while a majority of their members is.

use muster_model::ids::Name;
use muster_model::plan::{Guard, Predicate};
use muster_model::view::{Health, HealthWord};

use super::{RenderContext, ServiceFacts, Survivability, parts, reason};
use muster_model::reason::Reason;

/// The number of ready members.
fn ready(service: &ServiceFacts<'_>) -> usize {
    service.members.iter().filter(|member| parts::is_ready(member)).count()
}

/// Whether a majority of the slots have ready members.
pub fn has_majority(service: &ServiceFacts<'_>) -> bool {
    ready(service) >= parts::majority(service.slots as usize)
}

/// Delays the bootstrap until all members are placed, because each needs the others' addresses.
pub fn all_placed(service: &ServiceFacts<'_>) -> Result<(), Reason> {
    let placed = service.members.len();
    if service.formed || placed >= service.slots as usize {
        return Ok(());
    }
    Err(reason::bootstrap_awaits_placement(service.name, placed, service.slots))
}

/// A guard that requires all other members to pass this HTTP health check. `None` for a single member.
pub fn stop_guard(context: &RenderContext<'_>, network: &Name, port: u16, path: &str) -> Option<Guard> {
    let others = context.peers.iter().filter(|peer| peer.member != context.me.member);
    let count = others.clone().count();
    (count > 0).then(|| Guard {
        name: "every other member serves".to_owned(),
        probe: parts::ask_each(context.service, network, others, port, path),
        accept: Predicate::Count {
            pointer: String::new(),
            accept: Box::new(Predicate::All(Vec::new())),
            at_least: count,
        },
    })
}

/// Healthy if all members are ready, critical with a bare quorum, and down without one.
pub fn health(service: &ServiceFacts<'_>) -> Health {
    let slots = service.slots as usize;
    let need = parts::majority(slots);
    let seen = service.members.iter().filter(|member| member.seen.is_some()).count();
    let waiting = service.members.iter().filter(|member| !parts::is_ready(member));
    let mut reasons: Vec<Reason> = waiting.map(|member| parts::why_not_ready(service, member)).collect();
    if service.members.len() < slots {
        reasons.push(reason::slots_unfilled(service.members.len(), service.slots));
    }
    let word = match ready(service) {
        ready if ready >= slots => HealthWord::Healthy,
        _ if seen < need => HealthWord::Unknown,
        ready if ready < need => HealthWord::Down,
        ready if ready == need => HealthWord::Critical,
        _ => HealthWord::Degraded,
    };
    parts::health(word, reasons)
}

/// The hosts whose loss would cost the quorum, and so stop writes.
pub fn survivability(service: &ServiceFacts<'_>) -> Survivability {
    let need = parts::majority(service.slots as usize);
    let lost = parts::left_without_host(service.members.iter()).into_iter().filter(|(_, left)| *left < need);
    let why = |left| {
        format!(
            "only {left} of {} members of {} would remain, which is no quorum",
            service.slots, service.name
        )
    };
    Survivability { stops_writes: lost.map(|(host, left)| (host, why(left))).collect(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::{facts, member, name, spec};
    use crate::kind::MemberFacts;

    /// Evaluates `read` for three members that are each ready, not ready, or unknown.
    fn with_facts<T>(serve: [Option<bool>; 3], read: impl Fn(&ServiceFacts<'_>) -> T) -> T {
        let (service, spec) = (name("locks"), spec(r#"{"kind":"etcd"}"#));
        let members = (1..).zip(serve).map(|(slot, serves)| {
            let known = member(slot, "", serves == Some(true));
            MemberFacts { seen: known.seen.filter(|_| serves.is_some()), ..known }
        });
        read(&facts(&service, &spec, members.collect()))
    }

    #[test]
    fn a_majority_is_more_than_half_of_all_members() {
        assert!(with_facts([Some(true), Some(true), None], has_majority));
        assert!(!with_facts([Some(true), Some(false), None], has_majority));
    }

    #[test]
    fn a_service_is_down_only_if_a_majority_was_seen() {
        let word = |serve| with_facts(serve, |it| health(it).word);
        assert_eq!(word([Some(true), Some(false), None]), HealthWord::Down);
        assert_eq!(word([Some(true), None, None]), HealthWord::Unknown);
    }
}
