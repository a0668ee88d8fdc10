//! An empty host as an installer sees it over SSH, and the registries that it pulls from.

use std::process::{Command, Output};

use muster_testbed::{Host, Store, Testbed};

use crate::common::Fixture;
use crate::hosts::{DOCKER, IMAGE, make_image};

const INSTALL: &str = r"set -e
cd /etc/systemd/system
printf '[Unit]\nWants=second.service\n[Service]\nExecStart=/bin/sleep 1000\n' >first.service
printf '[Service]\nExecStart=/bin/sleep 1001\n' >second.service
printf '[Service]\nExecStart=/bin/sleep 1002\n' >third.service
printf '[Service]\nExecStart=/missing\nRestart=always\nRestartSec=60\n' >broken.service
systemctl daemon-reload";

#[test]
fn an_empty_host_is_set_up_over_ssh_and_pulls_images() {
    let change = |config: &mut muster_testbed::Config| {
        config.flavor.empty = true;
        config.flavor.docker = muster_testbed::Docker::V28;
        config.flavor.store = Store::Containerd;
    };
    let Some(fixture) = Fixture::new("mtbempty", [100, 124], change) else { return };
    let testbed = &fixture.testbed;
    let archive = make_image(testbed);
    testbed.seed(&[&archive]).unwrap();
    let host = testbed.up(1).unwrap().remove(0);
    assert_eq!(
        output_of(testbed, "root@h1", "docker images -q; ls /usr/local/lib/muster; ls /etc/muster"),
        ""
    );
    assert_eq!(output_of(testbed, "admin@h1", "sudo -n docker info -f '{{.Driver}}'"), "overlayfs");
    units_follow_systemctl(testbed, &host);
    testbed.load(&archive).unwrap();
    std::fs::remove_file(archive).unwrap();
    registries_serve_the_host(testbed, &host);
    fixture.end();
}

fn ssh(testbed: &Testbed, destination: &str, script: &str) -> Output {
    Command::new("ssh").env("PATH", testbed.ssh().path()).args([destination, script]).output().unwrap()
}

fn output_of(testbed: &Testbed, destination: &str, script: &str) -> String {
    String::from_utf8(ssh(testbed, destination, script).stdout).unwrap().trim().replace('\n', " ")
}

fn units_follow_systemctl(testbed: &Testbed, host: &Host) {
    let root = format!("root@{}", host.address());
    let works = |destination: &str, script: &str| ssh(testbed, destination, script).status.success();
    let states = || output_of(testbed, "admin@h1", "systemctl is-active first second third");
    assert!(works(&root, INSTALL));
    assert!(!works("admin@h1", "systemctl start first"), "only root starts units");
    assert!(!works(&root, "systemctl start broken"));
    assert!(!works(&root, "systemctl start absent"));
    assert_eq!(states(), "inactive inactive inactive");
    assert!(works("admin@h1", "sudo -n systemctl enable --now first && sudo -n systemctl start third"));
    assert_eq!(states(), "active active active");
    let pid = || output_of(testbed, &root, "systemctl show -p MainPID --value first");
    let before = pid();
    assert!(works(&root, "systemctl restart first"));
    assert_ne!(pid(), before);
    host.kill().unwrap();
    host.start().unwrap();
    assert_eq!(states(), "active active inactive", "enabled units and those they want start at boot");
    assert!(works(&root, "systemctl disable --now first"));
    assert_eq!(states(), "inactive active inactive");
    assert!(!works(&root, "systemctl is-enabled first"));
}

fn registries_serve_the_host(testbed: &Testbed, host: &Host) {
    let docker = |words: &[&str]| host.docker_command(words);
    let private = testbed.registry(5001, Some(("ada", "pass word"))).unwrap();
    let name = private.push(docker, IMAGE, "shop/app:1").unwrap();
    assert!(host.docker(&["pull", &name], DOCKER).is_err(), "the registry asks for a login");
    let script = format!(
        "echo 'pass word' | docker login -u ada --password-stdin {} && docker pull {name}",
        private.address()
    );
    assert!(ssh(testbed, "root@h1", &script).status.success());
    private.stop().unwrap();
    assert!(!ssh(testbed, "root@h1", &script).status.success());
    testbed.hub_mirror().unwrap().push(docker, IMAGE, "library/sleeper:2").unwrap();
    host.docker(&["pull", "sleeper:2"], DOCKER).unwrap();
}
