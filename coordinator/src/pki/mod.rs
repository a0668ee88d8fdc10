//! The platform's certificate authority, certificate renewal and revocation, and the certificates of gateways.

pub mod acme;
pub mod authority;
pub mod renew;
pub mod revoked;
pub mod supplied;
