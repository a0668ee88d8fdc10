//! What an owner configures beyond the layout: server parameters and the rights of users.

mod command_names;
mod parameter_names;
pub mod parameters;
pub mod rights;
#[cfg(test)]
mod tests;
pub mod tuning;
