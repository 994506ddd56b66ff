//! The `end-to-end` workload: producers and one verifying consumer measure how long messages take
//! to arrive.
//!
//! Latency counts from a message's intended send time, so it includes any delay in sending. The run
//! ends when all acknowledged messages have been read.

use crate::error::Error;
use crate::mix::{self, Reading};
use crate::options::EndToEndOptions;
use crate::report::Report;

/// Runs `ringlog-loadgen end-to-end`. Returns `Err` if the run could not start. A later failure is
/// recorded in the report.
pub fn run(options: &EndToEndOptions) -> Result<Report<EndToEndOptions>, Error> {
    options.check()?;
    let mut common = options.common.clone();
    common.verify = true;
    let tail = Reading {
        consumers: 1,
        connections: Some(options.consumer_connections.unwrap_or(common.connections)),
        options: &options.consuming,
    };
    mix::measure("end-to-end", &common, &options.producing, &tail, None, options.clone())
}
