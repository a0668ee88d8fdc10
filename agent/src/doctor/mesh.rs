//! Checks of what the mesh needs: a WireGuard device, `wg`, a free UDP port.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};

use super::finding::Finding;
use crate::network::bridges::interface_exists;
use crate::network::command::{CommandError, run};
use crate::network::names::DEVICE;
use crate::network::{device, key};
use crate::state::mesh_key;

/// The temporary device that tests for kernel WireGuard support.
const PROBE: &str = "mu-doctor";

/// All checks of the mesh.
pub async fn checks(port: u16, gotatun: Option<PathBuf>) -> Vec<Finding> {
    vec![wireguard(gotatun).await, tool().await, udp_port(port).await]
}

async fn wireguard(gotatun: Option<PathBuf>) -> Finding {
    if interface_exists(DEVICE) {
        return Finding::ok("wireguard", format!("device {DEVICE} exists"));
    }
    if run("ip", &["link", "add", PROBE, "type", "wireguard"], "").await.is_ok() {
        let finding = probe_key().await;
        // A failure only leaves an unused device behind.
        let _ = run("ip", &["link", "del", PROBE], "").await;
        return finding;
    }
    let tun = Path::new("/dev/net/tun").exists();
    match (gotatun.or_else(device::find), tun) {
        (Some(program), true) => Finding::ok("wireguard", format!("userspace: {}", program.display())),
        (Some(_), false) => Finding::fail(
            "wireguard",
            "not in the kernel, and /dev/net/tun is missing",
            "run `modprobe tun`; on a container-based VPS, ask the provider to enable TUN",
        ),
        (None, _) => Finding::fail(
            "wireguard",
            "not in the kernel, and gotatun is not installed",
            "run `modprobe wireguard`, or install gotatun in PATH or /usr/local/lib/muster (a \
             single-host platform needs neither)",
        ),
    }
}

/// Sets a throwaway key the way the agent sets the real one, which a security module can deny.
async fn probe_key() -> Finding {
    let check = "wireguard";
    let private = match mesh_key::generate() {
        Ok(private) => private,
        Err(error) => {
            return Finding::fail(
                check,
                format!("cannot generate a key: {error}"),
                "check the kernel's getrandom(2)",
            );
        }
    };
    match key::set(PROBE, &private).await {
        // The check `wg` reports a missing command.
        Ok(()) | Err(CommandError::Start { .. }) => Finding::ok(check, "in the kernel"),
        Err(error) => Finding::fail(
            check,
            format!("in the kernel, but a key cannot be set: {error}"),
            "look for AppArmor or SELinux denials of `wg` in `journalctl -k`; local AppArmor rules go in /etc/apparmor.d/local/wg",
        ),
    }
}

async fn tool() -> Finding {
    match run("wg", &["--version"], "").await {
        Ok(version) => Finding::ok("wg", version.split(" - ").next().unwrap_or_default().to_owned()),
        Err(error) => Finding::fail("wg", error.to_string(), "install the package wireguard-tools"),
    }
}

async fn udp_port(port: u16) -> Finding {
    let check = "mesh port";
    if UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok() {
        return Finding::ok(check, format!("{port}/udp is free; it must be open in the provider's firewall"));
    }
    let ours = interface_exists(DEVICE)
        && run("wg", &["show", DEVICE, "listen-port"], "")
            .await
            .is_ok_and(|text| text.trim() == port.to_string());
    if ours {
        return Finding::ok(check, format!("{port}/udp is used by {DEVICE}"));
    }
    let remedy = format!("find it with `ss -lunp sport = :{port}`, or set another mesh port in the spec");
    Finding::fail(check, format!("{port}/udp is used by another process"), remedy)
}
