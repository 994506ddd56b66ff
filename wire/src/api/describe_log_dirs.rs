//! DescribeLogDirs · key 35 · v1–5
//!
//! v2: flexible.  v3: a top-level error code.  v4: the volume's size.  v5: whether new partitions
//! may come into the directory.

use super::Api;
use crate::Uuid;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 35, name: "DescribeLogDirs", min: 1, max: 5, advertised_min: 1, flexible_from: 2 };

messages! {
    /// Asks for the partitions in a broker's log directories, and their sizes.
    DescribeLogDirsRequest, flexible 2 {
        /// The topics; null for all.
        topics: Option<Vec<DescribableLogDirTopic>> => 0+, null 0+, default Some(Vec::new());
        /// Ringlog's own field, which Kafka ignores: whether the response should have the fields
        /// `producer_bytes` and `growth`.
        include_growth: bool => 2+ ignorable, tag 10010;
    }

    /// One topic of the request.
    DescribableLogDirTopic, flexible 2 {
        /// The topic's name.
        topic: String => 0+;
        /// The topic's partitions.
        partitions: Vec<i32> => 0+;
    }

    /// The broker's log directories and their partitions.
    DescribeLogDirsResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 3+ ignorable;
        /// One entry for each log directory.
        results: Vec<DescribeLogDirsResult> => 0+;
        /// Ringlog's own field, which Kafka ignores: 0 if the broker can write, 1 if that is in
        /// doubt, 2 if its disk is full, 3 if it is stalled, and 4 if its disk has failed.
        write_health: i8 => 2+ ignorable, tag 10010;
        /// Ringlog's own field: the reasons of `/health`, if the request's list of topics is empty.
        problems: Vec<String> => 2+ ignorable, tag 10011;
        /// Ringlog's own field: the warnings of `/health`, under the same condition.
        warnings: Vec<String> => 2+ ignorable, tag 10012;
        /// Ringlog's own field: the ids of the log directories that are not fit.
        unfit_dirs: Vec<Uuid> => 2+ ignorable, tag 10013;
        /// Ringlog's own field: the load of each shard, if the request's list of topics is empty.
        shards: Vec<ShardLoad> => 2+ ignorable, tag 10014;
        /// Ringlog's own field: those of the `warnings` that are about other brokers which this one
        /// cannot reach.
        unreachable_brokers: Vec<String> => 2+ ignorable, tag 10015;
        /// Ringlog's own field: the ids of this broker, and of the running brokers that have
        /// answered it at their advertised addresses.
        reached_brokers: Vec<i32> => 2+ ignorable, tag 10016;
    }

    /// What a shard has done in its last measurement. Work is the estimated CPU time, in
    /// microseconds per second.
    ShardLoad, flexible 2 {
        /// The shard's number.
        shard: i32 => 0+;
        /// The share of its time in which the shard has had work, from 0 to 100.
        busy_percent: i32 => 0+;
        /// The work of its partitions and its connections.
        work: i64 => 0+;
        /// The work of its connections.
        connections_work: i64 => 0+;
        /// Its busiest partitions, in descending order.
        partitions: Vec<NamedWork> => 0+;
        /// Its busiest connection, by its client.
        connection: NamedWork => 0+, default NamedWork::default();
        /// The records that its leaders have taken from producers, per second.
        messages_in: i64 => 0+;
        /// The bytes of those records, per second.
        bytes_in: i64 => 0+;
        /// The bytes of records that it has sent to consumers, per second.
        bytes_out: i64 => 0+;
    }

    /// A part of a shard's work.
    NamedWork, flexible 2 {
        /// What has caused the work.
        name: String => 0+;
        /// The work.
        work: i64 => 0+;
    }

    /// A directory.
    DescribeLogDirsResult, flexible 2 {
        /// The directory's error.
        error_code: ErrorCode => 0+;
        /// The directory's absolute path.
        log_dir: String => 0+;
        /// The topics with partitions in this directory.
        topics: Vec<DescribeLogDirsTopic> => 0+;
        /// The size of the volume in bytes, or -1.
        total_bytes: i64 => 4+ ignorable, default -1;
        /// The free bytes of the volume that the broker can use, or -1.
        usable_bytes: i64 => 4+ ignorable, default -1;
        /// Whether the directory accepts no new partitions.
        is_cordoned: bool => 5+ ignorable;
        /// Ringlog's own field: the bytes that producers may add until they are refused, or -1.
        producer_bytes: i64 => 2+ ignorable, tag 10010, default -1;
    }

    /// A topic in a directory.
    DescribeLogDirsTopic, flexible 2 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<DescribeLogDirsPartition> => 0+;
    }

    /// A partition in a directory.
    DescribeLogDirsPartition, flexible 2 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The total size of the partition's segments, in bytes.
        partition_size: i64 => 0+;
        /// How many offsets the replica's log lags behind.
        offset_lag: i64 => 0+;
        /// Whether this is a future replica, which is being moved into this directory.
        is_future_key: bool => 0+;
        /// Ringlog's own field: how the size will change.
        growth: ReplicaGrowth => 2+ ignorable, tag 10010, default ReplicaGrowth::default();
    }

    /// How fast a replica grows, and what retention will take from its disk. -1 stands for never,
    /// or for no limit.
    ReplicaGrowth, flexible 2 {
        /// The bytes that it has gained in an average second of late, before retention.
        bytes_per_second: f64 => 0+;
        /// The size beyond which retention does not let it grow.
        bytes_max: i64 => 0+, default -1;
        /// For how many milliseconds new records stay, until their whole segment has expired.
        kept_ms: i64 => 0+, default -1;
        /// In how many milliseconds its oldest segment expires.
        first_expiry_ms: i64 => 0+, default -1;
        /// In how many milliseconds its newest segment expires.
        last_expiry_ms: i64 => 0+, default -1;
    }
}

/// Whether a broker can write. The numbers are those in a DescribeLogDirs response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteHealth {
    /// It can write.
    #[default]
    Fit = 0,
    /// It has had a symptom lately. It neither gives up partitions nor takes any back.
    Doubtful = 1,
    /// Its disk has no space or no inodes left.
    Full = 2,
    /// Its disk or one of its shards does not answer.
    Stalled = 3,
    /// Its disk answers with errors.
    Failed = 4,
}

impl WriteHealth {
    /// The write health with this number. An unknown number is doubtful.
    pub fn of_code(code: i8) -> WriteHealth {
        let mut known =
            [WriteHealth::Fit, WriteHealth::Full, WriteHealth::Stalled, WriteHealth::Failed]
                .into_iter();
        known.find(|it| *it as i8 == code).unwrap_or(WriteHealth::Doubtful)
    }

    /// Why the broker cannot write, if it cannot.
    pub fn problem(self) -> Option<&'static str> {
        match self {
            WriteHealth::Fit | WriteHealth::Doubtful => None,
            WriteHealth::Full => Some("its disk has no space or no inodes left"),
            WriteHealth::Stalled => {
                Some("its writes do not complete, or one of its shards is stuck")
            }
            WriteHealth::Failed => Some("its disk answers with errors"),
        }
    }

    /// Whether not even reads can be expected to work.
    pub fn is_down(self) -> bool {
        matches!(self, WriteHealth::Stalled | WriteHealth::Failed)
    }
}
