//! Runs both ends of an rsync transfer on an open connection, each confined to one directory.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::protocol::blocking_stream;
use crate::container::pace;
use crate::storage::copy::scan::Change;

/// rsync's remote shell. It sends the server's short options, and then relays to the connection on descriptor 3.
const RELAY: &str = r#"sh -c 'echo "$3" >&3; exec 4<&0; cat <&4 >&3 & exec cat <&3'"#;
/// The short options that a sender may choose. Those from `e` on describe its capabilities.
const SENDER_OPTIONS: &str = "lHogDtpAXRIcSd";
const OPTIONS_LEN_MAX: usize = 64;
const MESSAGE_LEN_MAX: usize = 300;
/// The exit codes for files that could not be read or have vanished.
const PARTIAL: [i32; 2] = [23, 24];

/// How the files of a transfer are treated.
#[derive(Debug, Clone, Copy)]
pub struct Mode {
    /// Files that the receiver has with the same checksum are not sent.
    pub compares: bool,
    /// They can change during the transfer. The app runs meanwhile, so the rate is limited.
    pub is_live: bool,
}

fn confined(state: &Path, directory: &Path, access: &str) -> io::Result<Command> {
    let root = state.join("rsync-root");
    std::fs::create_dir_all(&root)?;
    let mut command = Command::new("unshare");
    command.args([
        "--mount",
        "--net",
        "--ipc",
        "--pid",
        "--kill-child",
        "sh",
        "-c",
        include_str!("confine.sh"),
        "muster-rsync",
    ]);
    command.arg(root).arg(directory).arg(access).env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command.stderr(Stdio::piped()).kill_on_drop(true);
    Ok(command)
}

/// rsync runs with the agent's CPU weight, which exceeds that of the databases, so only its rate restrains it.
fn rate_limit(changes: &[Change]) -> String {
    format!("--bwlimit={}", pace::rate(changes.iter().map(|change| change.bytes).sum()) >> 10)
}

/// Sends these changes below `source`, and counts their bytes in `done`.
pub async fn send(
    state: &Path,
    stream: TcpStream,
    source: &Path,
    changes: &[Change],
    mode: Mode,
    done: &AtomicU64,
) -> io::Result<()> {
    let mut child = confined(state, source, "ro")?
        .args(["-lHogDtpAX", if mode.compares { "--checksum" } else { "--ignore-times" }])
        .args(changes.iter().any(|change| change.is_sparse).then_some("--sparse"))
        .args(mode.is_live.then(|| rate_limit(changes)))
        .args([
            "--info=progress2",
            "--numeric-ids",
            "--from0",
            "--files-from=-",
            "--blocking-io",
            "--rsh",
            RELAY,
            "/data/",
            "peer:",
        ])
        .stdin(Stdio::piped())
        .stdout(OwnedFd::from(blocking_stream(stream)?))
        .spawn()?;
    let mut input = BufWriter::new(child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?);
    let list = async move {
        for change in changes {
            input.write_all(&[change.path.as_os_str().as_bytes(), b"\0"].concat()).await?;
        }
        input.flush().await
    };
    let (listed, ended) = tokio::join!(list, finish(child, if mode.is_live { &PARTIAL } else { &[] }, done));
    ended.and(listed)
}

/// Receives into `incoming` below `trees`, and takes unchanged content from the other trees.
pub async fn receive(state: &Path, mut stream: TcpStream, trees: &Path, is_empty: bool) -> io::Result<()> {
    let mut options = String::new();
    while !options.ends_with('\n') && options.len() < OPTIONS_LEN_MAX {
        options.push(stream.read_u8().await?.into());
    }
    let parts = options.strip_prefix('-').and_then(|it| it.strip_suffix('\n')?.split_once('e'));
    if !parts.is_some_and(|(own, rest)| own.chars().all(|c| SENDER_OPTIONS.contains(c)) && rest.contains('.'))
    {
        return Err(io::Error::other("the sender requested unexpected rsync options"));
    }
    let socket = OwnedFd::from(blocking_stream(stream)?);
    // For small files, searching the other trees and renaming take a third of rsync's time. A partial file does not get its
    // modification time, so it does not count as received.
    let writing = if is_empty {
        ["--inplace", "--whole-file"]
    } else {
        ["--link-dest=/data/pending", "--link-dest=/data/current"]
    };
    let child = confined(state, trees, "rw")?
        .args(["--server", options.trim_end(), "--numeric-ids", "--modify-window=-1"])
        .args(writing)
        .args([".", "/data/incoming/"])
        .stdin(socket.try_clone()?)
        .stdout(socket)
        .spawn()?;
    finish(child, &PARTIAL, &AtomicU64::new(0)).await
}

/// The bytes in a progress line, such as `1,238,099  45%  146.38kB/s  0:00:08`.
fn progress(line: &[u8]) -> Option<u64> {
    let mut words = str::from_utf8(line).ok()?.split_whitespace();
    let bytes = words.next()?.replace(',', "").parse().ok()?;
    words.next()?.ends_with('%').then_some(bytes)
}

async fn finish(mut child: Child, tolerated: &[i32], done: &AtomicU64) -> io::Result<()> {
    let (mut message, mut line, mut chunk) = (Vec::new(), Vec::new(), vec![0; 8 << 10]);
    let mut output = child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
    while let count @ 1.. = output.read(&mut chunk).await? {
        for part in chunk[..count].split_inclusive(|byte| b"\r\n".contains(byte)) {
            line.extend_from_slice(part);
            line.truncate(MESSAGE_LEN_MAX);
            if !part.ends_with(b"\r") && !part.ends_with(b"\n") {
                continue;
            }
            match progress(&line) {
                Some(bytes) => done.store(bytes, Ordering::Relaxed),
                None if line.len() > 1 && message.len() < MESSAGE_LEN_MAX => message.append(&mut line),
                None => {}
            }
            line.clear();
        }
    }
    let status = child.wait().await?;
    if status.success() || status.code().is_some_and(|code| tolerated.contains(&code)) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "rsync failed ({status}): {}",
        String::from_utf8_lossy(&message).trim().replace('\n', "; ")
    )))
}

/// Fails with a hint if rsync is missing.
pub fn require(whose: &str) -> io::Result<()> {
    let is_installed = Path::new("/usr/bin/rsync").exists();
    if is_installed {
        Ok(())
    } else {
        Err(io::Error::other(format!("install the package rsync on the {whose} host")))
    }
}
