//! The settings whose absence means the behavior of an earlier version. New services get them, and others as pending updates.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Severity;

use crate::kind::activity;
use crate::kind::defaults::{self, Defaults};
use crate::kind::settings::Fields;
use crate::kinds::gateway::routes::is_gateway;
use crate::kinds::gateway::{cookie_filter, login};
use crate::kinds::{kind, lacks_automatic_failover};
use crate::spec::engine_pins::newer_defaults;
use crate::state::format::{FORMAT_5, FORMAT_6};

pub const DEFAULTS: &str = "defaults-2";

pub struct Setting {
    pub code: &'static str,
    pub severity: Severity,
    pub restarts: bool,
    /// The reason for the update, if a service needs it.
    pub lacks: fn(&ServiceSpec, &PlatformSpec) -> Option<String>,
    set: fn(&mut ServiceSpec),
}

const STANDBY_INTERVAL: Setting = Setting {
    code: "standby-interval",
    severity: Severity::DataLoss,
    restarts: false,
    lacks: |spec, _| {
        spec.settings.get("standby").filter(|it| it["failover"] == "automatic" && it["every"].is_null())?;
        Some(
            "the standby is updated every second instead of every minute; to decline, write `standby.every`"
                .into(),
        )
    },
    set: |spec| spec.settings["standby"]["every"] = "1s".into(),
};

const GATEWAY_IPV6: Setting = Setting {
    code: "gateway-ipv6",
    severity: Severity::Normal,
    restarts: false,
    lacks: |spec, _| {
        (is_gateway(spec) && !spec.settings.contains_key("ipv6"))
            .then(|| "the ports open over IPv6, and `entry.dns` maintains AAAA records; to decline, write `ipv6: false`".into())
    },
    set: |spec| drop(spec.settings.insert("ipv6".to_owned(), true.into())),
};

const QUERY_STATISTICS: Setting = Setting {
    code: "query-statistics",
    severity: Severity::Normal,
    restarts: true,
    lacks: |spec, _| {
        (!spec.settings.contains_key(activity::KEY))
            .then(|| kind(spec.kind.as_str())?.monitor()?.activity())??;
        Some(
            "`muster top --queries` ranks all statements; to decline, write `query_statistics: false`".into(),
        )
    },
    set: |spec| drop(spec.settings.insert(activity::KEY.to_owned(), true.into())),
};

const REDIS_FAILOVER: Setting = Setting {
    code: "redis-failover",
    severity: Severity::Normal,
    restarts: false,
    lacks: |spec, _| {
        lacks_automatic_failover(spec).then(|| {
            "the primary fails over without an operator, and stops serving if it is cut off from the other hosts; to \
             decline, write `failover: manual`"
                .into()
        })
    },
    set: |spec| drop(spec.settings.insert("failover".to_owned(), "automatic".into())),
};

pub const ALL: &[Setting] = &[
    REDIS_FAILOVER,
    QUERY_STATISTICS,
    STANDBY_INTERVAL,
    GATEWAY_IPV6,
    Setting {
        code: "gateway-login-cookies",
        severity: Severity::Security,
        restarts: true,
        lacks: |spec, platform| {
            let exposed =
                (is_gateway(spec) && !spec.settings.contains_key(cookie_filter::KEY)).then_some(platform)?;
            let login = login::service(exposed)?.0.name;
            Some(format!(
                "apps no longer receive the login's session cookie; afterwards run `muster secret rotate {login}/cookie`"
            ))
        },
        set: |spec| drop(spec.settings.insert(cookie_filter::KEY.to_owned(), true.into())),
    },
    Setting {
        code: DEFAULTS,
        severity: Severity::Normal,
        restarts: true,
        lacks: |spec, _| {
            let older =
                (Defaults::read(&mut Fields::new(&spec.settings)) < Defaults::NEWEST).then_some(spec)?;
            Some(newer_defaults(older)?.join("; "))
        },
        set: |spec| drop(spec.settings.insert(defaults::KEY.to_owned(), Defaults::NEWEST.number().into())),
    },
];

pub fn codes() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|setting| setting.code)
}

impl Setting {
    pub fn take(&self, spec: &mut PlatformSpec, name: &Name) {
        let group = with_shared_volumes(spec, BTreeSet::from([name.clone()]));
        self.store(spec, |name| group.contains(name));
    }

    fn lacking(&self, spec: &PlatformSpec) -> BTreeSet<Name> {
        spec.services
            .iter()
            .filter(|(_, it)| (self.lacks)(it, spec).is_some())
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn store(&self, spec: &mut PlatformSpec, is_wanted: impl Fn(&Name) -> bool) {
        for name in self.lacking(spec).into_iter().filter(is_wanted) {
            spec.services.entry(name).and_modify(self.set);
        }
    }
}

/// Adds the settings of this state format that a file omits, except to the services that lack them in `kept`.
pub fn complete(spec: &mut PlatformSpec, kept: Option<&PlatformSpec>, format: u32) {
    let all = [
        (FORMAT_5, STANDBY_INTERVAL),
        (FORMAT_5, GATEWAY_IPV6),
        (FORMAT_5, QUERY_STATISTICS),
        (FORMAT_6, REDIS_FAILOVER),
    ];
    for (_, setting) in all.into_iter().filter(|(since, _)| *since <= format) {
        let kept = with_shared_volumes(spec, kept.map(|kept| setting.lacking(kept)).unwrap_or_default());
        setting.store(spec, |name| !kept.contains(name));
    }
}

/// Volumes that one service mounts fail over together, so their owners need the same settings.
fn with_shared_volumes(spec: &PlatformSpec, mut group: BTreeSet<Name>) -> BTreeSet<Name> {
    let sharing = spec.services.iter().filter(|_| !group.is_empty()).filter_map(|(name, service)| {
        let owners = kind(service.kind.as_str())?.volume_owners(service);
        Some(BTreeSet::from_iter(owners.into_iter().chain([name.clone()])))
    });
    let mut sharing: Vec<_> = sharing.collect();
    while let Some(at) = sharing.iter().position(|names| !names.is_disjoint(&group)) {
        group.extend(sharing.swap_remove(at));
    }
    group
}
