//! Limits on a spec file, checked before and while it is read.

/// Longest spec file, in bytes.
pub const SPEC_LEN_MAX: usize = 256 * 1024;

/// The maximum number of services in one file.
pub const SERVICES_MAX: usize = 500;

/// The maximum number of networks in one file: each is compared with all others.
pub const NETWORKS_MAX: usize = 500;

/// The maximum number of keys and values, including the copies for anchors and aliases.
pub const NODES_MAX: usize = 50_000;

/// The maximum bytes of keys and values, including those copies. A Raft log entry holds no more.
pub const TEXT_MAX: usize = 2 << 20;

/// The maximum number of anchors, and of aliases.
pub const ALIASES_MAX: usize = 500;

/// Deepest nesting.
pub const DEPTH_MAX: usize = 40;

/// Longest key, in bytes.
pub const KEY_LEN_MAX: usize = 256;

/// The maximum number of errors reported at once.
pub const DIAGNOSTICS_MAX: usize = 100;

/// The maximum number of characters of a message or path that are shown.
pub const TEXT_SHOWN: usize = 300;

/// The maximum length in bytes of a word for which a correction is suggested.
pub const WORD_MAX: usize = 64;
