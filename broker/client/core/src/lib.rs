//! What every Kafka client of Ringlog does. The commands, the mirror, the nodes among themselves
//! and the load generator add only their sockets.
//!
//! | type | what it decides |
//! |--|--|
//! | [`BrokerAddresses`] | Which broker to ask next, if any will do (KIP-899). |
//! | [`NameLookup`] | When to look a name up, and which of its addresses to use (KIP-302). |
//! | [`Retries`] | How long to wait after a failure (KIP-144, KIP-580). |
//! | [`ClientConnection`] | Versions, logins, their renewal (KIP-368), and throttling (KIP-219). |
//! | [`FrameBuffer`] | Where a response ends. |
//! | [`Leaders`] | Who leads a partition, although some brokers lag behind (KIP-320). |
//! | [`FetchSession`] | Which partitions a fetch has to name (KIP-227). |
//!
//! Invariant: nothing here has a socket, a thread or a clock. Bytes and the time come in as
//! arguments. Bytes, results and deadlines go out.
#![forbid(unsafe_code)]

mod addresses;
mod backoff;
mod connection;
mod failure;
mod fetch_session;
mod frames;
mod leaders;
mod lookup;
#[cfg(test)]
mod tests;

pub use self::addresses::{BrokerAddresses, advertised_address};
pub use self::backoff::{Backoff, Retries};
pub use self::connection::{
    ClientConnection, Greeting, Login, Readiness, Received, SentRequest, THROTTLE_MAX,
};
pub use self::failure::Failure;
pub use self::fetch_session::{FetchSession, SessionRequest};
pub use self::frames::FrameBuffer;
pub use self::leaders::{Leader, Leaders, TopicNews};
pub use self::lookup::{LOOKUP_SPAN, NameLookup, Resolution};
