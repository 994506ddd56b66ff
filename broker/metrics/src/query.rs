//! How other threads get the figures of a shard, or a connection to it.

use std::sync::mpsc::Sender;

use ringlog_shard::Pipe;

use crate::groups::GroupQuery;
use crate::snapshot::{MetricsDetail, ShardSnapshot, ShardTotals};

/// A question for a shard. The sender may stop waiting for the answer.
pub enum ShardQuery {
    /// Asks for the figures of `/health` or `/metrics`.
    Snapshot {
        /// Which figures are needed.
        detail: MetricsDetail,
        /// Gets the answer.
        to: Sender<ShardSnapshot>,
    },
    /// Asks for the figures of the console's charts.
    Totals(Sender<ShardTotals>),
    /// Asks for a part of the metrics of groups.
    Groups(Box<GroupQuery>),
    /// Asks the shard to serve Kafka's requests on this connection, with the node's own rights.
    Connect(Pipe),
}
