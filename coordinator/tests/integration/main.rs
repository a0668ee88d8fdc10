//! Integration tests of the coordinator's access table and spec validation.

mod access;
mod specs;
