//! Certificates, secrets, TLS and isolation.

pub mod audit_exposure;
pub mod bundle;
pub mod ca;
pub mod certificates;
pub mod container_isolation;
pub mod exposure;
pub mod identity;
pub mod removed_user;
pub mod rotate;
pub mod secret_leaks;
pub mod tls;
pub mod tls_direct;
