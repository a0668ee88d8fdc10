//! The table. A test requires exactly one entry for each field in the spec's schema.
//!
//! A new field needs a new row, with a format that no release has yet. Only the settings of a catalog program can join
//! [`CATALOG`].

use serde::Deserialize;

use super::{Agent, Capability, PLATFORM, SERVICE};
use crate::connection::TUNNEL_FEATURE;
use crate::host_mount::HOST_ACCESS_FEATURE;
use crate::image::layers::LAYERS_FEATURE;
use crate::image::pin::PINS_FEATURE;
use crate::network::ALLOW_LISTS_FEATURE;
use crate::plan::{self, CopySchedule, Rendered};
use crate::spec::Span;

/// Every capability. Where several apply, the first is reported.
pub static TABLE: &[Capability] = &[
    BASE,
    FORMAT_3,
    CATALOG,
    feature(Agent::Retained(PINS_FEATURE, |member| member.rendered.content.is_some())),
    // Some values of other fields, such as `read_only: false`, are also rendered as options.
    row(
        3,
        Agent::Required(plan::OPTIONS_FEATURE, |it| !it.options.is_default()),
        &[(
            "app",
            "entrypoint init working_dir ulimits \
             ulimits.{cpu,data,fsize,locks,memlock,msgqueue,nofile,nproc,rss,rttime,sigpending,stack} \
             ulimits.{cpu,data,fsize,locks,memlock,msgqueue,nofile,nproc,rss,rttime,sigpending,stack}.{hard,soft}",
        )],
    ),
    row(3, HOST_ACCESS, &[("app", "egress host_mounts host_mounts.{name,path}")]),
    // `publish.allow` needs this only for the members that publish the port, which can be those of a proxy.
    feature(Agent::Required(ALLOW_LISTS_FEATURE, |it| it.ports.iter().any(|port| !port.allow.is_empty()))),
    feature(Agent::Retained(plan::QUARANTINE_FEATURE, |member| member.inherits.is_some())),
    feature(Agent::Retained(plan::KEPT_FILES_FEATURE, |member| member.restores.is_some())),
    feature(Agent::Required(plan::COMMANDS_FEATURE, |it| it.options.idle)),
    feature(Agent::Required(plan::SETUP_FEATURE, Rendered::has_setup)),
    feature(Agent::Required(plan::LEDGER_FEATURE, Rendered::has_ledger)),
    row(
        4,
        Agent::Any,
        &[
            (PLATFORM, "notify notify.*.{ca,chat,kind,secret}"),
            (SERVICE, "auto_repair routes.{compress,redirect,sticky}"),
            ("app", "build build.{args,context,dockerfile,options,target}"),
            ("postgres", "pool.ignore_parameters"),
        ],
    ),
    Capability {
        values: Some(|signal| signal == "SIGUSR2" || signal == "SIGWINCH"),
        ..row(4, Agent::Any, &[("app", "stop.signal")])
    },
    STANDBY,
    ENTRY_POINTS,
    PROBE_HEADERS,
    FREQUENT_COPIES,
    row(
        5,
        Agent::Any,
        &[(SERVICE, "update.strategy"), ("mariadb postgres", "query_statistics copy_of mask refresh")],
    ),
    row(5, HOST_ACCESS, &[("postgres", "egress")]),
    GATEWAY_IPV6,
    CLASSES,
    DISK_SPACE,
    MEMBER_LEASES,
    feature(Agent::Optional(LAYERS_FEATURE)),
    feature(Agent::Optional(TUNNEL_FEATURE)),
    feature(Agent::Optional(plan::DISK_THAW_FEATURE)),
    feature(Agent::Optional(plan::FENCING)),
    feature(Agent::Optional(plan::HOST_FAULTS_FEATURE)),
    feature(Agent::Optional(plan::LINKS_FEATURE)),
    feature(Agent::Optional(plan::PARTIAL_FAILURES_FEATURE)),
    feature(Agent::Optional(plan::TELEMETRY_FEATURE)),
];

const fn row(format: u32, agent: Agent, fields: &'static [(&'static str, &'static str)]) -> Capability {
    Capability { format, agent, fields, values: None }
}

/// A feature without a spec field of its own.
const fn feature(agent: Agent) -> Capability {
    row(BASE.format, agent, &[])
}

const HOST_ACCESS: Agent = Agent::Required(HOST_ACCESS_FEATURE, |it| it.options.needs_host_access());

/// Copies of volumes. A host without the feature neither sends nor receives one.
pub const STANDBY: Capability = row(
    4,
    Agent::Optional(plan::COPIES_FEATURE),
    &[("app", "standby standby.{every,failover,max_freeze,max_loss}")],
);

/// Short intervals between copies. Without the feature, a copy is updated every [`CopySchedule::SLOW`].
pub const FREQUENT_COPIES: Capability = Capability {
    values: Some(|every| Span::deserialize(every).is_ok_and(|every| every.0 < CopySchedule::SLOW)),
    ..row(5, Agent::Optional(plan::PATCHES_FEATURE), &[("app", "standby.every")])
};

/// DNS records and floating addresses. Only a floating address is refused for a host without the feature.
pub const ENTRY_POINTS: Capability = row(
    4,
    Agent::Optional(plan::ENTRY_FEATURE),
    &[(
        "gateway",
        "entry entry.{addresses,dns,floating,resolver} entry.dns.{ca,names,provider,proxied,secret,server,ttl,url,zone} \
         entry.floating.{address,ca,interface,provider,secret,url}",
    )],
);

/// Headers of health checks. An agent without the feature sends none.
pub const PROBE_HEADERS: Capability =
    row(4, Agent::Optional(plan::PROBE_HEADERS_FEATURE), &[("app", "probe.http.{host,scheme,from_route}")]);

/// A gateway's ports over IPv6. A host without the feature opens them over IPv4 only.
pub const GATEWAY_IPV6: Capability = row(5, Agent::Optional(plan::IPV6_FEATURE), &[("gateway", "ipv6")]);

/// The class of each member. Without it, members keep the priority that their containers have.
pub const CLASSES: Capability = row(6, Agent::Optional(plan::CLASSES_FEATURE), &[]);

/// The leases of database members. Without the feature, a member has none.
pub const MEMBER_LEASES: Capability = row(6, Agent::Optional(plan::MEMBER_LEASES_FEATURE), &[]);

/// The agent measures disk space, and stops a member at its limit.
pub const DISK_SPACE_FEATURE: &str = "disk-space";

/// Disk limits. They are no part of a rendering.
pub const DISK_SPACE: Capability = row(
    6,
    Agent::Required(DISK_SPACE_FEATURE, |_| false),
    &[(SERVICE, "resources.{disk,limits.disk}"), ("app", "jobs.*.resources.{disk,limits.disk}")],
);

/// The fields of 0.1, which need nothing.
pub const BASE: Capability = row(
    2,
    Agent::Any,
    &[
        (
            PLATFORM,
            "muster platform detection mesh mesh.{mtu,port,subnet} networks networks.*.{egress,subnet} services",
        ),
        (
            SERVICE,
            "image place place.{hosts,labels,spread} renamed_from replace_after resources resources.{cpus,memory,pids} \
             survive update update.{deadline,on_failure,soak}",
        ),
        (
            "app",
            "kind command env files files.{content,mode,path} networks ports ports.{audience,port,protocol,publish} probe \
             probe.{every,exec,http,tcp,timeout} probe.exec.argv probe.http.{path,port} probe.tcp.port replicas stop \
             stop.{signal,timeout} user uses uses.{service,user} volumes volumes.{name,path}",
        ),
        (
            "mariadb nats postgres redis s3",
            "kind metrics metrics_image metrics_network network users users.name",
        ),
        ("mariadb postgres redis s3", "mode proxy_image tls"),
        ("mariadb postgres", "databases databases.{name,owner} members parameters"),
        ("mariadb", "gcache router"),
        ("nats", "members storage"),
        ("postgres", "etcd_image extensions extensions.{database,name} synchronous synchronous_strict"),
        ("redis", "eviction flavour maxmemory min_replicas node_timeout replicas shards"),
        (
            "s3",
            "buckets buckets.{name,versioning} console_network drives hosts parity policies policies.{document,name} \
             proxies users.{access,buckets,policy}",
        ),
    ],
);

/// The fields of 0.2 that need no feature, and three of 0.3 that format 3 admits: `acme.challenge`, `filter_login_cookies`,
/// and a drill's `load`, which the checks of a drill refuse.
const FORMAT_3: Capability = row(
    3,
    Agent::Any,
    &[
        (
            PLATFORM,
            "images images.{build_args,mirrors,registry} secrets secrets.*.{external,format,generate} host_mounts catalog \
             sized_for sized_for.{cpus,disk,hosts,memory} backup backup.{ca,region,repository,retention,schedule,timezone,verify} \
             drills drills.*.{accept_data_loss,by,fault,hold,load,observe,overdue_after,path,run,schedule,service,target} \
             drills.*.{thresholds,timezone,warmup,window,writes_per_second} drills.*.thresholds.{lost,other_services,rto}",
        ),
        (
            SERVICE,
            "routes routes.{allow,basic_auth,certificate,forward_auth,gateway,headers,host,login,path,port,protocol} \
             routes.{rate_limit,redirect_https,strip_prefix} routes.{basic_auth,certificate}.secret routes.login.groups \
             routes.forward_auth.{path,port,response_headers,service} routes.headers.{request,response} \
             routes.rate_limit.{average,burst,period} place.encrypted backup \
             backup.{binary_log,image,live,retention,schedule,verify} update.drain resources.{cpu,limits} \
             resources.limits.{cpu,cpus,memory,pids}",
        ),
        (
            "app",
            "cap_add depends_on depends_on.*.{condition,required,restart} jobs \
             jobs.*.{command,entrypoint,env,image,resources,run,schedule,timeout,timezone} \
             jobs.*.resources.{cpu,cpus,limits,memory,pids} jobs.*.resources.limits.{cpu,cpus,memory,pids} metrics \
             metrics.{path,port} oidc oidc.{client_id,logout_uris,provider,redirect_uris} per_host read_only secrets \
             secrets.{mode,source,target} shm_size tmpfs tmpfs.{path,size} tracing uses.database volumes.{from,nocopy,read_only}",
        ),
        (
            "gateway",
            "kind access_log acme acme.{ca,challenge,directory,email} drain drain.{delay,timeout} filter_login_cookies metrics \
             networks ports ports.{http,https} proxy_protocol replicas tracing tracing.sample_rate trusted_proxies",
        ),
        ("mariadb postgres redis", "defaults publish publish.{allow,names,port} version"),
        (
            "mariadb",
            "databases.{charset,collation} read_write_split require_primary_key users.{access,createdb,process}",
        ),
        (
            "postgres",
            "databases.{icu_locale,locale,readers,writers} extensions.trusted pool pool.{image,max_clients,mode,size} shm_size \
             slots slots.{database,name,plugin,publication} users.{bypassrls,createdb,createrole,replication,roles}",
        ),
        ("redis", "failover parameters users.{channels,commands,keys,read_only}"),
        ("s3", "buckets.public copy_from copy_image defaults users.{create_buckets,manage_buckets}"),
    ],
);

/// The settings of the built-in programs. Only their manifests read them, and the spec stores those. The result is checked as
/// the fields of an app.
const CATALOG: Capability = row(
    3,
    Agent::Any,
    &[
        (
            "alertmanager grafana jaeger jenkins keycloak loki node-exporter oauth2-proxy prometheus tempo victoria-logs",
            "kind env",
        ),
        ("alertmanager keycloak loki oauth2-proxy prometheus victoria-logs", "replicas"),
        ("jaeger loki prometheus tempo victoria-logs", "retention"),
        (
            "alertmanager",
            "heartbeat heartbeat.secret receivers receivers.{email,severity,webhook} receivers.email.password.secret \
             receivers.email.{from,host,password,port,tls,to,user} receivers.webhook.secret repeat_interval",
        ),
        ("grafana", "admin_groups editor_groups host plugins viewer_groups"),
        (
            "jenkins",
            "admin_groups builder_groups casc dbnet executors host plugins secrets uses viewer_groups",
        ),
        (
            "keycloak",
            "admin admin.{allow,certificate,host} certificate database gateway host https_port log_level login realm \
             database.{defaults,image,members,metrics,mode,parameters,place,replace_after,resources,survive} \
             database.{synchronous,synchronous_strict,version} login.{image,place,replicas,resources,session} \
             realm.{adopt,clients,display_name,groups,name,options,revoke,roles,users} realm.groups.{name,roles} \
             realm.clients.{logout_uris,name,options,redirect_uris,secret} \
             realm.users.{email,first_name,groups,last_name,name,password,roles,temporary}",
        ),
        ("oauth2-proxy", "session"),
        (
            "prometheus",
            "disabled_alerts egress retention_size rules rules.{alert,annotations,expr,for,keep_firing_for,labels,record} \
             runbook_url scrape_configs scrape_configs.job_name scrape_interval secrets",
        ),
        ("victoria-logs", "retention_size"),
    ],
);
