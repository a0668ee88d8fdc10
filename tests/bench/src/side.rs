//! The interface of both compared systems: a replicated store of three members that accepts small writes.

use std::future::Future;

use anyhow::Result;

/// Members of each side.
pub const MEMBERS: usize = 3;

/// Muster or etcd.
pub trait Side {
    type Writer: Writer;

    fn name(&self) -> &'static str;

    /// A client with a connection of its own to one member.
    fn writer(&self, member: usize) -> impl Future<Output = Result<Self::Writer>>;

    /// The leader's index.
    fn leader(&self) -> impl Future<Output = Result<usize>>;

    /// Kills a member's process, without a clean shutdown.
    fn kill(&mut self, member: usize) -> impl Future<Output = Result<()>>;

    /// Starts a killed member again.
    fn start(&mut self, member: usize) -> Result<()>;
}

pub trait Writer: Send + 'static {
    /// Makes one write, and returns when a majority has it on disk.
    fn write(&mut self) -> impl Future<Output = Result<()>> + Send;
}
