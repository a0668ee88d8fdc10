//! Integration tests of the gRPC messages.

mod formats;
mod properties;
