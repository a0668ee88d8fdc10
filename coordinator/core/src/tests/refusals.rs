//! Every refusal of a plan points at its line of the file and says what to do.

use muster_model::view::{Diagnostic, PlanView};
use muster_spec::{Parsed, parse};

use super::*;
use crate::review::dry_run;

/// A spec with one service of each kind whose data restricts changes.
const PLACED: &str = "\
muster: 1
platform: demo
mesh: {port: 51820}
networks:
  own: {subnet: 10.44.0.0/24}
services:
  pg: {kind: postgres}
  my: {kind: mariadb}
  cache: {kind: redis}
  files: {kind: s3}
  web: {kind: app, image: 'a:1', networks: [own]}
";

fn plan(state: &State, now: Timestamp, yaml: &str) -> PlanView {
    let Parsed { spec, places } = parse(yaml).unwrap_or_else(|found| panic!("{found:?}\n{yaml}"));
    dry_run::plan(state, &Arc::new(spec), &places, now, &[])
}

fn platform(hosts: usize) -> World {
    World::new(hosts)
}

fn with_members() -> World {
    let mut world = platform(3);
    let spec = Arc::new(parse(PLACED).unwrap().spec);
    world.apply_spec(&spec);
    for _ in 0..8 {
        world.lead();
    }
    for service in ["pg", "my", "cache", "files", "web"] {
        assert!(!world.state.members_of(&name(service)).is_empty(), "{service}");
    }
    world
}

/// The refusal on the line that ends with `# <-`.
fn at_mark<'a>(what: &str, yaml: &str, view: &'a PlanView) -> &'a Diagnostic {
    let line = yaml.lines().position(|line| line.ends_with("# <-")).expect("marked") as u64 + 1;
    for one in &view.refusals {
        assert!(!one.message.is_empty() && !one.help.is_empty() && one.line > 0, "{what}: {one:?}");
    }
    let here = view.refusals.iter().find(|one| one.line == line);
    here.unwrap_or_else(|| panic!("{what}: not at line {line}: {:?}\n{yaml}", view.refusals))
}

fn head(rest: &str) -> String {
    format!("muster: 1\nplatform: demo\nservices:\n{rest}")
}

/// `PLACED` with one substitution.
fn with(old: &str, new: &str) -> String {
    assert!(PLACED.contains(old), "{old}");
    PLACED.replace(old, new)
}

fn service(rest: &str) -> String {
    head(&format!("  x:\n{rest}"))
}

/// A description, the marked file, part of the message, and part of the hint.
type Case = (&'static str, String, &'static str, &'static str);

fn check(world: &World, cases: Vec<Case>) {
    for (what, yaml, message, help) in cases {
        let view = plan(&world.state, world.now, &yaml);
        let found = at_mark(what, &yaml, &view);
        assert!(found.message.contains(message), "{what}: {found:?}");
        assert!(found.help.contains(help), "{what}: {found:?}");
    }
}

#[test]
fn what_members_bind_is_refused_at_its_field() {
    check(
        &with_members(),
        vec![
            ("another platform", with("demo", "other # <-"), "is for platform `other`", "`platform: demo`"),
            (
                "missing",
                with("  cache: {kind: redis}\n", "").replace("services:", "services: # <-"),
                "`cache` is missing from the spec",
                "muster service remove cache --keep-data",
            ),
            (
                "renamed",
                with("  cache: {kind: redis}\n", "  fast:\n    kind: redis\n    renamed_from: cache # <-\n"),
                "cannot be renamed to `fast`",
                "keep the name `cache`",
            ),
            (
                "a part's name",
                with("  pg: {kind: postgres}\n", "  pg: {kind: postgres}\n  pg-etcd: {kind: redis} # <-\n"),
                "is used by a child service",
                "choose another name",
            ),
            (
                "a drill's own name",
                with("  pg: {kind: postgres}\n", "  pg: {kind: postgres}\n  drill-7: {kind: redis} # <-\n"),
                "reserved for a drill's writer",
                "choose another name",
            ),
            (
                "another kind",
                with("{kind: redis}", "\n    kind: nats # <-"),
                "cannot be changed to `nats`",
                "muster service remove cache",
            ),
            (
                "another network",
                with("{kind: redis}", "\n    kind: redis\n    network: dbnet # <-"),
                "has members in cachenet",
                "restore the previous networks",
            ),
            (
                "other networks",
                with(", networks: [own]}", ",\n    networks: [dbnet]} # <-"),
                "has members in own",
                "restore the previous networks",
            ),
            (
                "postgres becomes single",
                with("{kind: postgres}", "\n    kind: postgres\n    mode: single # <-"),
                "cannot change to `mode: single`",
                "members: 2",
            ),
            (
                "mariadb becomes single",
                with("{kind: mariadb}", "\n    kind: mariadb\n    mode: single # <-"),
                "cannot change to `mode: single`",
                "a new service",
            ),
            (
                "redis becomes single",
                with("{kind: redis}", "\n    kind: redis\n    mode: single # <-"),
                "`mode: cluster`",
                "copy the keys",
            ),
            (
                "redis becomes valkey",
                with("{kind: redis}", "\n    kind: redis\n    flavour: valkey # <-"),
                "flavour of `cache`",
                "copy the keys",
            ),
            (
                "s3 grows by a host",
                with("{kind: s3}", "\n    kind: s3\n    hosts: 4 # <-"),
                "cannot be resized",
                "copy_from",
            ),
            (
                "s3 grows by drives",
                with("{kind: s3}", "\n    kind: s3\n    drives: 2 # <-"),
                "cannot be resized",
                "copy_from",
            ),
        ],
    );
}

#[test]
fn another_version_of_an_engine_is_refused_once_there_are_files_of_the_present_one() {
    for (image, service, why) in [
        ("image: muster/postgres:16", "pg", "different major versions"),
        ("etcd_image: muster/etcd:3.5.9", "pg-etcd", "is older than"),
    ] {
        let mut world = with_members();
        let yaml = with("{kind: postgres}", &format!("\n    kind: postgres\n    {image} # <-"));
        let view = plan(&world.state, world.now, &yaml);
        assert!(view.refusals.iter().all(|one| !one.message.contains(why)), "{:?}", view.refusals);
        let (member, _) = world.state.members_of(&name(service))[&1];
        world.state.members.get_mut(member).expect("it is placed").has_data = true;
        check(&world, vec![(service, yaml, why, "")]);
    }
}

#[test]
fn networks_that_members_are_in_are_refused_at_their_field() {
    check(
        &with_members(),
        vec![
            (
                "a subnet",
                with("{subnet: 10.44.0.0/24}", "\n    subnet: 10.45.0.0/24 # <-"),
                "`own` has members",
                "10.44.0.0/24",
            ),
            (
                "a default network's subnet",
                with("networks:\n", "networks:\n  dbnet:\n    subnet: 10.46.0.0/24 # <-\n"),
                "`dbnet` has members",
                "172.31.10.0/24",
            ),
            (
                "the mesh's port",
                with("{port: 51820}", "\n  port: 51821 # <-"),
                "its port cannot be changed",
                "port: 51820",
            ),
            (
                "the mesh's subnet",
                with("{port: 51820}", "\n  subnet: 10.99.0.0/16 # <-"),
                "its subnet cannot be changed",
                "subnet: 10.210.0.0/16",
            ),
            (
                "the mesh's MTU",
                with("{port: 51820}", "\n  mtu: 1400 # <-"),
                "its mtu cannot be changed",
                "mtu: 1370",
            ),
        ],
    );
}

#[test]
fn what_is_being_removed_is_refused_at_its_name() {
    let mut world = with_members();
    world.must(CommandKind::RemoveService { service: name("cache"), destroy: false });
    let yaml = PLACED.replace("  cache: {kind: redis}\n", "  cache: {kind: redis} # <-\n");
    check(&world, vec![("removing", yaml, "still being removed", "remove it from the spec")]);
}

#[test]
fn hosts_have_addresses_in_the_mesh_before_there_are_members() {
    let yaml = head("").replace("services:\n", "mesh:\n  subnet: 10.99.0.0/16 # <-\n");
    check(&platform(1), vec![("subnet", yaml, "hosts have addresses", "10.210.0.0/16")]);
    let yaml = head("").replace("services:\n", "mesh:\n  port: 51821\n");
    let world = platform(1);
    assert_eq!(plan(&world.state, world.now, &yaml).refusals, Vec::new());
}

#[test]
fn a_service_that_fits_no_host_is_refused_at_the_responsible_setting() {
    check(
        &platform(2),
        vec![
            (
                "too few hosts",
                service("    kind: postgres\n    members: 3 # <-\n"),
                "2 of 3 members",
                "muster token host",
            ),
            (
                "too few hosts, number not written",
                head("  x: # <-\n    kind: postgres\n"),
                "2 of 3 members",
                "muster token host",
            ),
            (
                "too few hosts of an app",
                service(
                    "    kind: app\n    image: a:1\n    replicas: 3 # <-\n    ports:\n      - {port: 80, audience: public, publish: '0.0.0.0:80'}\n",
                ),
                "2 of 3 members",
                "muster token host",
            ),
            ("too few for s3", service("    kind: s3\n    hosts: 3 # <-\n"), "members", "muster token host"),
            (
                "too few for shards",
                service("    kind: redis\n    shards: 3 # <-\n"),
                "members",
                "muster token host",
            ),
            (
                "a label nobody has",
                service("    kind: redis\n    mode: single\n    place:\n      labels: {disk: ssd} # <-\n"),
                "missing label disk=ssd",
                "allow other hosts",
            ),
            (
                "hosts that are too few",
                service("    kind: postgres\n    place:\n      hosts: [vps-1] # <-\n"),
                "not listed in `place.hosts`",
                "allow other hosts",
            ),
            (
                "a host that is not there",
                service(
                    "    kind: postgres\n    place:\n      hosts:\n        - vps-1\n        - vsp-2 # <-\n",
                ),
                "host `vsp-2` does not exist",
                "did you mean `vps-2`?",
            ),
            (
                "memory",
                service("    kind: postgres\n    mode: single\n    resources:\n      memory: 64GiB # <-\n"),
                "short of memory",
                "lower this value",
            ),
            (
                "cores",
                service(
                    "    kind: app\n    image: a:1\n    replicas: 3\n    resources:\n      cpus: 30 # <-\n",
                ),
                "short of CPU",
                "lower this value",
            ),
            (
                "survive",
                service("    kind: postgres\n    mode: single\n    survive: host # <-\n"),
                "does not meet `survive`",
                "remove `survive`",
            ),
        ],
    );
}

#[test]
fn a_member_that_outgrows_its_host_is_refused_at_the_responsible_setting() {
    let world = with_members();
    let database = |memory: &str| {
        let resources = format!("\n    kind: postgres\n    resources:\n      memory: {memory} # <-");
        with("{kind: postgres}", &resources)
    };
    let cores = with("{kind: redis}", "\n    kind: redis\n    resources:\n      cpus: 40 # <-");
    check(
        &world,
        vec![
            ("memory", database("64GiB"), "short of memory", "lower this value"),
            ("cores", cores, "short of CPU", "lower this value"),
        ],
    );
    assert_eq!(plan(&world.state, world.now, &database("1GiB")).refusals, Vec::new());

    let two = |more: &str| service(&format!("    kind: app\n    image: a:1\n    replicas: 2\n{more}"));
    let mut world = platform(1);
    world.apply_spec(&Arc::new(parse(&two("")).unwrap().spec));
    world.run_until("ready", |state| state.members.len() == 2 && super::all_ready(state));
    let open = two("    ports: # <-\n      - {port: 80, audience: public, publish: '0.0.0.0:80'}\n");
    check(&world, vec![("a port", open, "port 80/tcp for x", "another port")]);
}

#[test]
fn too_few_zones_are_refused_at_the_setting_that_requires_them() {
    let mut world = platform(3);
    for number in 1..=3 {
        world.state.hosts.get_mut(&host_id(number)).unwrap().zone = "one".to_owned();
    }
    let cases = vec![
        (
            "one zone only",
            service("    kind: postgres\n    place:\n      spread: zone # <-\n"),
            "in zone one",
            "muster token host",
        ),
        (
            "survive a zone",
            service("    kind: postgres\n    survive: zone # <-\n"),
            "losing zone one",
            "more zones",
        ),
    ];
    check(&world, cases);
}

#[test]
fn a_full_network_is_refused_where_it_is_chosen() {
    let yaml = "muster: 1\nplatform: demo\nnetworks:\n  tiny: {subnet: 10.9.0.0/26}\nservices:\n  x:\n    kind: app\n    image: a:1\n    replicas: 99\n    resources: {memory: 16MiB}\n    networks: [tiny] # <-\n";
    check(&platform(1), vec![("full", yaml.to_owned(), "is full", "larger subnet")]);
}

#[test]
fn an_unknown_host_is_only_a_warning_if_other_hosts_fit() {
    let world = platform(3);
    let yaml = head("  x:\n    kind: redis\n    mode: single\n    place: {hosts: [vps-1, vps-11]}\n");
    let view = plan(&world.state, world.now, &yaml);
    assert_eq!(view.refusals, Vec::new());
    assert!(
        view.warnings.iter().any(|line| line.contains("host `vps-11` does not exist: did you mean `vps-1`?")),
        "{view:?}"
    );
}

#[test]
fn the_parts_of_services_count_among_the_services_that_there_can_be() {
    let world = platform(3);
    let services = |count: usize| {
        let lines: String = (0..count).map(|at| format!("  pg-{at}: {{kind: postgres}}\n")).collect();
        head(&lines)
    };
    let view = plan(&world.state, world.now, &services(200));
    let why: Vec<&str> = view.refusals.iter().map(|one| one.message.as_str()).collect();
    assert!(
        why.len() == 1 && why[0].contains("600 services including child services; the limit is 500"),
        "{why:?}"
    );
}

#[test]
fn enlarging_a_full_network_is_not_suggested_while_it_has_members() {
    let file = |replicas: usize| {
        format!(
            "muster: 1\nplatform: demo\nnetworks:\n  tiny: {{subnet: 10.9.0.0/26}}\nservices:\n  x:\n    kind: app\n    \
             image: a:1\n    replicas: {replicas}\n    resources: {{memory: 16MiB}}\n    networks: [tiny] # <-\n"
        )
    };
    let mut world = platform(1);
    world.apply_spec(&Arc::new(parse(&file(2)).unwrap().spec));
    world.run_until("ready", |state| state.members.len() == 2 && super::all_ready(state));
    check(&world, vec![("full", file(99), "is full", "its subnet cannot grow")]);
}
