//! The transport between coordinators. TLS is left to the [`Dialer`].

mod client;
mod dialer;
mod news;
mod peer;
mod server;

pub use dialer::{DialError, Dialer};
pub use server::RaftService;

pub(crate) use client::Network;
pub(crate) use peer::{CallError, Lane, MESSAGE_LIMIT, Peers};
