//! Container options against a real Docker Engine: the launcher, users, volumes, jobs and crash hints.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::PathBuf;

use muster_model::observed::CrashCause;
use muster_model::plan::{ImageUser, SharedVolume, TmpfsSpec, Ulimit};
use rustix::fs::Mode;
use rustix::mount::{MountFlags, UnmountFlags};
use rustix::process::umask;

use super::*;

/// With a shell, users, an entrypoint, a `VOLUME`, and content in `/srv/html`.
const APP: &str = "muster-options-test:app";
/// With nothing but `/bin/env`.
const BARE: &str = "muster-options-test:bare";
const VALUE: &str = "line 1\n\"two\" = 'canary' $HOME \\ ü";
const PATIENCE: Duration = Duration::from_secs(60);
const ROOT: UserIds = UserIds { uid: 0, gid: 0 };

fn import(root: &Path, name: &str, changes: &[&str]) {
    let tar = root.with_extension("tar");
    assert!(
        Command::new("tar").arg("-C").arg(root).arg("-cf").arg(&tar).arg(".").status().unwrap().success()
    );
    let changes = changes.iter().flat_map(|change| ["-c", change]);
    let arguments: Vec<&str> =
        ["import"].into_iter().chain(changes).chain([tar.to_str().unwrap(), name]).collect();
    docker(&arguments).unwrap();
}

fn images(dir: &Path) {
    let (app, bare) = (dir.join("app"), dir.join("bare"));
    let put = |path: &str, content: &str, mode: u32| {
        fs::create_dir_all(app.join(path).parent().unwrap()).unwrap();
        fs::write(app.join(path), content).unwrap();
        fs::set_permissions(app.join(path), fs::Permissions::from_mode(mode)).unwrap();
    };
    put("bin/entry", "#!/bin/sh\necho entry\nexec \"$@\"\n", 0o755);
    put("lib/passwd", "root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n", 0o644);
    put("etc/group", "root:x:0:\napp:x:1001:\nstaff:x:50:app\n", 0o644);
    put("srv/html/index", "from the image", 0o644);
    put("run/marker", "image's /run", 0o644);
    symlink("../lib/passwd", app.join("etc/passwd")).unwrap();
    symlink("/etc/group", app.join("srv/html/link")).unwrap();
    for path in ["srv/html", "srv/html/index"] {
        chown(app.join(path), Some(1000), Some(50)).unwrap();
    }
    fs::set_permissions(app.join("srv/html"), fs::Permissions::from_mode(0o2775)).unwrap();
    fs::copy("/bin/busybox", app.join("bin/busybox")).unwrap();
    for program in "sh cat sleep id touch stat su chown cp rm mkdir".split(' ') {
        symlink("busybox", app.join("bin").join(program)).unwrap();
    }
    import(&app, APP, &["USER app", "VOLUME /cache", r#"ENTRYPOINT ["entry"]"#, r#"CMD ["sleep","1000"]"#]);
    fs::create_dir_all(bare.join("bin")).unwrap();
    fs::copy("/bin/busybox", bare.join("bin/env")).unwrap();
    import(&bare, BARE, &[r#"CMD ["env"]"#]);
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn volume(name: &str, path: &str) -> VolumeSpec {
    VolumeSpec { name: Name::new(name).unwrap(), path: path.to_owned(), may_be_empty: true }
}

fn file(path: &str, mode: u32) -> FileSpec {
    FileSpec { path: path.to_owned(), content: "${secret:key}".to_owned(), mode, on_change: OnChange::None }
}

/// A member with the image's own command.
fn app(number: u32, change: impl FnOnce(&mut Rendered)) -> MemberPlan {
    let mut app = member();
    app.member = MemberId(number.into());
    app.slot = Slot { service: Name::new("options").unwrap(), index: number };
    let (files, volumes, probes) = Default::default();
    app.rendered =
        Rendered { image: APP.to_owned(), command: Vec::new(), files, volumes, probes, ..app.rendered };
    change(&mut app.rendered);
    app
}

fn with_variable(rendered: &mut Rendered, secret: &str) {
    rendered.options.secret_env.insert("KEY".to_owned(), format!("${{secret:{secret}}}"));
}

fn container(number: u64) -> String {
    format!("muster-options-{number}-m{number}")
}

fn run_in(number: u64, script: &str) -> String {
    docker(&["exec", &container(number), "sh", "-c", script])
        .unwrap_or_else(|error| format!("failed: {error}"))
}

fn logs(number: u64) -> String {
    docker(&["logs", &container(number)]).unwrap()
}

/// An agent without a coordinator. Dropping it removes its containers and images.
struct Agent {
    dir: tempfile::TempDir,
    shared: Arc<Shared>,
    group: TaskGroup,
    plan: HostPlan,
    key: &'static str,
    /// The one to restore.
    umask: Mode,
    _engine: tokio::sync::MutexGuard<'static, ()>,
}

impl Agent {
    async fn new() -> Option<Self> {
        Self::with_state(false).await
    }

    /// With `noexec`, no program in the state directory can be executed.
    async fn with_state(noexec: bool) -> Option<Self> {
        let engine = ONE_AT_A_TIME.lock().await;
        if let Err(why) = docker(&["version"]) {
            muster_property::skipped!("no Docker Engine to test with at {}: {why}", socket());
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        images(dir.path());
        // As in the agent's systemd unit.
        let umask = umask(Mode::from_raw_mode(0o077));
        let state = dir.path().join("state");
        fs::create_dir(&state).unwrap();
        if noexec {
            rustix::mount::mount("state", &state, "tmpfs", MountFlags::NOEXEC, Some(c"mode=0700")).unwrap();
        }
        let plan = HostPlan {
            copies: Default::default(),
            floating: Default::default(),
            platform: format!("options-test-{}", std::process::id()),
            host: HostId::new("0123456789abcdef").unwrap(),
            generation: Generation { incarnation: 1, counter: 0 },
            additive_only: false,
            network: HostNetwork::default(),
            members: Vec::new(),
            discard: Vec::new(),
            purge: Vec::new(),
            telemetry: Default::default(),
            tasks: Vec::new(),
        };
        let (shared, group) = Self::start(dir.path(), &plan);
        Some(Self { dir, shared, group, plan, key: VALUE, umask, _engine: engine })
    }

    fn start(dir: &Path, plan: &HostPlan) -> (Arc<Shared>, TaskGroup) {
        let ours =
            Ours { host: plan.host.clone(), platform: plan.platform.clone(), boot: BootId("b".to_owned()) };
        let (files, engine) = (Files::open(&dir.join("run")).unwrap(), DockerEngine::new(&socket()));
        let shared = Shared::open(ours, &dir.join("state"), files, engine, SystemClock::shared()).unwrap();
        let group = TaskGroup::new();
        group.spawn("worker", OnError::Shutdown, worker::run(Arc::clone(&shared), group.clone()));
        group.spawn("engine", OnError::Shutdown, worker::watch_engine(Arc::clone(&shared), group.clone()));
        group.spawn("prober", OnError::Shutdown, prober::run(Arc::clone(&shared), group.clone()));
        (shared, group)
    }

    /// As after a reboot: containers are stopped, and the rendered files are gone.
    async fn reboot(&mut self) {
        self.group.drain(PATIENCE).await.unwrap();
        for id in self.containers() {
            docker(&["kill", &id]).ok();
        }
        self.shared.files.keep_only(&Default::default());
        (self.shared, self.group) = Self::start(self.dir.path(), &self.plan);
    }

    async fn apply(&mut self, members: &[&MemberPlan]) {
        self.plan.members = members.iter().map(|member| (*member).clone()).collect();
        self.plan.generation = self.plan.generation.next();
        let secret = |(name, value): (&str, &str)| (name.to_owned(), Secret::new(value.as_bytes().to_vec()));
        let secrets = [("key", self.key), ("binary", "a\0b")].map(secret).into();
        self.shared.accept(self.plan.clone(), secrets).await.unwrap();
    }

    async fn until<T>(&self, number: u64, find: impl Fn(MemberStatus) -> Option<T>) -> T {
        let begun = Instant::now();
        loop {
            let status = self.shared.report().members.into_iter().find(|status| status.member.0 == number);
            if let Some(found) = status.clone().and_then(&find) {
                return found;
            }
            assert!(begun.elapsed() < PATIENCE, "member {number}: {status:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn running(&self, number: u64) {
        self.until(number, |status| matches!(status.state, ContainerState::Running { .. }).then_some(()))
            .await;
    }

    async fn refusal(&self, number: u64) -> Refusal {
        self.until(number, |status| match status.state {
            ContainerState::Refused { why } => Some(why),
            _ => status.successor,
        })
        .await
    }

    async fn exit_code(&self, number: u64, run: u64) -> Option<i64> {
        self.until(number, |status| status.finished.filter(|finished| finished.number == run)).await.code
    }

    fn data(&self, number: u64, volume: &str) -> PathBuf {
        self.shared.volumes.of(MemberId(number)).join(volume).join("data")
    }

    fn containers(&self) -> Vec<String> {
        let filter = format!("label=muster.platform={}", self.plan.platform);
        docker(&["ps", "-aq", "--filter", &filter]).unwrap_or_default().lines().map(str::to_owned).collect()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.group.token().cancel();
        umask(self.umask);
        for id in self.containers() {
            docker(&["rm", "-fv", &id]).ok();
        }
        docker(&["rmi", APP, BARE]).ok();
        for mount in ["run/launcher", "run", "state"] {
            rustix::mount::unmount(self.dir.path().join(mount), UnmountFlags::DETACH).ok();
        }
    }
}

pub async fn eventually(what: &str, holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < PATIENCE, "{what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_launcher_passes_secrets_that_docker_does_not_see() {
    let Some(mut agent) = Agent::with_state(true).await else { return };
    let mut service = app(1, |rendered| {
        with_variable(rendered, "key");
        let ask = Ask::Exec { argv: words(&["sh", "-c", "printf %s \"$KEY\""]) };
        let probe = Probe { timeout_ms: 20_000, ask };
        rendered.probes = vec![ProbeSpec { name: "key".to_owned(), every_ms: 200, probe }];
    });
    let job = |number, command: &[&str]| {
        app(number, |rendered| {
            with_variable(rendered, "key");
            (rendered.image, rendered.command, rendered.options.run_once) =
                (BARE.to_owned(), words(command), true);
        })
    };
    agent.apply(&[&service, &job(2, &[]), &job(3, &["missing"]), &job(4, &["/etc/hosts"])]).await;
    assert_eq!(
        agent.until(1, |status| status.probes.into_iter().find(|p| p.answer.ok)).await.answer.body,
        VALUE
    );
    eventually("the entrypoint's output is missing", || logs(1) == "entry").await;
    eventually("the program is not PID 1", || run_in(1, "cat /proc/1/cmdline") == "sleep\x001000\0").await;
    assert!(run_in(1, "cat /proc/1/environ").contains(&format!("KEY={VALUE}\0")));
    assert!(run_in(1, "cat /proc/1/status").contains("SigIgn:\t0000000000000000"));
    assert!(!docker(&["inspect", &container(1)]).unwrap().contains("canary"));
    let on_disk = Command::new("grep").args(["-rq", "canary"]).arg(agent.dir.path().join("state")).status();
    assert_eq!(on_disk.unwrap().code(), Some(1));
    for (number, code) in [(2, 0), (3, 127), (4, 126)] {
        assert_eq!(agent.exit_code(number, 0).await, Some(code));
    }
    assert!(logs(2).contains(&format!("KEY={VALUE}")));
    assert_eq!(agent.until(3, |status| status.hint).await.cause, CrashCause::ProgramNotFound);

    // A variable that cannot be passed does not stop the running container, which keeps its own values.
    agent.key = "changed";
    with_variable(&mut service.rendered, "binary");
    agent.apply(&[&service]).await;
    assert!(
        matches!(agent.refusal(1).await, Refusal::Setup { problem } if problem.contains("KEY contains a NUL"))
    );
    let argv = agent.shared.target(MemberId(1)).command(&words(&["sh", "-c", "printf %s \"$KEY\""]));
    assert_eq!(
        agent.shared.runtime.exec(&container(1), &argv, PATIENCE).await.unwrap().output,
        VALUE.as_bytes()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_and_relaxations_apply_and_survive_a_reboot() {
    let Some(mut agent) = Agent::new().await else { return };
    let anonymous = docker(&["volume", "ls", "-q"]).unwrap();
    let files = vec![file("/muster/db/url", 0o400), file("/run/secrets/key", 0o444)];
    let named = app(1, |rendered| {
        with_variable(rendered, "key");
        (rendered.files, rendered.volumes) = (files.clone(), vec![volume("data", "/data")]);
        let options = &mut rendered.options;
        (options.user, options.init, options.working_dir) =
            (Some(ImageUser::Default), true, Some("/srv".to_owned()));
        let limit = Ulimit { soft: 100, hard: 200 };
        options.ulimits = [("nofile".to_owned(), limit), ("core".to_owned(), limit)].into();
    });
    let root = app(2, |rendered| {
        (rendered.user, rendered.capabilities) = (ROOT, words(&["SETUID", "SETGID", "CHOWN"]));
        (rendered.files, rendered.volumes) = (files.clone(), vec![volume("data", "/data")]);
        rendered.tmpfs = vec![TmpfsSpec { path: "/srv".to_owned(), bytes: 1 << 20 }];
        // More cores than the host has, as after it was made smaller.
        rendered.limits.cpu_millis = 1_024_000;
        (rendered.options.writable_root, rendered.options.entrypoint) =
            (true, Some(words(&["sleep", "999"])));
    });
    let unknown = app(3, |rendered| rendered.options.user = Some(ImageUser::Named("www".to_owned())));
    let forbidden = app(4, |rendered| rendered.capabilities = words(&["SYS_ADMIN"]));
    agent.apply(&[&named, &root, &unknown, &forbidden]).await;
    for (number, text) in [(3, "user `www` is not in"), (4, "SYS_ADMIN is not allowed")] {
        assert!(matches!(agent.refusal(number).await, Refusal::Setup { problem } if problem.contains(text)));
    }
    agent.apply(&[&named, &root]).await;
    let uses_all = "cat /muster/db/url /run/secrets/key >/dev/null && touch /data/a";
    for rebooted in [false, true] {
        agent.running(1).await;
        let script =
            format!("{uses_all} /tmp/a && echo $(id -u) $(id -G) $HOME $PWD $(ulimit -n) $(ulimit -Hc)");
        assert_eq!(run_in(1, &script), "1000 1001 50 /home/app /srv 100 0");
        assert!(run_in(1, "cat /proc/1/cmdline").contains("init\0--\0/.muster/launcher\0entry\0sleep"));
        assert!(run_in(1, "touch /a").contains("Read-only"));
        agent.running(2).await;
        assert_eq!(run_in(2, "touch /a && cat /run/marker /proc/1/cmdline"), "image's /runsleep\x00999\0");
        assert_eq!(run_in(2, &format!("su app -c '{uses_all} /srv/a && id -u'")), "1000");
        assert_eq!(
            run_in(2, "echo /srv/*; stat -fc %T /srv; cp /bin/entry /srv; /srv/entry 2>&-; echo $?"),
            "/srv/a\ntmpfs\n126"
        );
        assert!(run_in(2, "cat /proc/1/status").contains("NoNewPrivs:\t1"));
        if !rebooted {
            assert_eq!(run_in(2, "chown 1000:50 /data"), "");
            agent.reboot().await;
        }
    }
    assert_eq!(run_in(2, "stat -c %u:%g /data"), "1000:50");
    for private in [agent.dir.path().join("run"), agent.shared.volumes.root().to_owned()] {
        assert_eq!(fs::metadata(private).unwrap().mode() & 0o077, 0);
    }
    agent.apply(&[]).await;
    eventually("containers are left", || agent.containers().is_empty()).await;
    assert_eq!(docker(&["volume", "ls", "-q"]).unwrap(), anonymous);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_is_filled_once_and_outlives_its_owner_while_it_is_shared() {
    let Some(mut agent) = Agent::new().await else { return };
    let mut owner = app(1, |rendered| {
        rendered.volumes = vec![volume("html", "/srv/html"), volume("new", "/not/in/image")];
        rendered.options.seeded_volumes = rendered.volumes.iter().map(|volume| volume.name.clone()).collect();
        rendered.options.user = Some(ImageUser::Named("app:staff".to_owned()));
    });
    let borrower = app(2, |rendered| {
        let (owner, volume) = (MemberId(1), Name::new("html").unwrap());
        rendered.options.shared_volumes =
            vec![SharedVolume { owner, volume, path: "/mnt".to_owned(), read_only: true }];
    });
    agent.apply(&[&borrower]).await;
    assert!(matches!(agent.refusal(2).await, Refusal::SharedVolumeMissing { .. }));
    assert!(!agent.shared.volumes.of(MemberId(1)).exists());
    owner.run = Run::Stopped;
    agent.apply(&[&owner, &borrower]).await;
    agent.running(2).await;
    assert_eq!(run_in(2, "cat /mnt/index; stat -c ' %u:%g %a' /mnt"), "from the image 1000:50 2775");
    assert!(run_in(2, "touch /mnt/a").contains("Read-only"));
    assert_eq!(fs::read_link(agent.data(1, "html").join("link")).unwrap(), Path::new("/etc/group"));
    assert_eq!(logs(1), "", "the owner was not started");

    owner.run = Run::Running;
    agent.apply(&[&owner, &borrower]).await;
    agent.running(1).await;
    assert_eq!(run_in(1, "rm /srv/html/* && touch /not/in/image/a"), "");
    owner.restarts = 1;
    agent.apply(&[&owner, &borrower]).await;
    agent.until(1, |status| (status.restarts_done == 1).then_some(())).await;
    agent.running(1).await;
    assert_eq!(run_in(1, "echo new >/srv/html/own; echo /srv/html/*"), "/srv/html/own");

    agent.plan.discard.push(MemberId(1));
    agent.apply(&[&borrower]).await;
    eventually("the owner is left", || agent.containers().len() == 1).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(run_in(2, "cat /mnt/own"), "new");
    agent.apply(&[]).await;
    eventually("the data is left", || !agent.shared.volumes.of(MemberId(1)).exists()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_runs_once_for_each_number() {
    let Some(mut agent) = Agent::new().await else { return };
    let mut job = app(1, |rendered| {
        (rendered.volumes, rendered.options.run_once) = (vec![volume("data", "/data")], true);
        rendered.command = words(&["sh", "-c", "echo run >>/data/runs; exit 3"]);
    });
    let missing = app(2, |rendered| {
        (rendered.options.run_once, rendered.options.entrypoint) = (true, Some(words(&["/missing"])));
    });
    agent.apply(&[&job, &missing]).await;
    assert_eq!((agent.exit_code(1, 0).await, agent.exit_code(2, 0).await), (Some(3), Some(127)));
    docker(&["rm", "-v", &container(1)]).unwrap();
    agent.reboot().await;
    agent.apply(&[&job]).await;
    eventually("the other job is left", || docker(&["inspect", &container(2)]).is_err()).await;
    assert_eq!((agent.exit_code(1, 0).await, agent.containers().len()), (Some(3), 0));
    job.restarts = 1;
    agent.apply(&[&job]).await;
    assert_eq!(agent.exit_code(1, 1).await, Some(3));
    assert_eq!(fs::read_to_string(agent.data(1, "data").join("runs")).unwrap(), "run\nrun\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_names_the_restriction() {
    let Some(mut agent) = Agent::new().await else { return };
    let cases = [
        ("mkdir /srv/cache", false, CrashCause::ReadOnlyRoot, Some("/srv/cache")),
        ("mkdir /cache/a", false, CrashCause::AccessDenied, Some("/cache/a")),
        ("chown app /tmp", true, CrashCause::Chown, Some("/tmp")),
        ("su app", true, CrashCause::SwitchUser, None),
        ("su app; sleep 1000", true, CrashCause::SwitchUser, None),
        ("cp /bin/entry /run/init; exec /run/init", false, CrashCause::NoExec, Some("/run/init")),
    ];
    for (number, (script, root, cause, path)) in (1..).zip(cases) {
        let crashing = app(number, |rendered| {
            rendered.command = words(&["sh", "-c", script]);
            rendered.user = if root { ROOT } else { rendered.user };
            let probe = Probe { timeout_ms: 1_000, ask: Ask::Tcp { port: 80 } };
            rendered.probes = vec![ProbeSpec { name: "fails".to_owned(), every_ms: 200, probe }];
        });
        agent.apply(&[&crashing]).await;
        let hint = agent.until(number.into(), |status| status.hint).await;
        assert_eq!((hint.cause, hint.path.as_deref(), hint.root), (cause, path, root), "{script}");
    }
    agent.apply(&[]).await;
    eventually("containers are left", || agent.containers().is_empty()).await;
}
