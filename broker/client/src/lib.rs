//! The operations of a Kafka client, as blocking functions that return plain data. The commands,
//! the console and the lag metrics share them. All but those of `activity` use Kafka's protocol, so
//! they work against any Kafka broker from version 3.0 on.
//!
//! [`Admin`] is the handle. Its operations are spread over the files `cluster`, `topics`,
//! `settings`, `groups`, `lag`, `reset`, `trim`, `transactions`, `activity` and `capacity`. It
//! notes what their answers lack in its [`Gaps`]. [`Consumer`] and [`Producer`]
//! read and write messages through it, and a [`GroupMember`] shares partitions with others.
//! [`BrokerClient`] talks to a single broker, for requests that have no operation here. Below it is
//! [`Connection`], which puts a socket under the client core, and with which the load generator's
//! connections begin. [`requests`] builds the requests that all of them send.
//!
//! Invariants: nothing here prints, or runs on a shard. Reading never creates a topic. The number
//! of requests grows with the number of brokers, and not with the partitions or groups.
#![forbid(unsafe_code)]

mod activity;
mod batching;
mod capacity;
mod client;
mod cluster;
mod connection;
mod consumer;
mod error;
mod fetched;
mod forecast;
mod gaps;
mod group;
mod groups;
mod handle;
mod health;
pub mod http;
mod lag;
mod losses;
mod member;
mod message;
mod offsets;
mod producer;
mod reading;
pub mod requests;
mod reset;
mod security;
mod settings;
mod topics;
mod transactions;
mod trim;
pub mod view;
mod words;

pub use self::activity::{
    ClientConnection, ClusterTraffic, Ranking, Rates, TrafficOrder, TrafficRow, TrafficSource,
};
pub use self::batching::ByName;
pub use self::capacity::{Capacity, Disk, DiskReplica};
pub use self::client::{BootstrapServers, BrokerClient};
pub use self::cluster::{
    BrokerStatus, ClusterStatus, PlanProgress, QuorumStatus, UnhealthyPartition, VoterStatus,
};
pub use self::connection::{
    CallError, Connection, FailureCause, ResponseLimits, TimedSocket, login, open_stream,
    read_frame,
};
pub use self::consumer::{Consumer, ReadOptions, StartPosition};
pub use self::error::{Advice, Error, ErrorKind, Result, check};
pub use self::forecast::Outlook;
pub use self::gaps::{GapKind, Gaps, NO_CONTROLLER};
pub use self::group::{
    ConsumingGroup, GroupDescription, GroupPartition, GroupSummary, MemberDescription,
    StreamsTasks, TotalLag,
};
pub use self::handle::{Admin, now, sleep, wall_ms};
pub use self::health::PartitionHealth;
pub use self::lag::LagCause;
pub use self::losses::Loss;
pub use self::member::{Assignment, GroupMember, Membership, PartitionOffsets};
pub use self::message::{
    DecodedPayload, Header, Message, Payload, UncommittedReason, UndecodablePayload,
};
pub use self::producer::{NewMessage, Producer, ProducerIdentity, RecordMetadata};
pub use self::reset::{PartitionSelection, ResetPartition, ResetPlan, ResetTarget};
pub use self::security::SecurityConfig;
pub use self::settings::{ConfigScope, Setting, SettingSource};
pub use self::topics::{
    CreatedTopic, NewTopic, PartitionDescription, TopicDescription, TopicSummary,
};
pub use self::transactions::OpenTransaction;
pub use self::trim::{RecordsToDelete, trim_remarks};
pub use self::words::{counted, size};
