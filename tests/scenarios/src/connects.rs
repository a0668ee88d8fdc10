//! A TCP port prober and a listener. Each runs as a subprocess, so that it can enter a container's network namespace.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

/// The hidden subcommand that probes.
pub const SUBCOMMAND: &str = "connects";
const AT_ONCE: usize = 256;
const ANSWER: Duration = Duration::from_millis(700);
const SECOND_TRY: Duration = Duration::from_secs(3);

/// The hidden subcommand that listens.
pub const LISTEN: &str = "listens";

/// Listens on all addresses, prints `up`, and accepts connections until it is killed.
///
/// # Errors
/// The port is taken.
pub fn listen(port: u16) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
    println!("up");
    for stream in listener.incoming() {
        drop(stream);
    }
    Ok(())
}

/// Starts [`listen`] in the network namespace of a `/proc` entry, and waits until it listens.
///
/// # Errors
/// The subprocess does not start listening.
pub fn listener_in_network_of(process: &str, port: u16) -> Result<Child> {
    listener_in(&format!("{process}/ns/net"), port)
}

/// The same for the path of a network namespace.
///
/// # Errors
/// The subprocess does not start listening.
pub fn listener_in(network: &str, port: u16) -> Result<Child> {
    server_in(network, &[LISTEN, &port.to_string()])
}

/// Starts a hidden subcommand in a network namespace, and waits until it prints `up`.
///
/// # Errors
/// The subprocess does not start listening.
pub fn server_in(network: &str, words: &[&str]) -> Result<Child> {
    let mut child = Command::new("nsenter")
        .arg(format!("--net={network}"))
        .arg(std::env::current_exe()?)
        .args(words)
        .stdout(Stdio::piped())
        .spawn()
        .context("starting nsenter")?;
    let mut said = child.stdout.take().context("no standard output")?;
    if let Err(error) = said.read_exact(&mut [0; 2]) {
        child.kill().ok();
        child.wait().ok();
        return Err(error).with_context(|| format!("{words:?} does not listen in {network}"));
    }
    Ok(child)
}

/// Reads one address per line from standard input, and prints those that accept a connection.
///
/// # Errors
/// A line is not an address.
pub fn run() -> Result<()> {
    let mut text = String::new();
    std::io::stdin().read_to_string(&mut text)?;
    let targets: Vec<SocketAddr> =
        text.lines().map(|line| line.parse().with_context(|| format!("`{line}`"))).collect::<Result<_>>()?;
    for one in open(&targets, ANSWER) {
        println!("{one}");
    }
    Ok(())
}

/// The targets that accept a connection within the timeout.
fn open(targets: &[SocketAddr], answer: Duration) -> Vec<SocketAddr> {
    let next = AtomicUsize::new(0);
    let found = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..AT_ONCE.min(targets.len()) {
            scope.spawn(|| {
                while let Some(target) = targets.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if TcpStream::connect_timeout(target, answer).is_ok()
                        && let Ok(mut found) = found.lock()
                    {
                        found.push(*target);
                    }
                }
            });
        }
    });
    found.into_inner().unwrap_or_default()
}

/// Returns the targets that are open from a process's network namespace. Those in `must` get a second try, because the
/// machine may be busy.
///
/// # Errors
/// The process has exited, or `nsenter` is missing.
pub fn from_network_of(
    process: &str,
    targets: &BTreeSet<SocketAddr>,
    must: &BTreeSet<SocketAddr>,
) -> Result<BTreeSet<SocketAddr>> {
    let mut found = ask(process, targets)?;
    let silent: BTreeSet<SocketAddr> = must.difference(&found).copied().collect();
    if !silent.is_empty() {
        thread::sleep(SECOND_TRY);
        found.extend(ask(process, &silent)?);
    }
    Ok(found)
}

fn ask(process: &str, targets: &BTreeSet<SocketAddr>) -> Result<BTreeSet<SocketAddr>> {
    let mut child = Command::new("nsenter")
        .arg(format!("--net={process}/ns/net"))
        .arg(std::env::current_exe()?)
        .arg(SUBCOMMAND)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("starting nsenter")?;
    let text: String = targets.iter().map(|target| format!("{target}\n")).collect();
    child.stdin.take().context("no standard input")?.write_all(text.as_bytes())?;
    let out = child.wait_with_output()?;
    ensure!(out.status.success(), "asking from {process}: {}", out.status);
    let lines = String::from_utf8(out.stdout)?;
    lines.lines().map(|line| Ok(line.parse()?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_open_ports_are_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let gone = TcpListener::bind("127.0.0.1:0").unwrap();
        let [listens, closed] = [&listener, &gone].map(|one| one.local_addr().unwrap());
        drop(gone);
        assert_eq!(open(&[closed, listens, closed], Duration::from_secs(2)), [listens]);
        assert!(open(&[], Duration::from_secs(2)).is_empty());
    }
}
