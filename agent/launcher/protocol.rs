//! What the agent and the launcher agree on. Existing containers get the newest launcher when they restart, so these
//! values cannot change.

/// The variables, as `NAME=VALUE` entries that each end with a NUL byte.
pub const ENV_FILE: &str = "/.muster/env";
/// Begins each error message of the launcher.
pub const PREFIX: &str = "muster-launcher: ";
/// Exit code if the launcher itself fails. The three codes are those of `docker run`.
pub const EXIT_FAILED: u8 = 125;
/// Exit code if the program cannot be executed.
pub const EXIT_NOT_EXECUTABLE: u8 = 126;
/// Exit code if the program does not exist.
pub const EXIT_NOT_FOUND: u8 = 127;
/// In place of a program: keep the container running while it has other processes.
pub const IDLE: &str = "--muster-idle";
/// In place of a program: sleep until killed.
pub const KEEP: &str = "--muster-keep";
/// In place of a program: check the container, and print `CHECK ok` or `CHECK ERROR` for each of [`TRIAL_CHECKS`].
pub const TRIAL: &str = "--muster-trial";
/// The checks of a trial.
pub const TRIAL_CHECKS: [&str; 3] = ["signals", "memory", "dns"];
/// The name of a trial's container, which it looks up.
pub const TRIAL_NAME: &str = "trial-of-muster";
/// Its memory limit.
pub const TRIAL_MEMORY: i64 = 48 << 20;
