//! A TCP health check that the server program never sees: the handshake is reset instead of completed.

use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt;
use tokio::net::TcpSocket;

/// Together with the period of the checks this is less than the second after which a client repeats its SYN.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The result of one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// The port is open.
    Open,
    /// The target is there, and the port is closed.
    Refused,
    /// The target does not respond.
    Silent,
}

/// Checks a target; `None` if this host could not, which says nothing about the target.
pub async fn probe(target: SocketAddrV4) -> Option<Answer> {
    let connect = socket().ok()?.connect(target.into());
    match tokio::time::timeout(TIMEOUT, connect).await {
        Ok(Ok(_)) => Some(Answer::Open),
        Ok(Err(error)) => match Errno::from_io_error(&error)? {
            Errno::CONNREFUSED | Errno::CONNRESET => Some(Answer::Refused),
            Errno::HOSTUNREACH | Errno::NETUNREACH | Errno::NOKEY | Errno::DESTADDRREQ => {
                Some(Answer::Silent)
            }
            _ => None,
        },
        Err(_) => Some(Answer::Silent),
    }
}

/// The kernel delays the handshake's last ACK, and closing the socket sends a reset in its place.
fn socket() -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    sockopt::set_tcp_quickack(&socket, false)?;
    sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    #[tokio::test]
    async fn an_open_port_is_found_without_a_connection_for_the_server() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        server.set_nonblocking(true).unwrap();
        let target = SocketAddrV4::new(Ipv4Addr::LOCALHOST, server.local_addr().unwrap().port());
        // A check that is held up for longer than the ACK is delayed does complete its handshake.
        let mut accepted = 0;
        for _ in 0..10 {
            assert_eq!(probe(target).await, Some(Answer::Open));
            accepted += usize::from(server.accept().is_ok());
        }
        assert!(accepted <= 2, "the server saw {accepted} of 10 checks");
    }
}
