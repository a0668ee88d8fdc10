//! Serves one member's DNS queries over UDP and TCP. Rate limits ensure that a flooding member delays only itself.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

use super::sockets::Sockets;

/// Maximum query size in bytes.
const QUESTION_LEN_MAX: usize = 1232;
/// The largest UDP response that every client accepts, in bytes.
const DATAGRAM_LEN_MAX: usize = 512;
/// Maximum concurrent TCP connections. Others wait in the listen queue.
const CONNECTIONS_MAX: usize = 4;
/// Maximum lifetime of a TCP connection.
const CONNECTION_LIFE: Duration = Duration::from_secs(2);
/// The server pauses after this many datagrams, and after each TCP query or connection.
const DATAGRAMS_AT_ONCE: usize = 20;
/// The length of that pause.
const PAUSE: Duration = Duration::from_millis(5);

/// Maps a query and a size limit to the response.
type Answer<'a> = &'a (dyn Fn(&[u8], usize) -> Option<Vec<u8>> + Sync);

/// Runs until it is dropped.
pub async fn serve(sockets: Sockets, answer: Answer<'_>) {
    let connections = join_all((0..CONNECTIONS_MAX).map(|_| connections(&sockets.tcp, answer)));
    tokio::join!(datagrams(&sockets.udp, answer), connections);
}

async fn datagrams(socket: &UdpSocket, answer: Answer<'_>) {
    let mut question = vec![0; QUESTION_LEN_MAX];
    loop {
        for _ in 0..DATAGRAMS_AT_ONCE {
            if let Ok((length, from)) = socket.recv_from(&mut question).await
                && let Some(reply) = answer(&question[..length], DATAGRAM_LEN_MAX)
            {
                // The client retries if the response is lost.
                socket.send_to(&reply, from).await.ok();
            }
        }
        sleep(PAUSE).await;
    }
}

async fn connections(listener: &TcpListener, answer: Answer<'_>) {
    loop {
        if let Ok((stream, _)) = listener.accept().await {
            // An error or timeout affects only this client.
            timeout(CONNECTION_LIFE, serve_connection(stream, answer)).await.ok();
        }
        sleep(PAUSE).await;
    }
}

/// Serves the length-prefixed queries of one TCP connection.
async fn serve_connection(mut stream: TcpStream, answer: Answer<'_>) -> io::Result<()> {
    loop {
        let length = usize::from(stream.read_u16().await?);
        if length > QUESTION_LEN_MAX {
            return Ok(());
        }
        let mut question = vec![0; length];
        stream.read_exact(&mut question).await?;
        let Some(reply) = answer(&question, u16::MAX.into()) else { return Ok(()) };
        let length = u16::try_from(reply.len()).map_err(io::Error::other)?;
        stream.write_all(&[length.to_be_bytes().as_slice(), &reply].concat()).await?;
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn idle_connections_do_not_block_udp_and_time_out() {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (by_udp, by_tcp) = (udp.local_addr().unwrap(), tcp.local_addr().unwrap());
        let ask = async {
            let _silent = join_all((0..CONNECTIONS_MAX).map(|_| TcpStream::connect(by_tcp))).await;
            let (client, mut heard) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), Vec::new());
            client.send_to(b"a", by_udp).await.unwrap();
            assert_eq!(client.recv(&mut [0; 8]).await.unwrap(), 2);
            let mut stream = TcpStream::connect(by_tcp).await.unwrap();
            // Two valid queries, then one that is too long.
            stream.write_all(b"\0\x01a\0\x01b\xff\xff").await.unwrap();
            stream.read_to_end(&mut heard).await.unwrap();
            heard
        };
        let twice = |question: &[u8], _| Some(question.repeat(2));
        tokio::select! {
            heard = timeout(CONNECTION_LIFE * 5, ask) => assert_eq!(heard.unwrap(), b"\0\x02aa\0\x02bb"),
            () = serve(Sockets { udp, tcp }, &twice) => unreachable!("it serves for ever"),
        }
    }
}
