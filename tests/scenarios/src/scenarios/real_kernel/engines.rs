//! The other engines, with the data directory on LUKS as in docs/guides/encryption-at-rest.md.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{PATIENCE, TIMINGS, boot, drills, machine, move_primary, script};
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::{end, writers};
use crate::scenarios::partial_failures::site::settle;
use crate::scenarios::site::remove;
use crate::{cases, specs};

/// With a key file, which needs no slow key derivation.
const ENCRYPT: &str = r#"! mountpoint -q /var/lib/muster || exit 0
head -c 32 /dev/urandom >/root/key
cryptsetup luksFormat --type luks2 --batch-mode --pbkdf pbkdf2 --pbkdf-force-iterations 1000 /dev/ubdb /root/key
cryptsetup open --key-file /root/key /dev/ubdb muster
mkfs.ext4 -q /dev/mapper/muster
echo "muster UUID=$(cryptsetup luksUUID /dev/ubdb) /root/key luks" >>/etc/crypttab
echo "/dev/mapper/muster /var/lib/muster ext4 defaults 0 2" >>/etc/fstab
mkdir -p /var/lib/muster
mount /var/lib/muster
for unit in agent coordinator mesh shutdown; do
  mkdir -p /etc/systemd/system/muster-$unit.service.d
  printf '[Unit]\nRequiresMountsFor=/var/lib/muster\n' >/etc/systemd/system/muster-$unit.service.d/luks.conf
done
systemctl daemon-reload
sync"#;
const VAULT: &str = "vault: { kind: redis, mode: single, place: { encrypted: true } }";

pub fn prepare(platform: &Platform) -> Result<()> {
    boot(platform)?;
    step("LUKS", || script(&machine(platform)?, ENCRYPT))?;
    super::prepare(platform)
}

pub(super) fn run(platform: &Platform) -> Result<Value> {
    let all: [(&str, &dyn Fn() -> Result<Value>); 4] = [
        ("encrypted", &|| encrypted(platform)),
        ("mariadb", &|| lose_power(platform, "mariadb")),
        ("redis", &|| lose_power(platform, "redis")),
        ("s3", &|| lose_power(platform, "s3")),
    ];
    cases::run(&all)
}

fn create(platform: &Platform, service: &str) -> Result<String> {
    platform.apply(&(specs::platform(&platform.settings, &[format!("  {service}\n")]) + TIMINGS))
}

fn encrypted(platform: &Platform) -> Result<Value> {
    create(platform, VAULT)?;
    let host = platform.service("vault")?.members.remove(0).host;
    ensure!(host.as_str() == machine(platform)?.name(), "it runs on {host}");
    let sample = drills::kill_coordinator(platform, "vault");
    remove(platform, &["vault"]).and(sample)
}

fn lose_power(platform: &Platform, kind: &str) -> Result<Value> {
    create(platform, &format!("{kind}: {{ kind: {kind} }}"))?;
    move_primary(platform, kind)?;
    let (host, writers) = (machine(platform)?, writers(platform, &platform.hosts()?[0])?);
    host.kill()?;
    let lost_at = now_ms();
    let resumed = wait("writes without the host", PATIENCE, || {
        let count = writers[0].1.acknowledged()?.iter().filter(|at| **at > lost_at).count();
        ensure!(count >= 100, "{count} are acknowledged");
        Ok(())
    });
    let writers = writers.into_iter().map(|(name, mut writer)| writer.end().map(|()| (name, writer)));
    let writers = writers.collect::<Result<_>>()?;
    host.start().and(resumed)?;
    // The comparison reads from the member that has recovered.
    move_primary(platform, kind)?;
    let mut sample = end(writers, &["redis".to_owned()])?;
    if kind == "mariadb" {
        sample["freeze"] = drills::run(platform, kind, "freeze", 10)?;
    }
    settle(platform)?;
    remove(platform, &[kind]).map(|()| sample)
}
