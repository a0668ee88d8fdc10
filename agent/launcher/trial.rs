//! Checks, from inside a container, what members rely on.

use std::io::{Error, Result};
use std::net::UdpSocket;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use crate::protocol::{IDLE, TRIAL_CHECKS, TRIAL_MEMORY, TRIAL_NAME};

pub fn run() {
    for (check, result) in TRIAL_CHECKS.iter().zip([signal(), memory(), dns()]) {
        println!("{check} {}", result.map_or_else(|error| error.to_string(), |()| "ok".to_owned()));
    }
}

fn signal() -> Result<()> {
    let mut child =
        Command::new(env::current_exe()?).arg(IDLE).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    child.kill().and_then(|()| child.wait()).map(drop)
}

/// Exceeding the limit would put an OOM kill into the host's log and metrics at each boot, so the kernel's value is read.
fn memory() -> Result<()> {
    let limit = fs::read_to_string("/sys/fs/cgroup/memory.max")
        .or_else(|_| fs::read_to_string("/sys/fs/cgroup/memory/memory.limit_in_bytes"))?;
    if limit.trim() == TRIAL_MEMORY.to_string() {
        Ok(())
    } else {
        Err(Error::other(format!("the limit is {}", limit.trim())))
    }
}

/// Asks Docker's resolver for the A record of this container.
fn dns() -> Result<()> {
    let header = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, TRIAL_NAME.len() as u8];
    let (socket, mut reply) = (UdpSocket::bind((std::net::Ipv4Addr::LOCALHOST, 0))?, [0; 512]);
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    socket.connect((std::net::Ipv4Addr::new(127, 0, 0, 11), 53))?;
    socket.send(&[&header, TRIAL_NAME.as_bytes(), &[0, 0, 1, 0, 1]].concat())?;
    socket.recv(&mut reply)?;
    let answers = reply[7];
    if answers > 0 { Ok(()) } else { Err(Error::other("its own name is not found")) }
}
