//! Shared test helpers: a testbed that is removed on drop, and reachability checks.

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use muster_testbed::{Config, Host, Testbed};

/// A port without a listener. A reset from it proves that the host's kernel is reachable.
const CLOSED_PORT: u16 = 9;

/// One test's own testbed, which is removed on drop.
pub struct Fixture {
    pub testbed: Testbed,
    /// A lock that blocks the same test in another checkout.
    _turn: File,
}

impl Fixture {
    /// Reports a skipped test and returns `None` without root. Any other missing requirement is a failure.
    pub fn new(prefix: &str, net: [u8; 2], change: impl FnOnce(&mut Config)) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            muster_property::skipped!("scenario {prefix} needs root");
            return None;
        }
        let mut config = Config::from_env().unwrap();
        config.prefix = prefix.to_owned();
        config.dir = PathBuf::from(format!("/var/tmp/muster-testbed-{prefix}"));
        config.net = net;
        config.hostnames = Vec::new();
        change(&mut config);
        let missing: Vec<_> =
            muster_testbed::doctor(&config).into_iter().filter(|one| one.remedy.is_some()).collect();
        assert!(missing.is_empty(), "this machine lacks {missing:?}");
        let turn = File::create(std::env::temp_dir().join(format!("{prefix}.turn"))).unwrap();
        rustix::fs::flock(&turn, rustix::fs::FlockOperation::LockExclusive).unwrap();
        let testbed = Testbed::new(config).unwrap();
        // Clean up after an interrupted run.
        testbed.down(false, true).unwrap();
        Some(Self { testbed, _turn: turn })
    }

    /// Removes the testbed, and asserts that nothing is left.
    pub fn end(self) {
        let [a, b] = self.testbed.config().net;
        let route = || {
            let found = Command::new("ip").args(["route", "get", &format!("{a}.{b}.1.2")]).output().unwrap();
            String::from_utf8(found.stdout).unwrap()
        };
        let was_up = route().contains(&self.testbed.config().prefix);
        self.testbed.down(false, true).unwrap();
        let left = muster_testbed::leftovers(self.testbed.config()).unwrap();
        assert!(left.is_empty(), "{left:#?}");
        assert!(!self.testbed.config().dir.exists());
        assert!(!was_up || route().is_empty(), "{}", route());
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if let Err(error) = self.testbed.down(false, true) {
            eprintln!("down: {error:#}");
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Reach {
    Answers,
    Silence,
}

/// Whether `address` responds to `from`. Any result other than a response or a timeout, such as "unreachable", panics.
pub fn reach(from: &Host, address: Ipv4Addr) -> Reach {
    reach_port(from, address, CLOSED_PORT)
}

pub fn reach_port(from: &Host, address: Ipv4Addr, port: u16) -> Reach {
    let script = format!("exec 3<>/dev/tcp/{address}/{port}");
    let output = from.exec(&["timeout", "1", "bash", "-c", &script]).unwrap();
    if output.status.code() == Some(124) {
        return Reach::Silence;
    }
    assert!(output.stderr.contains("refused"), "{output:?}");
    Reach::Answers
}

/// The trimmed output of a command on the host, which must succeed.
pub fn output_of(host: &Host, words: &[&str]) -> String {
    let output = host.exec(words).unwrap();
    assert!(output.success(), "{words:?}: {output:?}");
    output.stdout.trim().to_owned()
}

/// Waits until `condition` holds.
pub fn eventually(what: &str, deadline: Duration, mut condition: impl FnMut() -> bool) {
    let end = std::time::Instant::now() + deadline;
    while !condition() {
        assert!(std::time::Instant::now() < end, "not within {deadline:?}: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
