//! The scenarios that share one platform with PostgreSQL and an app.

use crate::image_sets;
use crate::scenarios as s;
use crate::suite::{Effect, Scenario, Tier};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "up",
        what: "coordinators and agents form a platform that runs an app, and `status`, `logs` and `exec` work",
        tier: Tier::Commit,
        effect: Effect::Creates,
        act: s::install::bring_up::up,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "leader-killed-in-apply",
        what: "an apply completes although the leading coordinator is killed during it",
        tier: Tier::Commit,
        act: s::install::bring_up::leader_killed_in_apply,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "bootstrap",
        what: "one apply creates a PostgreSQL cluster with a primary and a synchronous standby, and each member on its own host",
        tier: Tier::Commit,
        act: s::postgres::bootstrap::bootstrap,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "audiences",
        what: "only a port's declared audience can reach it, from the same host or from another",
        tier: Tier::Commit,
        act: s::network::audiences::audiences,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "repair",
        what: "the agent repairs removed containers, networks and firewall rules, and edited files, within 10 s",
        tier: Tier::Commit,
        act: s::hosts::drift::repair,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "private-registry",
        what: "an app's image is pulled with a login, updated under the same tag, and rolled back",
        runs: 3,
        act: s::apps::registry::private_registry,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "nft-flush",
        what: "Muster's firewall rules return within 10 s of a flush on every host, and writes continue behind another default-drop firewall",
        runs: 5,
        medians: &[("back_s", 10.0)],
        act: s::network::firewall_flush::nft_flush,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "kill-primary",
        what: "PostgreSQL loses no write when its primary is killed, or when the primary's host loses power and is fenced",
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
        what: "PostgreSQL fails over within 15 s and without loss when its killed primary cannot restart",
        runs: 5,
        medians: &[("rto_ms", 2_500.0)],
        act: s::postgres::drills::kill_primary_held,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "kill-primary-alone",
        what: "a primary that is killed while no standby streams restarts in place, and keeps its role and every acknowledged row",
        runs: 5,
        act: s::hosts::faults::kill_primary_alone,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "secret-rotate",
        what: "PostgreSQL's passwords are rotated although the leading coordinator is killed: open sessions continue, and the old password is rejected",
        runs: 3,
        act: s::security::rotate::postgres,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "postgres-tls",
        what: "PostgreSQL's certificate is verified and rotated, and `tls: required` is enforced, without interrupting a connected client",
        runs: 3,
        medians: &[("max_gap_ms", 500.0)],
        act: s::security::tls::postgres,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "ca-rotate",
        what: "rotating the platform's CA ends no session and restarts no database, and credentials of the old CA are rejected",
        runs: 3,
        medians: &[("took_ms", 60_000.0), ("max_gap_ms", 500.0)],
        act: s::security::ca::rotate,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "metrics",
        what: "metrics of PostgreSQL, MariaDB, Redis and NATS are readable only in the monitoring network, and enabling them restarts no member",
        images: image_sets::ENGINES,
        runs: 3,
        act: s::all_engines::metrics::metrics,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "switchover",
        what: "a PostgreSQL switchover loses no write, and interrupts writes for at most 3 s",
        runs: 5,
        medians: &[("max_gap_ms", 3_000.0)],
        act: s::postgres::update::switchover,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "broken-image",
        what: "a PostgreSQL image that never becomes healthy pauses the update after one member, and `service rollback` reverts it",
        images: &["postgres-broken"],
        act: s::postgres::update::broken_image,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "headless",
        what: "with all coordinators stopped, a killed replica and one on a power-cycled host resume streaming",
        runs: 5,
        act: s::hosts::faults::headless,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "engine-frozen",
        what: "a frozen Docker daemon on the primary's host is reported, and causes no failover or restart",
        runs: 5,
        act: s::hosts::faults::engine_frozen,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "partition",
        what: "partitioning the primary's host causes neither a second primary nor a lost write, and only the majority accepts changes",
        runs: 20,
        act: s::hosts::faults::partition,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "packet-loss",
        what: "a minute of 20 % packet loss marks no host down, and causes no database failover, restart or lost write",
        runs: 5,
        act: s::hosts::faults::packet_loss,
        ..Scenario::DEFAULT
    },
    s::hosts::faults::LOSS_HALF,
    s::network::bad_links::BAD_LINKS,
    s::hosts::partial_faults::ONE_WAY,
    s::hosts::partial_faults::FROZEN,
    s::hosts::partial_faults::RESTORED,
    s::control_plane::clock_steps::STEPS,
    s::security::removed_user::POSTGRES,
    s::postgres::sync_modes::STRICT,
    s::postgres::sync_modes::ASYNCHRONOUS,
    s::install::uninstall::UNINSTALL,
    s::postgres::operations::RESTART_ASKED,
    s::postgres::operations::RECLONE,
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
    // It changes the image, so it follows the scenarios that expect the usual one.
    Scenario {
        name: "rolling-update",
        what: "a rolling update of PostgreSQL completes with at most one write gap of 3 s, although the leading coordinator is killed",
        tier: Tier::Commit,
        images: &["postgres-before"],
        runs: 3,
        medians: &[("max_gap_ms", 3_000.0)],
        act: s::postgres::update::rolling_update,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "identity",
        what: "invalid join tokens and an agent's certificate in an operator's role are rejected, and reused or expired tokens are audited",
        tier: Tier::Commit,
        act: s::security::identity::identity,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "down",
        what: "removing the emulated hosts leaves no process, namespace, mount or network setting on the test machine",
        tier: Tier::Commit,
        effect: Effect::Spends,
        act: s::install::bring_up::down,
        ..Scenario::DEFAULT
    },
];
