//! Both ends of a tunnel, between real sockets on loopback.

#![expect(clippy::disallowed_methods, reason = "tests await these tasks themselves")]

use std::io::ErrorKind;
use std::net::SocketAddr;

use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::*;

const PATIENCE: Duration = Duration::from_secs(30);

fn place() -> OwnedSemaphorePermit {
    Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap()
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

struct Tunnel {
    local: TcpListener,
    server: TcpListener,
    accepted: mpsc::Sender<Socket>,
    agent: JoinHandle<Broken>,
    operator: JoinHandle<Result<(), Broken>>,
}

impl Tunnel {
    async fn new(refuses: bool) -> Self {
        let ((local, _), (server, target)) = (listen().await, listen().await);
        let ((up, from_operator), (down, from_agent)) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
        let (accepted, sockets) = mpsc::channel(1);
        let connect = move || async move {
            if refuses {
                Err("no".to_owned())
            } else {
                Ok((TcpStream::connect(target).await.unwrap(), place()))
            }
        };
        let agent = tokio::spawn(serve(ReceiverStream::new(from_operator), down, connect));
        let refused = |why: &str| assert_eq!(why, "no");
        let operator = tokio::spawn(forward(sockets, ReceiverStream::new(from_agent), up, refused));
        Self { local, server, accepted, agent, operator }
    }

    async fn client(&self) -> TcpStream {
        let client = TcpStream::connect(self.local.local_addr().unwrap()).await.unwrap();
        self.accepted.send((self.local.accept().await.unwrap().0, place())).await.unwrap();
        client
    }

    /// The client's and the server's socket of a new connection.
    async fn connect(&self) -> (TcpStream, TcpStream) {
        (self.client().await, self.server.accept().await.unwrap().0)
    }
}

async fn read_all(socket: &mut TcpStream) -> Result<Vec<u8>, ErrorKind> {
    let mut data = Vec::new();
    timeout(PATIENCE, socket.read_to_end(&mut data)).await.unwrap().map_err(|error| error.kind())?;
    Ok(data)
}

#[tokio::test]
async fn many_connections_keep_their_bytes_apart_and_survive_a_half_close() {
    let tunnel = Tunnel::new(false).await;
    let mut all = JoinSet::new();
    for index in 0..100usize {
        let (mut client, mut server) = tunnel.connect().await;
        all.spawn(async move {
            let request = read_all(&mut server).await.unwrap();
            server.write_all(&request).await.unwrap();
        });
        all.spawn(async move {
            let request: Vec<u8> = (0..index * 7_001).map(|at| (at % 251 + index) as u8).collect();
            client.write_all(&request).await.unwrap();
            client.shutdown().await.unwrap();
            assert!(read_all(&mut client).await.unwrap() == request);
        });
    }
    all.join_all().await;
    drop(tunnel.accepted);
    assert_eq!(timeout(PATIENCE, tunnel.operator).await.unwrap().unwrap(), Ok(()));
}

#[tokio::test]
async fn a_stalled_connection_stops_its_sender_and_no_other_connection() {
    let tunnel = Tunnel::new(false).await;
    let (mut stalled, mut unread) = tunnel.connect().await;
    let mut sent = 0;
    while let Ok(length) = timeout(Duration::from_millis(300), stalled.write(&[7; 65_536])).await {
        sent += length.unwrap();
        assert!(sent < 128 << 20, "only the socket buffers and one window may fill");
    }
    let (mut client, mut server) = tunnel.connect().await;
    client.write_all(b"ping").await.unwrap();
    drop(client);
    assert_eq!(read_all(&mut server).await.unwrap(), b"ping");
    drop(stalled);
    assert_eq!(read_all(&mut unread).await.unwrap().len(), sent);
}

#[tokio::test]
async fn a_reset_and_a_lost_stream_do_not_look_like_the_end_of_the_data() {
    let tunnel = Tunnel::new(false).await;
    let (mut client, mut server) = tunnel.connect().await;
    server.write_all(b"!").await.unwrap();
    client.read_u8().await.unwrap();
    set_socket_linger(&server, Some(Duration::ZERO)).unwrap();
    drop(server);
    assert_eq!(read_all(&mut client).await, Err(ErrorKind::ConnectionReset));
    let (mut client, _server) = tunnel.connect().await;
    tunnel.agent.abort();
    assert_eq!(read_all(&mut client).await, Err(ErrorKind::ConnectionReset));
    assert_eq!(tunnel.operator.await.unwrap(), Err(Broken::Closed));
}

#[tokio::test]
async fn a_refusal_resets_the_client_and_retires_the_tunnel() {
    let tunnel = Tunnel::new(true).await;
    assert_eq!(read_all(&mut tunnel.client().await).await, Err(ErrorKind::ConnectionReset));
    assert!(tunnel.accepted.is_closed());
    assert_eq!(tunnel.operator.await.unwrap(), Ok(()));
}

#[tokio::test]
async fn invalid_frames_end_the_tunnel() {
    let open = Frame::Open.encode(1);
    let data = Frame::Data(vec![0; PAYLOAD_MAX].into()).encode(1);
    for frames in [
        vec![open.clone()],
        vec![data.clone(); WINDOW / PAYLOAD_MAX + 1],
        vec![Frame::End.encode(1), data],
        vec![Frame::Credit(1).encode(1)],
        vec![Frame::Data(vec![0; PAYLOAD_MAX + 1].into()).encode(1)],
        vec![Bytes::from_static(&[9, 0, 0, 0, 1])],
        vec![Bytes::new()],
    ] {
        let (to, _from) = mpsc::channel(QUEUE);
        let from = futures::stream::iter([open.clone()].into_iter().chain(frames));
        assert_eq!(serve(from, to, std::future::pending).await, Broken::Protocol);
    }
}
