//! How a broker reaches the controller of its own process.
//!
//! The broker speaks Kafka's protocol with that controller as with any other, but over a [`Pipe`].
//! So a single node needs no controller listener.

use std::sync::Arc;

use ringlog_shard::Pipe;
use ringlog_wire::Address;
use ringlog_wire::records::PartitionChangeRecord;

/// A message from a broker to the controller of its process.
pub enum BrokerMessage {
    /// Serve this connection like one of the controller listener.
    Connect(Pipe),
    /// Write this change without checking any rule of elections. Only tests send it.
    ChangePartition(Box<PartitionChangeRecord>),
    /// The broker has left. Hand the quorum's leadership over, and end the thread.
    Stop,
}

/// A handle of the controller thread.
#[derive(Clone)]
pub struct OwnController {
    /// The address under which the metadata and the configuration name this controller.
    pub address: Address,
    /// Sends the thread a message.
    pub post: Arc<dyn Fn(BrokerMessage) + Send + Sync>,
}
