//! A TCP stream that can stall in both directions without closing, like a host whose network is gone.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tonic::transport::server::Connected;

pub struct Stream {
    inner: TcpStream,
    stalled: watch::Receiver<bool>,
    /// Resolves when the stall ends.
    waiting: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Stream {
    pub fn new(inner: TcpStream, stalled: watch::Receiver<bool>) -> Self {
        // Without it a small append may wait 40 ms for a delayed acknowledgement.
        inner.set_nodelay(true).unwrap();
        Self { inner, stalled, waiting: None }
    }

    fn poll_resumed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if let Some(waiting) = &mut self.waiting {
                std::task::ready!(waiting.as_mut().poll(cx));
                self.waiting = None;
            }
            if !*self.stalled.borrow() {
                return Poll::Ready(());
            }
            let mut stalled = self.stalled.clone();
            self.waiting = Some(Box::pin(async move {
                // An error means that the node was dropped, which also ends this wait.
                drop(stalled.wait_for(|stalled| !stalled).await);
            }));
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_resumed(cx));
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        std::task::ready!(self.poll_resumed(cx));
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

impl Connected for Stream {
    type ConnectInfo = ();
    fn connect_info(&self) {}
}
