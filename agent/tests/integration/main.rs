//! The agent against a real Docker Engine and real Redis servers.

mod docker;
mod redis;

/// Held by every test. The Docker tests prune the engine and change the umask; the Redis tests share their addresses.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
