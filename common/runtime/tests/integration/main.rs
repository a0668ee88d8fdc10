//! Integration tests of the runtime that can share a process.

mod properties;
