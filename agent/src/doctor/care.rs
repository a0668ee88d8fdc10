//! Checks of host settings that can disturb members: the kernel, automatic upgrades and the uplink. They read files below a
//! given root, so that tests can simulate a host.

use std::fs;
use std::path::Path;

use super::finding::Finding;

/// The mesh's overhead per packet in bytes: 60 with IPv4, 80 with IPv6.
const MESH_OVERHEAD: u32 = 80;
/// Above this the kernel swaps out processes to keep file caches.
const SWAPPINESS_MAX: u32 = 10;

/// All checks that need only files, and whether Docker has live-restore.
pub fn checks(root: &Path, live_restore: bool) -> Vec<Finding> {
    vec![kernel(root), huge_pages(root), swap(root), upgrades(root, live_restore)]
}

fn read(root: &Path, path: &str) -> String {
    fs::read_to_string(root.join(path)).unwrap_or_default()
}

/// Checks that the kernel can enforce memory limits and close connections to a lost host.
fn kernel(root: &Path) -> Finding {
    let check = "kernel";
    let two = read(root, "sys/fs/cgroup/cgroup.controllers");
    let memory =
        two.split_whitespace().any(|one| one == "memory") || root.join("sys/fs/cgroup/memory").is_dir();
    if !memory {
        return Finding::fail(
            check,
            "the cgroup memory controller is disabled, so memory limits would not be enforced",
            "add `cgroup_enable=memory` to the kernel command line (Debian: GRUB_CMDLINE_LINUX in \
             /etc/default/grub, then `update-grub`) and reboot",
        );
    }
    let release = read(root, "proc/sys/kernel/osrelease");
    let config = read(root, &format!("boot/config-{}", release.trim()));
    if !config.is_empty() && !config.lines().any(|line| line == "CONFIG_INET_DIAG_DESTROY=y") {
        return Finding::warn(
            check,
            "without CONFIG_INET_DIAG_DESTROY connections to a dead host stay open until clients time out",
            "use the distribution's kernel; Debian and Ubuntu enable this option",
        );
    }
    Finding::ok(check, format!("{}, memory limits supported", release.trim()))
}

fn huge_pages(root: &Path) -> Finding {
    let check = "huge pages";
    let enabled = read(root, "sys/kernel/mm/transparent_hugepage/enabled");
    if enabled.contains("[always]") {
        return Finding::warn(
            check,
            "transparent huge pages are set to `always`: Redis has latency spikes and can use twice its \
             memory while saving",
            "run `echo madvise > /sys/kernel/mm/transparent_hugepage/enabled`, and add \
             transparent_hugepage=madvise to the kernel command line to make it permanent",
        );
    }
    Finding::ok(
        check,
        if enabled.is_empty() { "not supported by the kernel" } else { "not enabled by default" },
    )
}

fn swap(root: &Path) -> Finding {
    let check = "swap";
    // The first line is a heading.
    let areas = read(root, "proc/swaps").lines().skip(1).count();
    if areas == 0 {
        return Finding::ok(check, "none");
    }
    let swappiness: u32 = read(root, "proc/sys/vm/swappiness").trim().parse().unwrap_or_default();
    if swappiness <= SWAPPINESS_MAX {
        return Finding::ok(check, format!("used only under memory pressure (swappiness {swappiness})"));
    }
    Finding::warn(
        check,
        format!(
            "swappiness is {swappiness}: databases can be swapped out in favor of the page cache, which \
             adds latency"
        ),
        "`echo vm.swappiness=1 > /etc/sysctl.d/60-muster.conf && sysctl --system`",
    )
}

/// Unattended upgrades restart Docker at an unplanned time, on all hosts within the same hour.
fn upgrades(root: &Path, live_restore: bool) -> Finding {
    let check = "upgrades";
    if live_restore {
        return Finding::ok(check, "members keep running if an upgrade restarts Docker");
    }
    let mut text = String::new();
    let files = fs::read_dir(root.join("etc/apt/apt.conf.d")).into_iter().flatten().flatten();
    for file in files {
        text.push_str(&fs::read_to_string(file.path()).unwrap_or_default());
        text.push('\n');
    }
    let said = |line: &&str| !line.trim_start().starts_with("//") && !line.trim_start().starts_with('#');
    // A list can be written on one line.
    let parts: Vec<&str> = text.lines().filter(said).flat_map(|line| line.split(['{', ';'])).collect();
    let on = parts
        .iter()
        .any(|part| part.contains("APT::Periodic::Unattended-Upgrade") && !part.contains("\"0\""));
    let installed = root.join("usr/bin/unattended-upgrade").exists();
    let excluded =
        |package: &str| parts.iter().any(|part| part.trim_start().starts_with(&format!("\"{package}")));
    if !(on && installed) || (excluded("docker") && excluded("containerd")) {
        return Finding::ok(check, "unattended-upgrades does not restart Docker");
    }
    Finding::warn(
        check,
        "unattended-upgrades may restart Docker, and with it all members, at any time",
        r#"add {"live-restore": true} to /etc/docker/daemon.json and run `systemctl reload docker`"#,
    )
}

/// Checks that the default route's MTU fits a full mesh packet. `routes` is the output of `ip -j route show default`.
pub fn uplink(root: &Path, routes: &str, mesh_mtu: u16) -> Finding {
    let check = "uplink";
    let routes: serde_json::Value = serde_json::from_str(routes).unwrap_or_default();
    let Some(device) = routes[0]["dev"].as_str() else {
        return Finding::warn(check, "no default route", "other hosts must be reachable; check `ip route`");
    };
    let mtu: u32 = read(root, &format!("sys/class/net/{device}/mtu")).trim().parse().unwrap_or_default();
    let needed = u32::from(mesh_mtu) + MESH_OVERHEAD;
    if mtu >= needed {
        return Finding::ok(check, format!("MTU of {device} is {mtu}, the mesh needs {needed}"));
    }
    Finding::fail(
        check,
        format!("MTU of {device} is {mtu}, the mesh needs {needed}: large responses would stall"),
        format!(
            "raise it to {needed}, or set the mesh's mtu to {} in the spec before members are placed",
            mtu.saturating_sub(MESH_OVERHEAD)
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    /// A host made of these files.
    fn host(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        dir
    }

    const CONTROLLERS: (&str, &str) = ("sys/fs/cgroup/cgroup.controllers", "cpu io memory pids\n");
    const RELEASE: (&str, &str) = ("proc/sys/kernel/osrelease", "6.1.0-28-amd64\n");

    #[test]
    fn a_healthy_host_passes_all_checks() {
        let good = host(&[
            CONTROLLERS,
            RELEASE,
            ("boot/config-6.1.0-28-amd64", "CONFIG_INET_DIAG=m\nCONFIG_INET_DIAG_DESTROY=y\n"),
            ("sys/kernel/mm/transparent_hugepage/enabled", "always [madvise] never\n"),
            ("proc/swaps", "Filename Type Size Used Priority\n"),
        ]);
        let found = checks(good.path(), false);
        assert!(found.iter().all(|finding| finding.verdict == Verdict::Ok), "{found:?}");
    }

    #[test]
    fn the_kernels_shortcomings_are_named() {
        assert_eq!(kernel(host(&[RELEASE]).path()).verdict, Verdict::Fail, "no memory controller");
        let old = host(&[
            CONTROLLERS,
            RELEASE,
            ("boot/config-6.1.0-28-amd64", "# CONFIG_INET_DIAG_DESTROY is not set\n"),
        ]);
        assert_eq!(kernel(old.path()).verdict, Verdict::Warn);
        assert_eq!(
            kernel(host(&[CONTROLLERS, RELEASE]).path()).verdict,
            Verdict::Ok,
            "not known is not wrong"
        );
    }

    #[test]
    fn memory_settings_that_hurt_databases_are_named() {
        let always = host(&[("sys/kernel/mm/transparent_hugepage/enabled", "[always] madvise never\n")]);
        assert_eq!(huge_pages(always.path()).verdict, Verdict::Warn);
        let swaps = ("proc/swaps", "Filename Type Size Used Priority\n/swapfile file 1 0 -2\n");
        assert_eq!(swap(host(&[swaps, ("proc/sys/vm/swappiness", "60\n")]).path()).verdict, Verdict::Warn);
        assert_eq!(swap(host(&[swaps, ("proc/sys/vm/swappiness", "1\n")]).path()).verdict, Verdict::Ok);
    }

    #[test]
    fn unattended_upgrades_need_live_restore_or_must_exclude_docker() {
        let upgrades = |root: &Path| upgrades(root, false);
        let program = ("usr/bin/unattended-upgrade", "");
        let auto = ("etc/apt/apt.conf.d/20auto-upgrades", "APT::Periodic::Unattended-Upgrade \"1\";\n");
        let comment = (
            "etc/apt/apt.conf.d/50unattended-upgrades",
            "Unattended-Upgrade::Package-Blacklist {\n//  \"docker\";\n//  \"containerd\";\n};\n",
        );
        let listed = (
            "etc/apt/apt.conf.d/52muster",
            "Unattended-Upgrade::Package-Blacklist {\n  \"docker\";\n  \"containerd\";\n};\n",
        );
        let found = upgrades(host(&[program, auto, comment]).path());
        assert_eq!(found.verdict, Verdict::Warn);
        assert_eq!(upgrades(host(&[program, auto, listed]).path()).verdict, Verdict::Ok);
        assert_eq!(super::upgrades(host(&[program, auto]).path(), true).verdict, Verdict::Ok, "live-restore");
        assert_eq!(upgrades(host(&[auto]).path()).verdict, Verdict::Ok, "not installed");
        let off = ("etc/apt/apt.conf.d/20auto-upgrades", "APT::Periodic::Unattended-Upgrade \"0\";\n");
        assert_eq!(upgrades(host(&[program, off]).path()).verdict, Verdict::Ok);
        let commented =
            ("etc/apt/apt.conf.d/20auto-upgrades", "//APT::Periodic::Unattended-Upgrade \"1\";\n");
        assert_eq!(upgrades(host(&[program, commented]).path()).verdict, Verdict::Ok);
    }

    #[test]
    fn an_uplink_must_carry_a_full_packet_of_the_mesh() {
        let routes = r#"[{"dst":"default","gateway":"192.0.2.1","dev":"eth0"}]"#;
        let verdict =
            |mtu: &str| uplink(host(&[("sys/class/net/eth0/mtu", mtu)]).path(), routes, 1_370).verdict;
        assert_eq!(verdict("1500\n"), Verdict::Ok);
        assert_eq!(verdict("1450\n"), Verdict::Ok);
        assert_eq!(verdict("1400\n"), Verdict::Fail);
        assert_eq!(uplink(host(&[]).path(), "[]", 1_370).verdict, Verdict::Warn, "no default route");
    }
}
