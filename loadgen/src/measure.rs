//! Measuring. Each worker fills a [`meter::IntervalStats`] and sends it to the collector, which
//! passes the sum of all workers to the live view, the histogram log and the report.

pub(crate) mod arrivals;
pub(crate) mod collector;
pub mod conditions;
pub(crate) mod disk;
pub mod emulation;
pub mod hdr_log;
mod live;
pub mod meter;
mod metrics;
pub mod settings;
pub(crate) mod summary;
pub mod usage;
