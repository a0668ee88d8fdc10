//! The part of `base2histogram` that openraft's statistics use, without that crate's 26 MB of tables. The coordinator's
//! own metrics do not use it.

mod chart;
mod histogram;
mod percentiles;

pub use chart::AsciiChart;
pub use histogram::Histogram;
pub use percentiles::PercentileStats;
