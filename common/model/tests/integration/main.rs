//! Integration tests of the model.

mod formats;
mod properties;
