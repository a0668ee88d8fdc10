//! Takes one member's questions over UDP and TCP, within limits: whoever floods it delays only itself.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

use super::sockets::Sockets;

/// Longest question that is read, bytes.
const QUESTION_LEN_MAX: usize = 1232;
/// Longest answer that every client takes in a datagram, bytes.
const DATAGRAM_LEN_MAX: usize = 512;
/// Connections at the same time; more wait in the kernel.
const CONNECTIONS_MAX: usize = 4;
/// Longest life of a connection.
const CONNECTION_LIFE: Duration = Duration::from_secs(2);
/// After so many datagrams, and after each question or connection over TCP, the agent's other work has its turn.
const DATAGRAMS_AT_ONCE: usize = 20;
/// For so long.
const REST: Duration = Duration::from_millis(5);

/// From a question, and the longest that its answer may be, to the answer.
type Answer<'a> = &'a (dyn Fn(&[u8], usize) -> Option<Vec<u8>> + Sync);

/// Goes on until it is dropped.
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
                // Who misses it asks again.
                socket.send_to(&reply, from).await.ok();
            }
        }
        sleep(REST).await;
    }
}

async fn connections(listener: &TcpListener, answer: Answer<'_>) {
    loop {
        if let Ok((stream, _)) = listener.accept().await {
            // How it ends is the client's business.
            timeout(CONNECTION_LIFE, converse(stream, answer)).await.ok();
        }
        sleep(REST).await;
    }
}

/// Every message has its length before it.
async fn converse(mut stream: TcpStream, answer: Answer<'_>) -> io::Result<()> {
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
        sleep(REST).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn silent_connections_hold_up_no_datagram_and_others_only_for_a_while() {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (by_udp, by_tcp) = (udp.local_addr().unwrap(), tcp.local_addr().unwrap());
        let ask = async {
            let _silent = join_all((0..CONNECTIONS_MAX).map(|_| TcpStream::connect(by_tcp))).await;
            let (client, mut heard) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), Vec::new());
            client.send_to(b"a", by_udp).await.unwrap();
            assert_eq!(client.recv(&mut [0; 8]).await.unwrap(), 2);
            let mut stream = TcpStream::connect(by_tcp).await.unwrap();
            // Two questions, and one that is too long.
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
