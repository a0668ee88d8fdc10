//! Read-only results for operators: views, plans, explanations and predictions.

mod creating;
pub mod detail;
pub mod dry_run;
pub mod explain;
pub mod host_removal;
pub mod image_review;
mod reason;
pub mod refusals;
pub mod schema;
pub mod spec_file;
pub mod view;
pub mod what_if;
