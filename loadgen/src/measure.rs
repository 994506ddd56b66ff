//! Measuring. Each worker fills a [`meter::Second`] and sends it to the collector, which passes
//! the sum of all workers to the live view, the histogram log and the report.

pub(crate) mod arrivals;
pub(crate) mod collector;
pub mod hdr_log;
mod live;
pub mod meter;
pub mod settings;
mod summary;
pub mod usage;
