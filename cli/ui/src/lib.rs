//! The web console that `muster ui` serves. Pages are rendered here from views; a small script polls them (ADR 54).

mod action;
mod auth;
mod backend;
mod feeds;
mod pages;
mod server;

pub use action::Action;
pub use backend::{Backend, DrillResult, LogLine, Session};
pub use server::Server;

/// The colors in light and dark mode, as CSS variables. Drill reports use them too.
pub const THEME: &str = include_str!("../assets/theme.css");
