//! A webhook and an SMTP server on the machine's address in the testbed's network. Both record what they receive.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(10);
const MESSAGE_MAX: u64 = 1 << 20;

/// A server that handles one connection at a time, until it is dropped.
pub struct Receiver {
    /// Where it listens.
    pub address: SocketAddr,
    messages: Arc<Mutex<Vec<String>>>,
    stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Receiver {
    /// Records the bodies of HTTP requests.
    pub fn webhook(address: Ipv4Addr) -> Result<Self> {
        Self::start(address, http)
    }

    /// Records messages, with their headers.
    pub fn mail(address: Ipv4Addr) -> Result<Self> {
        Self::start(address, smtp)
    }

    /// Records the source address of each connection.
    pub fn connections(address: Ipv4Addr) -> Result<Self> {
        Self::start(address, |stream| Ok(stream.peer_addr()?.ip().to_string()))
    }

    fn start(address: Ipv4Addr, serve: fn(&TcpStream) -> Result<String>) -> Result<Self> {
        let listener = TcpListener::bind((address, 0))?;
        let mut receiver = Self {
            address: listener.local_addr()?,
            messages: Arc::default(),
            stopping: Arc::default(),
            thread: None,
        };
        let (messages, stopping) = (Arc::clone(&receiver.messages), Arc::clone(&receiver.stopping));
        receiver.thread = Some(thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| !stopping.load(Ordering::SeqCst)) {
                stream.set_read_timeout(Some(TIMEOUT)).ok();
                if let Ok(message) = serve(&stream) {
                    messages.lock().unwrap_or_else(PoisonError::into_inner).push(message);
                }
            }
        }));
        Ok(receiver)
    }

    /// What has arrived so far.
    pub fn messages(&self) -> Vec<String> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The alerts in a webhook's notifications that have this status, `firing` or `resolved`. An alert appears once
    /// for each notification that lists it.
    pub fn alerts(&self, status: &str) -> Vec<Value> {
        let alerts =
            self.notifications().flat_map(|body| body["alerts"].as_array().cloned().unwrap_or_default());
        alerts.filter(|alert| alert["status"] == status).collect()
    }

    /// The latest notification about the alerts with this name.
    pub fn last_of_group(&self, name: &str) -> Option<Value> {
        self.notifications().rfind(|body| body["groupLabels"]["alertname"] == name)
    }

    fn notifications(&self) -> impl DoubleEndedIterator<Item = Value> {
        self.messages().into_iter().filter_map(|body| serde_json::from_str(&body).ok())
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::SeqCst);
        // A connection wakes the thread. The address is gone if the testbed has been removed.
        if let (Ok(_), Some(thread)) =
            (TcpStream::connect_timeout(&self.address, TIMEOUT), self.thread.take())
        {
            thread.join().ok();
        }
    }
}

fn line(reader: &mut impl BufRead) -> Result<String> {
    let mut line = String::new();
    ensure!(reader.read_line(&mut line)? > 0, "the connection was closed");
    Ok(line.trim_end().to_owned())
}

fn http(mut stream: &TcpStream) -> Result<String> {
    let (mut reader, mut length) = (BufReader::new(stream.take(MESSAGE_MAX)), 0);
    loop {
        match line(&mut reader)?.to_ascii_lowercase().as_str() {
            "" => break,
            header => length = header.strip_prefix("content-length: ").map_or(Ok(length), str::parse)?,
        }
    }
    let mut body = String::new();
    reader.take(length).read_to_string(&mut body)?;
    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")?;
    Ok(body)
}

fn smtp(mut stream: &TcpStream) -> Result<String> {
    let (mut reader, mut message) = (BufReader::new(stream.take(MESSAGE_MAX)), String::new());
    stream.write_all(b"220 test\r\n")?;
    loop {
        match line(&mut reader)?.as_str() {
            "QUIT" => break,
            "DATA" => {
                stream.write_all(b"354 continue\r\n")?;
                while !message.ends_with("\n.\n") {
                    message += &(line(&mut reader)? + "\n");
                }
            }
            _ => {}
        }
        stream.write_all(b"250 ok\r\n")?;
    }
    stream.write_all(b"221 bye\r\n")?;
    Ok(message)
}
