//! The platform's certificate authority, certificate renewal and revocation.

pub mod authority;
pub mod renew;
pub mod revoked;
