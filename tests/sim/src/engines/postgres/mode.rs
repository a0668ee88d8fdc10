//! The replication mode in Patroni's settings.

/// When the primary acknowledges a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// Once the standby has it, if there is a standby.
    #[default]
    Synchronous,
    /// Nothing is acknowledged without a standby.
    Strict,
    /// Before any replica has it.
    Asynchronous,
}

impl Mode {
    /// Reads the mode from `converge.json`.
    pub fn of(settings: &str) -> Self {
        let is = |what: &str| settings.contains(&format!("\"{what}\": true"));
        match (is("synchronous_mode"), is("synchronous_mode_strict")) {
            (_, true) => Self::Strict,
            (true, false) => Self::Synchronous,
            (false, false) => Self::Asynchronous,
        }
    }
}
