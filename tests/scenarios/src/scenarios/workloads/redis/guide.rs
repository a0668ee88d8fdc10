//! Runs the commands of the guide to moving in, from a server on this machine into a replicated service and a cluster.

use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};

use super::session::{Running, Session, Tunnel, free_port};
use crate::clock::wait;
use crate::platform::Platform;

const GUIDE: &str = include_str!("../../../../../../docs/guides/move-redis.md");

const FILL: [(&str, &str); 11] = [
    ("EVAL \"for i = 1, 20000 do redis.call('SET', 'key:' .. i, i) end return 1\" 0", "1"),
    ("SET binary \"a\\x00\\r\\nb\" EX 5000", "OK"),
    ("RPUSH list a b c", "3"),
    ("SADD set a b", "2"),
    ("HSET hash field value", "1"),
    ("ZADD scores 1.5 a", "1"),
    ("XADD stream 1-1 job one", "1-1"),
    ("XGROUP CREATE stream workers 0", "OK"),
    ("XREADGROUP GROUP workers first STREAMS stream >", "stream"),
    (
        "FUNCTION LOAD \"#!lua name=moved\\nredis.register_function('answer', function() return 42 end)\"",
        "moved",
    ),
    ("EVAL \"redis.call('SELECT', 3) return redis.call('SET', 'other', 'three')\" 0", "OK"),
];
const MOVED: [(&str, &str); 12] = [
    ("EVAL \"return #redis.call('KEYS', 'key:*')\" 0", "20000"),
    ("GET binary", "a\0\r\nb"),
    ("TTL binary", "4"),
    ("LRANGE list 0 -1", "a b c"),
    ("SCARD set", "2"),
    ("HGETALL hash", "field value"),
    ("ZSCORE scores a", "1.5"),
    ("XPENDING stream workers", "1 1-1 1-1 first 1"),
    ("FCALL answer 0", "42"),
    ("GET other", "nil"),
    ("SELECT 3", "OK"),
    ("GET other", "three"),
];

pub fn run(platform: &Platform, cache: &Tunnel) -> Result<()> {
    let (port, folder) = (free_port()?, &platform.testbed.config().dir);
    // The package redis-tools has the server only under this name.
    let mut server = Command::new("redis-check-rdb");
    server.arg0("redis-server").args([
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--repl-diskless-sync-delay",
        "0",
    ]);
    server.args(["--dbfilename", "unused.rdb", "--port", &port.to_string()]);
    let _server = Running(server.current_dir(folder).stdout(Stdio::null()).spawn()?);
    wait("the old server", Duration::from_secs(20), || Session::connect(port))?.expect(&FILL)?;

    let cli = platform.cli.command(&[]);
    let words = std::iter::once(cli.get_program()).chain(cli.get_args());
    let muster: Vec<String> = words.map(|word| format!("'{}'", word.display())).collect();
    let shell = |script: &str| {
        let script = format!("muster() {{ {} \"$@\"; }}\n{script}", muster.join(" "));
        let mut bash = Command::new("bash");
        bash.env("OLD_HOST", "127.0.0.1").env("OLD_PORT", port.to_string()).env_remove("REDISCLI_AUTH");
        bash.args(["-euo", "pipefail", "-c", &script]).current_dir(folder).stdin(Stdio::null()).output()
    };
    let blocks: String = GUIDE.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let output = shell(&blocks)?;
    ensure!(output.status.success(), "{output:?}");
    cache.session()?.expect(&MOVED)?;

    let output = shell("muster import rdb dump.rdb | muster exec -i shards/11 -- sh /muster/load.sh")?;
    let refused = !output.status.success() && String::from_utf8_lossy(&output.stdout).contains(" 1 failed");
    ensure!(refused, "a cluster must refuse the key of database 3: {output:?}");
    Ok(())
}
