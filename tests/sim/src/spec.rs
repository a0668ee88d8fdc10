//! The services of a seed, and the specs that declare them.

use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;
use serde_json::{Map, Value, json};

use crate::engines::{ETCD, MARIADB, NATS, POSTGRES, REDIS, REPLICATED, S3};
use crate::plant::Plant;
use crate::rng::Rng;
use crate::uses::{APP, has_uses};
use crate::world::name;

/// The kinds and modes that a seed runs.
#[derive(Debug, Clone, Default)]
pub struct Platform {
    postgres: bool,
    /// PostgreSQL's replication mode, if it is not the default.
    writes: Option<&'static str>,
    mariadb: Option<&'static str>,
    /// Two members of MariaDB and an arbitrator.
    arbitrated: bool,
    redis: Option<&'static str>,
    s3: Option<&'static str>,
    /// S3 has a server on each of five hosts.
    wide: bool,
    /// The number of NATS servers.
    nats: Option<u32>,
    /// Replicas and `min_replicas` of a replicated Redis.
    replicated: Option<(u32, u32)>,
    /// It has `defaults: 2`, and its clients run long scripts.
    scripts: bool,
    hosts: usize,
    /// `replace_after` is 15 minutes instead of 15 seconds.
    patient: bool,
    /// The application uses all other services.
    uses: bool,
    defaults: Generations,
    /// Redis has the settings that fencing needs.
    fences_redis: bool,
}

/// Whether a seed runs in the newest state format, with agents that can fence.
#[must_use]
pub const fn has_fencing(seed: u64) -> bool {
    seed.is_multiple_of(2) && !seed.is_multiple_of(3)
}

/// The `defaults` of the engines in one seed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Generations {
    #[default]
    First,
    Second,
    /// Services are created with the first, and get the second with their first update.
    Both,
}

impl Platform {
    /// Chooses a seed's services. One seed in 4 has only PostgreSQL, one in 8 only a replicated Redis, and one in 32 only
    /// NATS. The rest have a random subset of PostgreSQL, MariaDB, Redis and S3, to which one seed in 16 adds a replicated
    /// Redis, and one in 32 NATS.
    pub fn of(seed: u64, hosts: usize, rng: &mut Rng) -> Self {
        let defaults = match seed % 7 {
            0 => Generations::First,
            5 => Generations::Both,
            _ => Generations::Second,
        };
        let fences_redis = has_fencing(seed) && seed % 32 != 2;
        Self { defaults, fences_redis, ..Self::kinds_of(seed, hosts, rng) }
    }

    fn kinds_of(seed: u64, hosts: usize, rng: &mut Rng) -> Self {
        let (patient, uses) = (rng.chance(500), has_uses(seed));
        // A separate generator, so that other seeds keep their sequence.
        let mut own = Rng::new(!seed);
        if seed.is_multiple_of(4) {
            let writes = match seed % 32 {
                16 => Some("asynchronous"),
                28 => Some("strict"),
                _ => None,
            };
            return Self { postgres: true, writes, patient, uses, hosts, ..Self::default() };
        }
        let with = seed % 8 == 2 || seed % 16 == 6;
        let replicated = with.then(|| (own.between(1, 2) as u32, u32::from(own.chance(200))));
        if seed % 8 == 2 {
            return Self { replicated, scripts: seed % 16 == 10, patient, uses, hosts, ..Self::default() };
        }
        let nats = (seed % 16 == 7).then(|| if own.chance(150) { 1 } else { 3 });
        if seed % 32 == 7 {
            return Self { nats, patient, uses, hosts, ..Self::default() };
        }
        let ha = |rng: &mut Rng, other: &'static str, usual: &'static str| {
            if rng.chance(150) { other } else { usual }
        };
        loop {
            let postgres = rng.chance(400);
            let mariadb = rng.chance(450).then(|| ha(rng, "single", "ha"));
            let redis = rng.chance(400).then(|| ha(rng, "single", "cluster"));
            let s3 = rng.chance(450).then(|| ha(rng, "single", "distributed"));
            if postgres || mariadb.is_some() || redis.is_some() || s3.is_some() {
                let arbitrated = seed % 8 == 5 && mariadb == Some("ha");
                let found = Self {
                    postgres,
                    writes: None,
                    mariadb,
                    arbitrated,
                    redis,
                    s3,
                    wide: false,
                    nats,
                    replicated,
                    scripts: false,
                    patient,
                    uses,
                    hosts,
                    defaults: Generations::First,
                    fences_redis: false,
                };
                return found.widened(seed);
            }
        }
    }

    /// Spreads S3 over five hosts in most five-host seeds in which it is the only stateful service.
    fn widened(self, seed: u64) -> Self {
        let wide = self.s3 == Some("distributed") && self.hosts == 5 && seed % 16 >= 5;
        Self { wide: wide && self.services().len() == 1, ..self }
    }

    /// The app and one named service, in a mode with several members.
    #[must_use]
    pub fn only(service: &str, hosts: usize) -> Self {
        let is = |name: &str| service == name;
        Self {
            postgres: is(POSTGRES),
            writes: None,
            mariadb: is(MARIADB).then_some("ha"),
            arbitrated: false,
            redis: is(REDIS).then_some("cluster"),
            s3: is(S3).then_some("distributed"),
            wide: false,
            nats: is(NATS).then_some(3),
            replicated: is(REPLICATED).then_some((2, 0)),
            scripts: false,
            hosts,
            patient: false,
            uses: false,
            defaults: Generations::First,
            fences_redis: false,
        }
    }

    /// Whether a host can be drained. Replacing an S3 server while its peers await an update is not supported, and a NATS
    /// server stays with its data.
    #[must_use]
    pub fn can_shrink(&self) -> bool {
        self.s3.is_none() && self.nats.is_none()
    }

    /// Whether a lost S3 server is soon replaced on a spare host.
    #[must_use]
    pub fn replaces_servers(&self) -> bool {
        self.s3 == Some("distributed") && self.hosts > 3 && !self.wide && !self.patient
    }

    #[must_use]
    pub fn has_galera(&self) -> bool {
        self.mariadb == Some("ha")
    }

    /// Whether PostgreSQL is the only stateful service.
    #[must_use]
    pub fn is_postgres(&self) -> bool {
        let others = self.mariadb.or(self.redis).or(self.s3).is_some()
            || self.replicated.is_some()
            || self.nats.is_some();
        self.postgres && !others
    }

    /// Whether one host may be lost permanently: the seed has a three-member Galera, a replicated Redis or a distributed S3,
    /// and no single server, Redis cluster or NATS.
    #[must_use]
    pub fn survives_a_host(&self) -> bool {
        let galera = self.has_galera() && !self.arbitrated;
        let copied = galera || self.replicated.is_some() || self.s3 == Some("distributed");
        let single = self.mariadb == Some("single") || self.s3 == Some("single");
        copied && !single && self.redis.is_none() && self.nats.is_none()
    }

    /// The only stateful service, if it can recover from the loss of two hosts.
    #[must_use]
    pub fn survives_two_hosts(&self) -> Option<Name> {
        let services = self.services();
        let [service] = services.as_slice() else { return None };
        let outlives = match service.as_str() {
            MARIADB => self.has_galera() && !self.arbitrated,
            // Any two of three hosts have all copies of some shard.
            REDIS => self.redis == Some("cluster") && self.hosts > 3,
            REPLICATED => self.hosts == 3 && self.replicated.is_some_and(|(copies, _)| copies == 2),
            // One of three servers is below the read quorum.
            S3 => self.wide,
            _ => false,
        };
        outlives.then(|| service.clone())
    }

    /// Whether there is a Redis cluster, and a host for a fourth shard.
    #[must_use]
    pub fn can_reshard(&self) -> bool {
        self.redis == Some("cluster") && self.hosts > 3
    }

    /// Whether there is a Redis that may request a confirmation.
    #[must_use]
    pub fn has_redis(&self) -> bool {
        self.redis == Some("cluster") || self.replicated.is_some()
    }

    /// Whether the seed runs the engine and mode that an injected bug affects.
    #[must_use]
    pub fn has(&self, plant: Plant) -> bool {
        match plant {
            Plant::NoFences
            | Plant::OlderPlan
            | Plant::OldObservation
            | Plant::OldHosts
            | Plant::NoDiskStamps
            | Plant::NextEarly => true,
            Plant::EndlessLeases => self.replicated.is_some() && self.fences_redis,
            Plant::RefillsEarly => {
                self.nats.is_some() || [self.mariadb, self.redis, self.s3].contains(&Some("single"))
            }
            Plant::LeaderFirst => self.postgres || self.has_redis(),
            Plant::PositionLies | Plant::MinorityServes | Plant::KnownAgain => self.mariadb.is_some(),
            Plant::CountsAbsent | Plant::VoteRevives => self.arbitrated,
            Plant::ActsOn | Plant::AcksAlone | Plant::ForgetsKeys => self.postgres,
            Plant::SwitchesEarly => self.writes == Some("asynchronous"),
            Plant::AcksUnprotected | Plant::HoldsOn => self.writes == Some("strict"),
            Plant::ForgetsNot | Plant::LeavesKeys => self.redis == Some("cluster"),
            Plant::StartsFree | Plant::HandsOverEarly => self.replicated.is_some(),
            Plant::CurrentLies | Plant::AcksUnheard => self.nats.is_some(),
            Plant::CanaryLies | Plant::WeakQuorum | Plant::LetsIn => self.s3.is_some(),
            Plant::NoSyncRewrite | Plant::NoWitness | Plant::NoCycleCheck => false,
            Plant::NoVotes | Plant::DropsEarly | Plant::TrustsOwnView => false,
        }
    }

    /// The stateful services, on which operators start operations.
    #[must_use]
    pub fn services(&self) -> Vec<Name> {
        let mut names = Vec::new();
        if self.postgres {
            names.extend([POSTGRES, ETCD]);
        }
        if self.mariadb.is_some() {
            names.push(MARIADB);
        }
        if self.redis.is_some() {
            names.push(REDIS);
        }
        if self.replicated.is_some() {
            names.push(REPLICATED);
        }
        if self.nats.is_some() {
            names.push(NATS);
        }
        if self.s3.is_some() {
            names.push(S3);
        }
        names.into_iter().map(name).collect()
    }

    fn application(&self, tag: &str, replicas: u32) -> Value {
        let mut web = json!({
            "kind": "app", "image": format!("demo/web:{tag}"), "replicas": replicas, "probe": { "tcp": { "port": 80 } },
        });
        if self.uses {
            let others = self.services().into_iter().filter(|name| name.as_str() != ETCD);
            web["uses"] = others.map(|name| json!({ "service": name })).collect();
            web["networks"] = json!(["proxy", "dbnet", "cachenet", "stornet"]);
        }
        web
    }

    /// The spec with this tag on all images. `replicas` scales the app; 3 also enlarges Redis if there are enough hosts.
    #[must_use]
    pub fn spec(&self, tag: &str, replicas: u32) -> PlatformSpec {
        let update = json!({ "deadline": "20s", "soak": "1s" });
        let mut services = Map::new();
        let is_second =
            self.defaults == Generations::Second || self.defaults == Generations::Both && tag != "good-0";
        let mut put = |service: &str, mut value: Value| {
            let is_second = is_second || self.fences_redis && value["kind"] == "redis";
            if is_second && value["kind"] != "app" && value["kind"] != "nats" {
                value["defaults"] = json!(2);
            }
            value["update"] = update.clone();
            if value["kind"] != "app" {
                value["replace_after"] = json!(if self.patient { "15m" } else { "15s" });
            }
            services.insert(service.to_owned(), value);
        };
        put(APP, self.application(tag, replicas));
        if self.postgres {
            let mut shop = json!({ "kind": "postgres", "image": format!("muster/postgres:{tag}") });
            match self.writes {
                Some("asynchronous") => shop["synchronous"] = json!(false),
                Some(_) => shop["synchronous_strict"] = json!(true),
                None => {}
            }
            put(POSTGRES, shop);
        }
        if let Some(mode) = self.mariadb {
            let mut shop =
                json!({ "kind": "mariadb", "mode": mode, "image": format!("muster/mariadb:{tag}") });
            if self.arbitrated {
                shop["members"] = json!(2);
            }
            put(MARIADB, shop);
        }
        if let Some(mode) = self.redis {
            let mut cache = json!({ "kind": "redis", "mode": mode, "image": format!("muster/redis:{tag}") });
            if mode == "cluster" {
                // Masters never share a host.
                cache["shards"] = json!(if self.hosts > 3 && replicas == 3 { 4 } else { 3 });
                cache["node_timeout"] = json!("3s");
            }
            put(REDIS, cache);
        }
        if let Some((copies, least)) = self.replicated {
            // One member on each host.
            let more = u32::from(self.hosts > 3 && replicas == 3);
            let image = format!("muster/redis:{tag}");
            let mut session = json!({
                "kind": "redis", "mode": "replicated", "image": image, "replicas": copies + more, "min_replicas": least,
            });
            if self.scripts {
                session["defaults"] = json!(2);
            }
            if self.fences_redis && least < copies {
                session["failover"] = json!("automatic");
            }
            put(REPLICATED, session);
        }
        if let Some(members) = self.nats {
            put(NATS, json!({ "kind": "nats", "members": members, "image": format!("muster/nats:{tag}") }));
        }
        if let Some(mode) = self.s3 {
            let mut store = json!({ "kind": "s3", "mode": mode, "image": format!("muster/minio:{tag}") });
            if self.wide {
                store["hosts"] = json!(5);
            }
            put(S3, store);
        }
        let value = json!({ "muster": 1, "platform": "demo", "services": services });
        serde_json::from_value(value).expect("a literal spec")
    }
}
