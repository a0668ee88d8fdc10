//! The scenarios that share one platform with PostgreSQL and an app.

use crate::image_sets;
use crate::scenarios as s;
use crate::suite::{Effect, Scenario, Tier};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "up",
        what: "hosts, coordinators, agents, an app applied, status and logs",
        tier: Tier::Commit,
        effect: Effect::Creates,
        act: s::install::bring_up::up,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "leader-killed-in-apply",
        what: "an apply goes on when the leading coordinator dies",
        tier: Tier::Commit,
        act: s::install::bring_up::leader_killed_in_apply,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "bootstrap",
        what: "PostgreSQL forms and all members stream",
        tier: Tier::Commit,
        act: s::postgres::bootstrap::bootstrap,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "audiences",
        what: "only declared audiences reach a port, on the same host and on another",
        tier: Tier::Commit,
        act: s::network::audiences::audiences,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "repair",
        what: "removed containers, networks, files and rules are back within 10 s",
        tier: Tier::Commit,
        act: s::hosts::drift::repair,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "private-registry",
        what: "an app's image is pulled with a login, updated under the same tag, and rolled back",
        tier: Tier::Commit,
        runs: 3,
        act: s::apps::registry::private_registry,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "nft-flush",
        what: "every packet filter flushed at once under writes, then a firewall that drops what it does not know",
        runs: 5,
        medians: &[("back_s", 10.0)],
        act: s::network::firewall_flush::nft_flush,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "kill-primary",
        what: "the primary's container killed: gap, losses, who acted; then its host loses power, and is fenced",
        tier: Tier::Commit,
        runs: 10,
        medians: &[("rto_ms", 2_500.0)],
        act: |platform| {
            let mut samples = s::postgres::drills::kill_primary(platform)?;
            samples["power_loss"] = s::postgres::fenced::power_loss(platform)?;
            Ok(samples)
        },
        ..Scenario::DEFAULT
    },
    super::connecting::SCENARIO,
    Scenario {
        name: "kill-primary-held",
        what: "the same with its restart made impossible",
        runs: 5,
        medians: &[("rto_ms", 2_500.0)],
        act: s::postgres::drills::kill_primary_held,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "kill-primary-alone",
        what: "killed while no standby streams: restarted in place, never released",
        runs: 5,
        act: s::hosts::faults::kill_primary_alone,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "secret-rotate",
        what: "all passwords of PostgreSQL change under load, a coordinator dies in it; nobody is cut off",
        runs: 3,
        act: s::security::rotate::postgres,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "postgres-tls",
        what: "clients check PostgreSQL's certificate; it changes under load, and TLS becomes a must, without a gap",
        runs: 3,
        medians: &[("max_gap_ms", 500.0)],
        act: s::security::tls::postgres,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "ca-rotate",
        what: "the platform gets a new CA under load: no session ends, nothing is restarted, the old one's holders are refused",
        runs: 3,
        medians: &[("took_ms", 60_000.0), ("max_gap_ms", 500.0)],
        act: s::security::ca::rotate,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "metrics",
        what: "exporters beside members of PostgreSQL, MariaDB and Redis: who reads them, what they show, and that nobody notices them",
        images: image_sets::ENGINES,
        runs: 3,
        act: s::all_engines::metrics::metrics,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "switchover",
        what: "the leading role moves by command",
        runs: 5,
        medians: &[("max_gap_ms", 3_000.0)],
        act: s::postgres::update::switchover,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "broken-image",
        what: "an image that never becomes healthy pauses the update; rollback works",
        images: &["postgres-broken"],
        act: s::postgres::update::broken_image,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "kill-host",
        what: "the primary's host loses power and returns",
        runs: 14,
        medians: &[("rto_ms", 25_000.0), ("streams_again_s", 60.0)],
        act: s::postgres::drills::kill_host,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "headless",
        what: "no coordinator: a replica killed, a host power-cycled, databases come back",
        runs: 5,
        act: s::hosts::faults::headless,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "engine-frozen",
        what: "dockerd of the primary's host frozen: nothing moves, status says it",
        runs: 5,
        act: s::hosts::faults::engine_frozen,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "partition",
        what: "the primary's host cut off: never two writers, nothing acknowledged is lost, and only the majority takes a change",
        runs: 20,
        act: s::hosts::faults::partition,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "packet-loss",
        what: "a fifth of all packets between the hosts is lost for a minute: nobody is called down, no role moves, nothing is lost",
        runs: 5,
        act: s::hosts::faults::packet_loss,
        ..Scenario::DEFAULT
    },
    s::hosts::faults::LOSS_HALF,
    s::network::bad_links::BAD_LINKS,
    s::hosts::partial_faults::ONE_WAY,
    s::hosts::partial_faults::FROZEN,
    s::hosts::partial_faults::RESTORED,
    s::control_plane::leader_loss::PAUSED,
    s::control_plane::clock_steps::STEPS,
    s::network::dead_host::DEAD_HOST,
    s::security::removed_user::POSTGRES,
    s::postgres::sync_modes::STRICT,
    s::postgres::sync_modes::ASYNCHRONOUS,
    s::install::uninstall::UNINSTALL,
    s::postgres::operations::RESTART_ASKED,
    s::postgres::operations::ROLLS_BACK,
    s::postgres::operations::RECLONE,
    s::postgres::operations::LATE_LEADER,
    s::postgres::operations::REWIND_FAILED,
    s::postgres::etcd::DEFRAGMENT,
    s::postgres::drills::KILL_REPLICA,
    s::postgres::drills::FULL_OUTAGE,
    s::postgres::drills::KILL_HOST_BY_AGENT,
    s::postgres::drill_faults::DRILL_FAULTS,
    s::security::audit_exposure::AUDIT,
    s::network::service_names::FOLLOWS,
    s::network::dns::DNS,
    s::network::stable_names::STABLE_NAME,
    s::security::container_isolation::INSIDE,
    // After all that expect the usual image: it leaves another one.
    Scenario {
        name: "rolling-update",
        what: "a new image under load, the coordinators' leader killed in the middle",
        tier: Tier::Commit,
        images: &["postgres-before"],
        runs: 3,
        medians: &[("max_gap_ms", 3_000.0)],
        act: s::postgres::update::rolling_update,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "identity",
        what: "wrong tokens and certificates are refused and audited",
        tier: Tier::Commit,
        act: s::security::identity::identity,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "down",
        what: "nothing of ours is left",
        tier: Tier::Commit,
        effect: Effect::Spends,
        act: s::install::bring_up::down,
        ..Scenario::DEFAULT
    },
];
