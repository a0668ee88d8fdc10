//! Plain connections to a Redis service through `muster tunnel`. They never reconnect, so a closed session is seen.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::platform::Platform;

/// A child process that is ended with its owner.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// A tunnel, and the login of one user.
pub struct Tunnel {
    _process: Running,
    port: u16,
    user: &'static str,
    password: String,
}

impl Tunnel {
    pub fn open(platform: &Platform, service: &str, user: &'static str) -> Result<Self> {
        let password = platform.cli.run(&["conn", service, "--user", user, "--part", "password"])?;
        let port = free_port()?;
        let mut command = platform.cli.command(&["tunnel", service, "--local-port", &port.to_string()]);
        let mut process = Running(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?);
        BufReader::new(process.0.stdout.as_mut().context("no output")?).read_line(&mut String::new())?;
        Ok(Self { _process: process, port, user, password: password.trim().to_owned() })
    }

    pub fn session(&self) -> Result<Session> {
        let mut session = Session::connect(self.port)?;
        let reply = session.ask(&format!("AUTH {} {}", self.user, self.password))?;
        ensure!(reply == "OK", "login: {reply}");
        Ok(session)
    }
}

pub struct Session(BufReader<TcpStream>);

impl Session {
    pub fn connect(port: u16) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(Duration::from_secs(40)))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends an inline command.
    pub fn send(&mut self, command: &str) -> Result<()> {
        Ok(self.0.get_mut().write_all(format!("{command}\r\n").as_bytes())?)
    }

    /// The next reply as text. The elements of an array are separated by spaces, and an error starts with `-`.
    pub fn reply(&mut self) -> Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let (kind, rest) = line.trim_end().split_at_checked(1).context("the connection was closed")?;
        Ok(match (kind, rest.parse::<usize>()) {
            ("-", _) => format!("-{rest}"),
            ("+" | ":", _) => rest.to_owned(),
            ("$", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes)?;
                String::from_utf8_lossy(&bytes[..length]).into_owned()
            }
            ("*", Ok(count)) => (0..count).map(|_| self.reply()).collect::<Result<Vec<_>>>()?.join(" "),
            ("$" | "*", Err(_)) => "nil".to_owned(),
            _ => bail!("unexpected reply {line}"),
        })
    }

    pub fn ask(&mut self, command: &str) -> Result<String> {
        self.send(command)?;
        self.reply()
    }

    /// Each command's reply must start with the text beside it.
    pub fn expect(&mut self, exchanges: &[(&str, &str)]) -> Result<()> {
        exchanges.iter().try_for_each(|(command, start)| {
            let reply = self.ask(command).with_context(|| (*command).to_owned())?;
            ensure!(reply.starts_with(start), "{command}: {reply}");
            Ok(())
        })
    }
}
