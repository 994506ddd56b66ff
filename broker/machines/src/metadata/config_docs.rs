//! The short documentation of each setting that DescribeConfigs returns.

use super::topic_config;

/// Topics' settings, ascending by name.
#[rustfmt::skip]
const TOPICS: &[(&str, &str)] = &[
    ("cleanup.policy",
     "What becomes of old records: delete drops them by age and size, compact keeps the last of \
      each key, both do both, none keeps all."),
    ("compression.gzip.level", "Effort for gzip, 1 to 9, or -1 for gzip's own choice."),
    ("compression.lz4.level", "Effort for lz4, 1 to 17."),
    ("compression.type",
     "How batches are compressed on disk; with producer they stay as they were sent."),
    ("compression.zstd.level", "Effort for zstd, -131072 to 22."),
    ("delete.retention.ms",
     "How long a tombstone outlives compaction, so that slow readers still see it; milliseconds."),
    ("file.delete.delay.ms",
     "How long a dropped file stays on disk before it is removed; milliseconds."),
    ("flush.messages",
     "Records between two flushes. Stored and shown; ringlog.durability says when a record is \
      flushed."),
    ("flush.ms",
     "Milliseconds between two flushes. Stored and shown; ringlog.durability says when a record \
      is flushed."),
    ("follower.replication.throttled.replicas",
     "Followers that are held back while they catch up: partition:broker pairs, or * for all."),
    ("index.interval.bytes",
     "Bytes of log for each entry of the index; fewer find offsets faster and cost more memory."),
    ("leader.replication.throttled.replicas",
     "Leaders that hold their followers back: partition:broker pairs, or * for all."),
    ("local.retention.bytes",
     "Bytes kept on local disk when older segments live elsewhere; -2 follows retention.bytes."),
    ("local.retention.ms",
     "Milliseconds kept on local disk when older segments live elsewhere; -2 follows \
      retention.ms."),
    ("max.compaction.lag.ms", "A record is compacted at the latest after this; milliseconds."),
    ("max.message.bytes", "Largest batch that is taken, as it was sent; bytes."),
    ("message.timestamp.after.max.ms",
     "How far a producer's timestamp may lie in the future; milliseconds."),
    ("message.timestamp.before.max.ms",
     "How far a producer's timestamp may lie in the past; milliseconds."),
    ("message.timestamp.type",
     "Whose time a record carries: its producer's (CreateTime) or the broker's (LogAppendTime)."),
    ("min.cleanable.dirty.ratio",
     "Share of a log that must be uncompacted before compaction is worth its work; 0 to 1."),
    ("min.compaction.lag.ms", "A record is left alone by compaction for this long; milliseconds."),
    ("min.insync.replicas",
     "A produce request with acks=all is refused while fewer replicas than this are in sync."),
    ("preallocate", "Take a segment's whole space when it is begun. Stored and shown."),
    ("remote.log.copy.disable", "Stop copying to a second tier. There is none here."),
    ("remote.log.delete.on.disable", "Drop a second tier when it is disabled. There is none here."),
    ("remote.storage.enable", "Keep old segments in a second tier. There is none here."),
    ("retention.bytes",
     "Bytes of a partition above which its oldest segments are dropped; -1 for no limit."),
    ("retention.ms",
     "Age at which a segment is dropped by cleanup.policy delete; milliseconds, -1 for never."),
    ("ringlog.durability",
     "When a record counts as acknowledged: memory, written (survives the process), synced \
      (survives power loss)."),
    ("ringlog.validation",
     "How far a compressed batch is looked into: records (all of them) or header (trust the \
      producer)."),
    ("segment.bytes", "A segment is closed before it grows past this; bytes."),
    ("segment.index.bytes", "Space for a segment's index; bytes."),
    ("segment.jitter.ms",
     "At most this much is taken off segment.ms at random, so that segments do not all close at \
      once; milliseconds. Stored and shown."),
    ("segment.ms", "A segment is closed when its records span more than this; milliseconds."),
    ("unclean.leader.election.enable",
     "Let a replica lead that may lack acknowledged records, when no other is left."),
];

/// Broker settings that are not the default of a topic setting, ascending by name.
#[rustfmt::skip]
const BROKERS: &[(&str, &str)] = &[
    ("advertised.listeners", "The address that the clients of each listener are told."),
    ("authorizer.class.name", "Who decides what a client may do; none here."),
    ("auto.create.topics.enable", "Create a topic when a client asks for its metadata."),
    ("broker.heartbeat.interval.ms",
     "How often a broker reports to the controller; milliseconds."),
    ("broker.id", "The older name of node.id."),
    ("broker.rack", "Brokers of one rack share their fate, so replicas are spread."),
    ("connections.max.idle.ms", "An idle connection is closed after this; milliseconds."),
    ("controlled.shutdown.enable", "Hand partitions over before stopping; always done."),
    ("controller.listener.names", "The listeners that belong to controllers; they are not opened."),
    ("controller.quorum.bootstrap.servers", "Where the cluster's controllers are found."),
    ("controller.quorum.voters", "The ids and addresses of the cluster's controllers."),
    ("default.replication.factor", "Replicas of a topic that does not say how many."),
    ("delete.topic.enable", "Let topics be deleted."),
    ("fetch.max.bytes", "Most bytes of one fetch answer, whatever the client asks."),
    ("group.consumer.assignment.interval.ms",
     "Shortest time between two assignments of a consumer group; milliseconds."),
    ("group.consumer.assignors",
     "How consumer groups may have the broker assign partitions; the first is the default."),
    ("group.consumer.heartbeat.interval.ms",
     "How often members of consumer groups report; milliseconds."),
    ("group.consumer.max.assignment.interval.ms",
     "Largest assignment interval that a group may have; milliseconds."),
    ("group.consumer.max.heartbeat.interval.ms",
     "Largest heartbeat interval that a group may have; milliseconds."),
    ("group.consumer.max.session.timeout.ms",
     "Largest session timeout that a group may have; milliseconds."),
    ("group.consumer.max.size", "Members of one consumer group at most."),
    ("group.consumer.migration.policy",
     "Which way a group may change its protocol while members are in it."),
    ("group.consumer.min.assignment.interval.ms",
     "Smallest assignment interval that a group may have; milliseconds."),
    ("group.consumer.min.heartbeat.interval.ms",
     "Smallest heartbeat interval that a group may have; milliseconds."),
    ("group.consumer.min.session.timeout.ms",
     "Smallest session timeout that a group may have; milliseconds."),
    ("group.consumer.regex.refresh.interval.ms",
     "How often subscriptions by regular expression are matched again; milliseconds."),
    ("group.consumer.session.timeout.ms",
     "After how long without a heartbeat a member of a consumer group is dead; milliseconds."),
    ("group.initial.rebalance.delay.ms",
     "How long an empty group waits for more members before its first rebalance; milliseconds."),
    ("group.max.session.timeout.ms",
     "Largest session timeout that a member may ask for; milliseconds."),
    ("group.max.size", "Members of one group at most."),
    ("group.min.session.timeout.ms",
     "Smallest session timeout that a member may ask for; milliseconds."),
    ("inter.broker.listener.name",
     "The listener through which the brokers of a cluster reach each other."),
    ("listener.security.protocol.map", "Each listener's protocol."),
    ("listeners", "Where the broker listens: --listen."),
    ("log.cleaner.backoff.ms", "The cleaner's pause when no log needs compaction; milliseconds."),
    ("log.cleaner.dedupe.buffer.size",
     "Memory for the keys of a round of compaction, 24 bytes each, over all shards; bytes."),
    ("log.cleaner.enable", "Compact the topics whose cleanup.policy asks for it."),
    ("log.cleaner.io.buffer.load.factor", "How full the cleaner's map of keys may get; 0 to 1."),
    ("log.cleaner.io.buffer.size", "What the cleaner writes at a time, 4 KiB to 4 MiB; bytes."),
    ("log.cleaner.io.max.bytes.per.second", "Limit of the cleaner's reads and writes together."),
    ("log.dir", "The older name of log.dirs."),
    ("log.dirs", "Where the data is: --data-dir."),
    ("log.flush.offset.checkpoint.interval.ms",
     "How often recovery points are written; milliseconds."),
    ("log.initial.task.delay.ms", "The wait before the first retention check; milliseconds."),
    ("log.retention.check.interval.ms", "How often expired segments are looked for; milliseconds."),
    ("max.connections", "Most connections of the whole process."),
    ("max.connections.per.ip", "Most connections from one address."),
    ("max.connections.per.ip.overrides",
     "Addresses with connection limits of their own, as 127.0.0.1:200,10.0.0.7:5."),
    ("max.incremental.fetch.session.cache.slots", "Fetch sessions that are remembered."),
    ("metadata.log.max.record.bytes.between.snapshots",
     "So much new metadata causes a snapshot; bytes."),
    ("metadata.log.max.snapshot.interval.ms",
     "Changed metadata gets a snapshot this long after the last one; milliseconds, 0 is never."),
    ("metadata.log.segment.bytes", "Largest segment of the metadata log; bytes."),
    ("metadata.log.segment.ms", "The metadata log rolls after this; milliseconds."),
    ("metadata.max.retention.bytes",
     "Size of the metadata log and its snapshots above which the oldest are deleted; bytes."),
    ("metadata.max.retention.ms",
     "Age at which a metadata snapshot is deleted, if there is a newer one; milliseconds."),
    ("node.id", "This broker's number in the cluster: --node-id."),
    ("num.partitions", "Partitions of a topic that does not say how many."),
    ("offset.metadata.max.bytes", "Largest note that may be kept with a committed offset; bytes."),
    ("offsets.commit.timeout.ms",
     "How long a group's requests wait for the replicas of its offsets; milliseconds."),
    ("offsets.retention.check.interval.ms",
     "How often old committed offsets are looked for; milliseconds."),
    ("offsets.retention.minutes",
     "How long committed offsets are kept when nobody uses their group; minutes."),
    ("offsets.topic.num.partitions", "Partitions of the topic of committed offsets."),
    ("offsets.topic.replication.factor", "Replicas of the topic of committed offsets."),
    ("offsets.topic.segment.bytes", "Segment size of the topic of committed offsets."),
    ("process.roles", "broker joins a cluster; broker,controller is a single node."),
    ("producer.id.expiration.ms",
     "How long an idle producer's sequence numbers are remembered; milliseconds."),
    ("replica.fetch.max.bytes",
     "Most bytes of one partition in a follower's fetch."),
    ("replica.fetch.response.max.bytes",
     "Most bytes of a follower's fetch."),
    ("replica.fetch.wait.max.ms",
     "How long a follower's fetch waits for records; milliseconds."),
    ("replica.lag.time.max.ms",
     "A follower that lags for this long is no longer in sync; milliseconds."),
    ("replica.selector.class",
     "Kafka's RackAwareReplicaSelector sends consumers to a replica in their rack."),
    ("replica.socket.timeout.ms",
     "A follower reconnects to a leader that is silent for this long; milliseconds."),
    ("security.inter.broker.protocol", "How brokers speak to each other."),
    ("socket.request.max.bytes", "Largest request that is read; bytes."),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms",
     "How often transactions are looked for that take too long; milliseconds."),
    ("transaction.max.timeout.ms",
     "Longest timeout that a transactional producer may ask for; milliseconds."),
    ("transaction.partition.verification.enable",
     "Whether a partition asks if a transaction knows it before it takes its records."),
    ("transaction.remove.expired.transaction.cleanup.interval.ms",
     "How often unused transactional ids are looked for; milliseconds."),
    ("transaction.state.log.min.isr", "Replicas in sync that the topic of transactions needs."),
    ("transaction.state.log.num.partitions", "Partitions of the topic of transactions."),
    ("transaction.state.log.replication.factor", "Replicas of the topic of transactions."),
    ("transaction.state.log.segment.bytes", "Segment size of the topic of transactions."),
    ("transactional.id.expiration.ms",
     "How long a transactional id is kept when nobody uses it; milliseconds."),
];

fn look_up(table: &'static [(&'static str, &'static str)], name: &str) -> Option<&'static str> {
    let at = table.binary_search_by(|(other, _)| (*other).cmp(name)).ok()?;
    table.get(at).map(|(_, text)| *text)
}

/// The documentation of a topic setting.
pub fn of_topic(name: &str) -> Option<&'static str> {
    look_up(TOPICS, name)
}

/// The documentation of a broker setting, or of the topic setting whose default it is.
pub fn of_broker(name: &str) -> Option<String> {
    let Some(setting) = topic_config::with_broker_name(name) else {
        return look_up(BROKERS, name).map(str::to_string);
    };
    let (unit, text) = match name {
        _ if name.ends_with(".hours") => (" Here in hours.", of_topic(setting.name)?),
        _ if name.ends_with(".minutes") => (" Here in minutes.", of_topic(setting.name)?),
        _ => ("", of_topic(setting.name)?),
    };
    Some(format!("What topics have that do not set {}. {text}{unit}", setting.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::broker_config;

    #[test]
    fn every_setting_is_documented() {
        for table in [TOPICS, BROKERS] {
            assert!(table.is_sorted_by(|a, b| a.0 < b.0));
        }
        assert!(
            TOPICS.iter().map(|(name, _)| *name).eq(topic_config::SETTINGS.iter().map(|s| s.name))
        );
        for setting in broker_config::SETTINGS {
            assert!(of_broker(setting.name).is_some(), "{}", setting.name);
        }
        let (documented, brokers) = (BROKERS.iter(), broker_config::SETTINGS);
        for (name, _) in documented {
            assert!(brokers.iter().any(|setting| setting.name == *name), "{name}");
        }
    }
}
