//! An HTTP/1.1 connection, with or without TLS.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);

/// Splits `HOST:PORT[,HOST:PORT...]`.
pub fn addresses(list: &str) -> anyhow::Result<Vec<&str>> {
    let is_valid = |address: &str| {
        address.rsplit_once(':').is_some_and(|(name, port)| !name.is_empty() && port.parse::<u16>().is_ok())
    };
    ensure!(list.split(',').all(is_valid), "invalid connection string: expected HOST:PORT");
    Ok(list.split(',').collect())
}

/// An open connection.
pub struct Wire {
    sender: SendRequest<Full<Bytes>>,
    task: JoinHandle<()>,
}

impl Wire {
    /// Connects within a second. `tls` includes the server name to send.
    pub async fn open(address: &str, tls: Option<(&TlsConnector, &str)>) -> Result<Self, String> {
        let connect = async {
            let stream = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
            stream.set_nodelay(true).map_err(|error| error.to_string())?;
            let Some((tls, name)) = tls else { return Self::over(stream).await };
            let name = ServerName::try_from(name.to_owned()).map_err(|error| error.to_string())?;
            Self::over(tls.connect(name, stream).await.map_err(|error| error.to_string())?).await
        };
        let connected = timeout(CONNECT_TIMEOUT, connect).await;
        connected.map_err(|_| format!("connection timed out after {CONNECT_TIMEOUT:?}"))?
    }

    async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Self, String> {
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        #[expect(clippy::disallowed_methods, reason = "lives as long as the connection that it moves")]
        let task = tokio::spawn(async move { drop(connection.await) });
        Ok(Self { sender, task })
    }

    /// Sends a request and waits for the head of its response.
    pub async fn send(&mut self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, String> {
        self.sender.ready().await.map_err(|error| error.to_string())?;
        self.sender.send_request(request).await.map_err(|error| error.to_string())
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.task.abort();
    }
}
