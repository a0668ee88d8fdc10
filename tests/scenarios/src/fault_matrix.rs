//! Which faults are made on emulated hosts, which promises each puts to the test, and whether the tally has enough runs of it.

use serde_json::Value;

use crate::summary::number;
use crate::tally::Run;

/// Right runs that a fault needs.
const RUNS: usize = 5;
/// The same for one that tests durability, the one writer or the majority.
const RUNS_GRAVE: usize = 20;
const GRAVE: [u8; 3] = [1, 3, 8];

/// One kind of fault.
struct Fault {
    what: &'static str,
    /// By their numbers in `docs/concepts/guarantees.md`.
    promises: &'static [u8],
    /// Those that make it.
    items: &'static [&'static str],
}

const fn fault(what: &'static str, promises: &'static [u8], items: &'static [&'static str]) -> Fault {
    Fault { what, promises, items }
}

#[rustfmt::skip]
const FAULTS: &[Fault] = &[
    fault("coordinators killed: the leader, a follower, two, all", &[1, 2, 8, 10], &["coordinators-killed"]),
    fault("an agent killed or away, also with its containers or Docker", &[6, 9, 14],
        &["network-faults", "all-engines-silent-agent", "kill-host-agent", "headless"]),
    fault("a coordinator, an agent, Docker or a whole host stands still for 0.5 to 60 s", &[2, 3, 7],
        &["agent-frozen", "engine-frozen", "host-paused", "all-engines-paused"]),
    fault("a host cut off, with the leading coordinator or without", &[2, 3, 8], &["partition"]),
    fault("one direction cut; two hosts that only a third one hears", &[3, 7, 8], &["one-way-cut"]),
    fault("packets late, out of order and doubled", &[2, 7], &["bad-links"]),
    fault("5 % of all packets lost", &[2, 7], &["packet-loss-light"]),
    fault("20 % of all packets lost", &[2, 7], &["packet-loss"]),
    fault("50 % of all packets lost", &[2, 9], &["packet-loss-half"]),
    fault("clocks set by an hour and by ten years; a suspended machine", &[3], &["clock-steps", "host-paused"]),
    fault("a coordinator's disk full; a flipped bit in its log", &[11], &["coordinator-disk"]),
    fault("a coordinator's fsync slow, then failing", &[1, 11], &["coordinator-fsync"]),
    fault("the majority away for a minute, or lost; a coordinator wiped and joined anew", &[8, 9],
        &["quorum-lost", "recover", "coordinator-replace"]),
    fault("an agent's directory put back from an older copy", &[4, 12], &["agent-restored"]),
    fault("two agents with one identity", &[12], &["agent-cloned"]),
    fault("the leading coordinator killed at each step of an operation", &[9, 10], &["killed-at-each-step"]),
    fault("coordinators upgraded and downgraded in the middle of an operation", &[10, 13], &["upgrade-midway"]),
    fault("agents and coordinators upgraded and downgraded", &[13], &["upgrade", "downgrade"]),
    fault("PostgreSQL's primary killed", &[3, 6], &["kill-primary", "kill-primary-held", "kill-primary-alone"]),
    fault("its host without power", &[3, 6], &["kill-host", "kill-host-agent", "postgres-strict"]),
    fault("Galera's writer, a Redis master, a server of S3 killed", &[3, 6],
        &["mariadb-kill-writer", "redis-kill-master", "s3-kill-member"]),
    fault("their hosts without power, dark or standing still", &[3, 6],
        &["mariadb-kill-host", "redis-kill-host", "s3-kill-host", "all-engines-dark", "all-engines-paused"]),
    fault("the host of Galera's writer or of a Redis master cut off or standing still, with a client of its own", &[3, 6],
        &["mariadb-partition", "mariadb-host-paused", "redis-partition", "redis-host-paused"]),
    fault("all members of a service killed at once", &[9],
        &["full-outage", "mariadb-kill-all", "mariadb-two-kill-all", "redis-kill-all", "s3-full-stop"]),
    fault("hosts lost for good", &[6, 9],
        &["host-lost", "postgres-hosts-lost", "mariadb-hosts-lost", "redis-takeover", "s3-replace", "nats-replace"]),
    fault("a host back late, when others have its place", &[4, 9], &["all-engines-late-host", "host-remove"]),
    fault("all coordinators lost for good, or set back to a snapshot", &[14],
        &["snapshot-restore", "rebuild", "rebuild-without", "all-engines-rebuild"]),
    fault("members' disks full", &[7, 11], &["disk-pressure", "etcd-defragment"]),
    fault("a member's data gone, or another's", &[9],
        &["all-engines-volume-lost", "mariadb-cold-start-volume-lost", "mariadb-foreign-volume", "redis-emptied-master"]),
    fault("an image that never serves", &[10],
        &["broken-image", "mariadb-broken-image", "redis-broken-image", "s3-broken-image", "all-engines-rolls-back"]),
    fault("packet filters flushed", &[9], &["nft-flush"]),
];

impl Fault {
    fn needs(&self) -> usize {
        if self.promises.iter().any(|promise| GRAVE.contains(promise)) { RUNS_GRAVE } else { RUNS }
    }

    /// Its line in Markdown, and whether it has enough right runs.
    fn row(&self, runs: &[Run]) -> (String, bool) {
        let made: Vec<&Run> = runs.iter().filter(|run| self.items.contains(&run.item.as_str())).collect();
        let right: Vec<&Run> = made.iter().copied().filter(|run| run.result == "ok").collect();
        let sum = |keys: &[&str]| right.iter().map(|run| of_all_writers(&run.samples, keys)).sum::<u64>();
        let promises: Vec<String> = self.promises.iter().map(u8::to_string).collect();
        let compared = right.iter().filter(|run| run.counts()).count();
        let enough = compared >= self.needs();
        let (lost, acked) = (sum(&["acked_lost", "lost"]), sum(&["acked"]));
        let cells = [
            self.what.to_owned(),
            promises.join(" "),
            format!("`{}`", self.items.join("`, `")),
            format!("{}{}", self.needs(), if enough { "" } else { " **missed**" }),
            format!("{} of {}", right.len(), made.len()),
            compared.to_string(),
            if acked == 0 { "not summed".to_owned() } else { format!("{lost} of {acked}") },
        ];
        (format!("| {} |", cells.join(" | ")), enough)
    }
}

/// A count of the one writer of a run, or of its writers to each service together.
fn of_all_writers(samples: &Value, keys: &[&str]) -> u64 {
    let each = samples["writes"].as_object().into_iter().flat_map(|services| services.values());
    number(samples, keys).unwrap_or_else(|| each.filter_map(|one| number(one, keys)).sum())
}

/// Prints the matrix in Markdown. True = every fault has its runs.
pub fn show(runs: &[Run]) -> bool {
    println!(
        "| fault | promises | items | runs needed | right of all runs | of these, with the ending compared | writes lost |"
    );
    println!("|---|---|---|---|---|---|---|");
    let mut short = 0;
    for (line, enough) in FAULTS.iter().map(|fault| fault.row(runs)) {
        println!("{line}");
        short += usize::from(!enough);
    }
    println!("\n{} passed, {short} failed, 0 skipped", FAULTS.len() - short);
    short == 0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::run::TABLES;
    use crate::tally::COMPARED_SINCE_MS;

    #[test]
    fn right_runs_of_all_its_items_count_and_grave_promises_need_more() {
        let run = |item: &str, result: &str| Run {
            at_ms: COMPARED_SINCE_MS,
            item: item.to_owned(),
            result: result.to_owned(),
            samples: json!({ "acked": 5, "acked_lost": 1 }),
        };
        let mut runs =
            vec![run("a", "ok"), run("a", "ok"), run("b", "ok"), run("b", "ok"), run("b", "wrong")];
        runs.extend([run("another", "ok"), Run { at_ms: COMPARED_SINCE_MS - 1, ..run("a", "ok") }]);
        let light = fault("f", &[9], &["a", "b"]);
        assert_eq!(
            light.row(&runs),
            ("| f | 9 | `a`, `b` | 5 **missed** | 5 of 6 | 4 | 5 of 25 |".to_owned(), false)
        );
        runs.push(run("a", "ok"));
        assert!(light.row(&runs).1);
        assert!(!fault("f", &[9, 3], &["a", "b"]).row(&runs).1);
    }

    #[test]
    fn writers_to_several_services_are_added_up() {
        let several = json!({ "writes": { "a": { "acked": 5 }, "b": { "acked": 7 } } });
        assert_eq!(of_all_writers(&several, &["acked"]), 12);
        assert_eq!(of_all_writers(&json!({ "writes": { "acked": 5 } }), &["acked"]), 5);
    }

    #[test]
    fn a_whole_campaign_makes_each_fault_as_often_as_it_needs() {
        for fault in FAULTS {
            let runs = fault.items.iter().map(|item| {
                let found = TABLES.iter().flat_map(|table| table.scenarios).find(|s| s.name == *item);
                found.unwrap_or_else(|| panic!("no item {item}")).runs as usize
            });
            assert!(runs.sum::<usize>() >= fault.needs(), "{}", fault.what);
        }
    }
}
