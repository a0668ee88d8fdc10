//! The catalog, single sign-on, monitoring, and the profiles that combine them.

pub mod catalog;
pub mod grow;
pub mod grow_s3;
pub mod logs;
pub mod monitoring;
pub mod network_matrix;
pub mod per_host;
pub mod profiles;
pub mod refusal;
pub mod sso;
pub mod traces;
