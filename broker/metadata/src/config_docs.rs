//! The description of each setting. DescribeConfigs returns it, and `docs/reference/settings.md`
//! is generated from it.

use crate::topic_config;

/// Topics' settings, ascending by name.
#[rustfmt::skip]
const TOPICS: &[(&str, &str)] = &[
    ("cleanup.policy",
     "What happens to old records. With delete, old segments are deleted by age and size. With \
      compact, only the latest record of each key is kept. You can name both policies, and an \
      empty list keeps every record."),
    ("compression.gzip.level",
     "The level used when the broker compresses batches with gzip: 1 to 9, or -1 for gzip's \
      default."),
    ("compression.lz4.level",
     "The level with which Kafka compresses batches with lz4. Ringlog's lz4 has only one level."),
    ("compression.type",
     "The compression with which batches are stored. With producer, the broker keeps them as they \
      were sent."),
    ("compression.zstd.level",
     "The level used when the broker compresses batches with zstd: -131072 to 22."),
    ("delete.retention.ms",
     "How long compaction keeps a tombstone or a transaction marker, so that slow consumers still \
      see it, in milliseconds."),
    ("errors.deadletterqueue.group.enable",
     "Whether share groups may use this topic as their dead-letter topic."),
    ("file.delete.delay.ms",
     "How long the records of a deleted segment stay on the disk before they are removed, in \
      milliseconds."),
    ("flush.messages",
     "The broker flushes a partition when this many records are unflushed, and the batch that \
      reaches the number waits for the flush. The value 1 means the same as \
      ringlog.durability=synced."),
    ("flush.ms",
     "The broker flushes a partition this many milliseconds after the first record that has not \
      been flushed."),
    ("follower.replication.throttled.replicas",
     "The followers whose replication is throttled while they catch up: a list of \
      partition:broker pairs, or * for all."),
    ("index.interval.bytes",
     "How many bytes of the log lie between two entries of its index. A smaller value finds \
      offsets faster and needs more memory."),
    ("leader.replication.throttled.replicas",
     "The leaders that throttle followers which are catching up: a list of partition:broker \
      pairs, or * for all."),
    ("local.retention.bytes",
     "How many bytes of a tiered partition stay on the disk. Only segments that are in the bucket \
      are deleted. The value -2 stands for retention.bytes."),
    ("local.retention.ms",
     "How many milliseconds the records of a tiered topic stay on the disk. Only segments that are \
      in the bucket are deleted. The value -2 stands for retention.ms."),
    ("max.compaction.lag.ms",
     "A partition is due for compaction once it has an uncompacted record that is older than \
      this, in milliseconds."),
    ("max.decompressed.message.bytes",
     "The largest record that a producer may send in a compressed batch, in bytes after its \
      decompression. A lower value than the default overrides ringlog.validation=header. A whole \
      batch may decompress to 1 GiB, or to 100 MiB in a compacted topic."),
    ("max.message.bytes",
     "The size of the largest record batch that the broker accepts, in bytes."),
    ("message.timestamp.after.max.ms",
     "How far a record's timestamp may be ahead of the broker's clock, in milliseconds."),
    ("message.timestamp.before.max.ms",
     "How far a record's timestamp may be behind the broker's clock, in milliseconds."),
    ("message.timestamp.type",
     "Whether records carry the producer's timestamp (CreateTime) or the time at which the broker \
      appended them (LogAppendTime)."),
    ("min.cleanable.dirty.ratio",
     "The share of a partition that must be uncompacted before it is compacted again, from 0 to \
      1."),
    ("min.compaction.lag.ms",
     "How old a record must be before compaction may remove it, in milliseconds."),
    ("min.insync.replicas",
     "The broker refuses a produce request with acks=all while fewer replicas than this are in \
      sync."),
    ("preallocate",
     "Whether Kafka allocates the whole file when it creates a segment. Ringlog decides by itself \
      when to allocate space."),
    ("remote.copy.lag.bytes",
     "How many newer bytes Kafka waits for before it uploads a segment. Ringlog uploads a \
      segment as soon as it is closed."),
    ("remote.copy.lag.ms",
     "How many milliseconds Kafka waits before it uploads a segment. Ringlog uploads a segment \
      as soon as it is closed."),
    ("remote.log.copy.disable",
     "Whether uploads to the bucket are paused. The records in the bucket stay readable."),
    ("remote.log.delete.on.disable",
     "Whether tiered storage may be switched off, which deletes the records in the bucket."),
    ("remote.storage.enable",
     "Whether closed segments are copied to the bucket that --remote-storage names."),
    ("retention.bytes",
     "With cleanup.policy=delete, the oldest segments are deleted when a partition is larger than \
      this many bytes. The value -1 means no limit."),
    ("retention.ms",
     "With cleanup.policy=delete, a segment is deleted when its newest record is older than this, \
      in milliseconds. The value -1 means no limit."),
    ("ringlog.durability",
     "How safely a record is stored before the broker acknowledges it: written (survives a \
      crash of the process) or synced (survives a power loss)."),
    ("ringlog.validation",
     "How thoroughly the broker checks a compressed batch. With records, it decompresses the \
      batch and checks every record. With header, it trusts the producer's records."),
    ("segment.bytes",
     "The broker starts a new segment before the current one grows beyond this many bytes."),
    ("segment.index.bytes",
     "The broker starts a new segment before an index of the current one grows beyond this many \
      bytes."),
    ("segment.jitter.ms",
     "Each segment is closed up to this many milliseconds earlier than segment.ms says, so that \
      partitions do not all start new segments at once."),
    ("segment.ms",
     "The broker starts a new segment when the records of the current one would span more than \
      this many milliseconds."),
    ("unclean.leader.election.enable",
     "Whether a replica that is out of sync may become the leader when no other is left. This can \
      lose acknowledged records. In a cluster, the controllers apply this setting."),
];

/// Broker settings that are not the default of a topic setting, ascending by name.
#[rustfmt::skip]
const BROKERS: &[(&str, &str)] = &[
    ("advertised.listeners",
     "For each listener, the address that the broker tells clients to connect to."),
    ("allow.everyone.if.no.acl.found",
     "Whether everyone may use a resource that no ACL covers. Otherwise only super users may."),
    ("authorizer.class.name",
     "Set this to org.apache.kafka.metadata.authorizer.StandardAuthorizer to enforce ACLs. Any \
      other class stops the start."),
    ("auto.create.topics.enable",
     "Whether the broker creates a missing topic when a client asks for its metadata."),
    ("auto.leader.rebalance.enable",
     "Whether the active controller gives each partition back to its preferred leader."),
    ("broker.heartbeat.interval.ms",
     "How often a broker in a cluster sends a heartbeat to the controller, in milliseconds. \
      Ringlog sends them more often to a controller that is also a Ringlog."),
    ("broker.id", "The older name of node.id."),
    ("broker.rack",
     "The rack of this broker. The controller spreads the replicas of a partition over different \
      racks."),
    ("broker.session.timeout.ms",
     "How long the active controller waits for a heartbeat before it fences a broker, in \
      milliseconds. Unless you set this, a Ringlog broker is fenced after two seconds."),
    ("connections.max.idle.ms",
     "The broker closes a connection that has been idle for this many milliseconds. The value -1 \
      means never."),
    ("controlled.shutdown.enable",
     "Whether a Kafka broker hands over its leaderships before it stops. Ringlog always does so."),
    ("controller.listener.names",
     "The names of the listeners that belong to controllers. A controller of a cluster opens the \
      first one."),
    ("controller.quorum.auto.join.enable",
     "Whether a controller that is not a voter asks to become one. Unless this is set, it does so \
      if --voters or controller.quorum.voters lists it."),
    ("controller.quorum.bootstrap.servers",
     "The addresses at which the broker looks for the cluster's controllers."),
    ("controller.quorum.election.timeout.ms",
     "How long a candidate waits for votes before it tries again, in milliseconds."),
    ("controller.quorum.fetch.timeout.ms",
     "How long a controller waits for a silent leader before it starts an election, in \
      milliseconds."),
    ("controller.quorum.voters", "The ids and addresses of the cluster's controllers."),
    ("controller.quota.window.num",
     "The number of samples of controller_mutation_rate that a client may use at once."),
    ("controller.quota.window.size.seconds",
     "The length of one sample of controller_mutation_rate, in seconds."),
    ("cordoned.log.dirs",
     "The log directories of one broker that get no new replicas, or * for all of them."),
    ("default.replication.factor",
     "The number of replicas of a topic that is created without a replication factor."),
    ("delete.topic.enable", "Whether clients may delete topics."),
    ("errors.deadletterqueue.auto.create.topics.enable",
     "Whether the broker creates a share group's dead-letter topic if it is missing."),
    ("errors.deadletterqueue.topic.name.prefix",
     "How the names of dead-letter topics must begin. If it is empty, every name is allowed."),
    ("fetch.max.bytes",
     "The most bytes of records in one fetch response, even if the client asks for more."),
    ("group.consumer.assignment.interval.ms",
     "The shortest time between two assignments of a consumer group, in milliseconds."),
    ("group.consumer.assignors",
     "The assignors with which the broker can assign partitions to the members of a consumer \
      group. The first is the default."),
    ("group.consumer.heartbeat.interval.ms",
     "How often the members of a consumer group send heartbeats, in milliseconds."),
    ("group.consumer.max.assignment.interval.ms",
     "The longest assignment interval that can be set for a consumer group, in milliseconds."),
    ("group.consumer.max.heartbeat.interval.ms",
     "The longest heartbeat interval that can be set for a consumer group, in milliseconds."),
    ("group.consumer.max.session.timeout.ms",
     "The longest session timeout that can be set for a consumer group, in milliseconds."),
    ("group.consumer.max.size",
     "The largest number of members in a group that uses the consumer protocol."),
    ("group.consumer.migration.policy",
     "Whether a group that has members may change from the classic protocol to the consumer \
      protocol (upgrade), the other way (downgrade), both ways (bidirectional) or not at all \
      (disabled)."),
    ("group.consumer.min.assignment.interval.ms",
     "The shortest assignment interval that can be set for a consumer group, in milliseconds."),
    ("group.consumer.min.heartbeat.interval.ms",
     "The shortest heartbeat interval that can be set for a consumer group, in milliseconds."),
    ("group.consumer.min.session.timeout.ms",
     "The shortest session timeout that can be set for a consumer group, in milliseconds."),
    ("group.consumer.regex.refresh.interval.ms",
     "How often subscriptions with a regular expression are matched against the topics again, in \
      milliseconds."),
    ("group.consumer.session.timeout.ms",
     "A member is removed from its consumer group after this many milliseconds without a \
      heartbeat."),
    ("group.coordinator.rebalance.protocols",
     "The group protocols that this broker serves. The list must contain classic. Share groups \
      depend only on the feature share.version."),
    ("group.initial.rebalance.delay.ms",
     "How long an empty classic group waits for more members before its first rebalance, in \
      milliseconds."),
    ("group.max.session.timeout.ms",
     "The longest session timeout that a member of a classic group may ask for, in milliseconds."),
    ("group.max.size", "The largest number of members in a classic group."),
    ("group.min.session.timeout.ms",
     "The shortest session timeout that a member of a classic group may ask for, in milliseconds."),
    ("group.share.assignment.interval.ms",
     "The shortest time between two assignments of a share group, in milliseconds."),
    ("group.share.assignors",
     "The assignor of share groups. Ringlog has only simple."),
    ("group.share.delivery.count.limit",
     "How often a share group delivers a record before it gives the record up."),
    ("group.share.heartbeat.interval.ms",
     "How often the members of a share group send heartbeats, in milliseconds."),
    ("group.share.initialize.retry.interval.ms",
     "After how many milliseconds the group coordinator asks again for the state of a share \
      partition to be created. It waits at least offsets.commit.timeout.ms."),
    ("group.share.max.assignment.interval.ms",
     "The longest assignment interval that can be set for a share group, in milliseconds."),
    ("group.share.max.delivery.count.limit",
     "The highest delivery count limit that can be set for a share group."),
    ("group.share.max.heartbeat.interval.ms",
     "The longest heartbeat interval that can be set for a share group, in milliseconds."),
    ("group.share.max.partition.max.record.locks",
     "The highest limit of records in flight that can be set for a share group."),
    ("group.share.max.record.lock.duration.ms",
     "The longest lock duration that can be set for a share group, in milliseconds."),
    ("group.share.max.session.timeout.ms",
     "The longest session timeout that can be set for a share group, in milliseconds."),
    ("group.share.max.share.sessions",
     "The largest number of share sessions on one broker. Each share consumer has one session \
      with each broker from which it fetches."),
    ("group.share.max.size",
     "The largest number of members in a share group."),
    ("group.share.min.assignment.interval.ms",
     "The shortest assignment interval that can be set for a share group, in milliseconds."),
    ("group.share.min.delivery.count.limit",
     "The lowest delivery count limit that can be set for a share group."),
    ("group.share.min.heartbeat.interval.ms",
     "The shortest heartbeat interval that can be set for a share group, in milliseconds."),
    ("group.share.min.partition.max.record.locks",
     "The lowest limit of records in flight that can be set for a share group."),
    ("group.share.min.record.lock.duration.ms",
     "The shortest lock duration that can be set for a share group, in milliseconds."),
    ("group.share.min.session.timeout.ms",
     "The shortest session timeout that can be set for a share group, in milliseconds."),
    ("group.share.partition.max.record.locks",
     "How many records of one partition a share group may have in flight, counted from its start \
      offset."),
    ("group.share.record.lock.duration.ms",
     "How long a member of a share group may hold a record without acknowledging it, in \
      milliseconds. Then the record is delivered again."),
    ("group.share.session.timeout.ms",
     "A member is removed from its share group after this many milliseconds without a heartbeat."),
    ("group.streams.assignment.interval.ms",
     "The shortest time between two assignments of a streams group, in milliseconds."),
    ("group.streams.heartbeat.interval.ms",
     "How often the members of a streams group send heartbeats, in milliseconds."),
    ("group.streams.initial.rebalance.delay.ms",
     "How long an empty streams group waits for more members before its first assignment, in \
      milliseconds."),
    ("group.streams.max.assignment.interval.ms",
     "The longest assignment interval that can be set for a streams group, in milliseconds."),
    ("group.streams.max.heartbeat.interval.ms",
     "The longest heartbeat interval that can be set for a streams group, in milliseconds."),
    ("group.streams.max.session.timeout.ms",
     "The longest session timeout that can be set for a streams group, in milliseconds."),
    ("group.streams.max.size",
     "The largest number of members in a streams group."),
    ("group.streams.max.standby.replicas",
     "The highest number of standby replicas that can be set for a streams group."),
    ("group.streams.min.assignment.interval.ms",
     "The shortest assignment interval that can be set for a streams group, in milliseconds."),
    ("group.streams.min.heartbeat.interval.ms",
     "The shortest heartbeat interval that can be set for a streams group, in milliseconds."),
    ("group.streams.min.session.timeout.ms",
     "The shortest session timeout that can be set for a streams group, in milliseconds."),
    ("group.streams.num.standby.replicas",
     "How many standby tasks a streams group runs for each task that has state."),
    ("group.streams.session.timeout.ms",
     "A member is removed from its streams group after this many milliseconds without a \
      heartbeat."),
    ("inter.broker.listener.name",
     "The listener through which the brokers of a cluster reach each other."),
    ("leader.imbalance.check.interval.seconds",
     "How often the active controller gives partitions back to their preferred leaders."),
    ("listener.security.protocol.map",
     "The security protocol of each listener."),
    ("listeners",
     "The addresses on which the broker accepts connections. The flag --listen sets them too."),
    ("log.cleaner.backoff.ms",
     "How long the log cleaner pauses when no partition needs compaction, in milliseconds."),
    ("log.cleaner.dedupe.buffer.size",
     "How many bytes of memory all shards together may use for keys during compaction. Each key \
      takes 24 bytes."),
    ("log.cleaner.enable",
     "Whether the broker compacts the topics whose cleanup.policy includes compact."),
    ("log.cleaner.io.buffer.load.factor",
     "How full the log cleaner's map of keys may get, from 0 to 1."),
    ("log.cleaner.io.buffer.size",
     "How many bytes the log cleaner writes at a time. Ringlog keeps the value between 4 KiB and \
      4 MiB."),
    ("log.cleaner.io.max.bytes.per.second",
     "The most bytes per second that the log cleaner reads and writes together."),
    ("log.dir", "The data directory, if log.dirs is not set."),
    ("log.dirs", "The log directories, usually one on each disk. The flag --data-dir sets it too."),
    ("log.flush.offset.checkpoint.interval.ms",
     "How often the broker records the offset from which each log has to be recovered after a \
      crash, in milliseconds."),
    ("log.initial.task.delay.ms",
     "How long the broker waits after its start before it first looks for expired segments, in \
      milliseconds."),
    ("log.retention.check.interval.ms",
     "How often the broker looks for expired segments, in milliseconds."),
    ("max.connection.creation.rate",
     "The most new connections per second that the broker serves. Further connections wait. With \
      the prefix listener.name.NAME., it is an additional limit for that listener."),
    ("max.connections", "The largest number of connections that the broker accepts in total."),
    ("max.connections.per.ip",
     "The largest number of connections that the broker accepts from one IP address."),
    ("max.connections.per.ip.overrides",
     "Connection limits for particular IP addresses, such as 127.0.0.1:200,10.0.0.7:5."),
    ("max.incremental.fetch.session.cache.slots",
     "The number of fetch sessions that a Kafka broker remembers."),
    ("metadata.log.dir",
     "The directory that has the node's metadata. By default it is the first of log.dirs."),
    ("metadata.log.max.record.bytes.between.snapshots",
     "The broker writes a metadata snapshot after this many bytes of new metadata records."),
    ("metadata.log.max.snapshot.interval.ms",
     "If the metadata has changed, the broker writes a snapshot this many milliseconds after the \
      previous one. The value 0 turns this off."),
    ("metadata.log.segment.bytes", "The largest size of a segment of the metadata log, in bytes."),
    ("metadata.log.segment.ms",
     "The broker starts a new segment of the metadata log after this many milliseconds."),
    ("metadata.max.retention.bytes",
     "When the metadata log and its snapshots are larger than this many bytes, the oldest of them \
      are deleted."),
    ("metadata.max.retention.ms",
     "A metadata snapshot is deleted when it is older than this many milliseconds and a newer one \
      exists."),
    ("node.id", "The id of this broker. The flag --node-id sets it too."),
    ("num.partitions",
     "The number of partitions of a topic that is created without a partition count."),
    ("offset.metadata.max.bytes",
     "The size of the longest metadata string that a client may store with a committed offset, in \
      bytes."),
    ("offsets.commit.timeout.ms",
     "How long a group's request waits for its changes to be replicated, in milliseconds."),
    ("offsets.retention.check.interval.ms",
     "How often the broker looks for expired committed offsets, in milliseconds."),
    ("offsets.retention.minutes",
     "How long committed offsets are kept after their group has stopped using them, in minutes."),
    ("offsets.topic.compression.codec",
     "The codec for __consumer_offsets: 0 for none, 1 for gzip, 2 for snappy, 3 for lz4 or 4 for \
      zstd. With a codec, a group's records may have 32 MiB before compression."),
    ("offsets.topic.num.partitions",
     "The number of partitions with which __consumer_offsets is created."),
    ("offsets.topic.replication.factor",
     "The number of replicas with which __consumer_offsets is created. In a cluster the default \
      is 3."),
    ("offsets.topic.segment.bytes",
     "The segment size with which __consumer_offsets is created, in bytes."),
    ("process.roles",
     "Whether the node is a broker, a controller or both. A node with both roles runs as a single \
      node if no other controller is configured."),
    ("producer.id.expiration.ms",
     "How long a partition remembers the sequence numbers of an idle producer, in milliseconds."),
    ("quota.window.num",
     "The number of samples over which a client's quota is measured. A client may use the quota of \
      all samples but one at once."),
    ("quota.window.size.seconds", "The length of one sample of a client's quota, in seconds."),
    ("remote.log.manager.copy.max.bytes.per.second",
     "The most bytes per second that the broker uploads to the bucket."),
    ("remote.log.manager.fetch.max.bytes.per.second",
     "The most bytes per second that the broker reads from the bucket."),
    ("remote.log.manager.task.interval.ms",
     "How often a leader looks for expired segments in the bucket, in milliseconds. It is also the \
      longest pause before a failed request is repeated."),
    ("remote.log.storage.system.enable",
     "Whether this node's controller lets topics be tiered. --remote-storage sets it."),
    ("replica.alter.log.dirs.io.max.bytes.per.second",
     "The most bytes per second that a broker copies between its log directories."),
    ("replica.fetch.max.bytes",
     "The most bytes that a follower fetches for one partition in one request."),
    ("replica.fetch.response.max.bytes", "The most bytes that a follower fetches in one request."),
    ("replica.fetch.wait.max.ms",
     "How long a follower's fetch request waits for new records, in milliseconds."),
    ("replica.lag.time.max.ms",
     "A follower is no longer in sync when it has not caught up with the leader for this many \
      milliseconds."),
    ("replica.selector.class",
     "Name Kafka's RackAwareReplicaSelector here to let consumers fetch from a replica in their \
      own rack."),
    ("replica.socket.timeout.ms",
     "A follower reconnects to a leader that has been silent for this many milliseconds."),
    ("ringlog.auto.balance.bytes.per.second",
     "If this is not 0, the active controller moves replicas when a new broker joins or a disk is \
      nearly full. Each broker then copies about this many bytes per second, besides new records."),
    ("ringlog.auto.balance.pending",
     "The controller sets this default of the cluster when a new broker joins, and removes it when \
      the cluster is balanced. It has no effect in a configuration file."),
    ("ringlog.auto.balance.plan",
     "This default of the cluster holds the plan that the controller carries out. The commands of \
      `ringlog cluster` set it. It has no effect in a configuration file."),
    ("ringlog.auto.balance.throttled.rate",
     "The controller sets this default of the cluster while it moves replicas. It is the bytes per \
      second that each broker may send and receive for the moves. It has no effect in a \
      configuration file."),
    ("ringlog.maintenance",
     "If true, this broker leads a partition only if no other replica can. `ringlog cluster \
      maintenance` sets it. It has no effect in a configuration file."),
    ("ringlog.registry.highest.id",
     "The schema registry keeps the highest id that it has given out in this default of the \
      cluster, and gives out only higher ones. It has no effect in a configuration file."),
    ("ringlog.remote.storage",
     "The bucket of tiered storage. This is --remote-storage for a properties file."),
    ("security.inter.broker.protocol",
     "The security protocol between brokers. It names the inter-broker listener by default."),
    ("share.coordinator.cold.partition.snapshot.interval.ms",
     "How often the share coordinator writes snapshots of idle share partitions, so that its \
      log can be pruned, in milliseconds."),
    ("share.coordinator.snapshot.update.records.per.snapshot",
     "How many updates of a share partition the share coordinator writes between two snapshots."),
    ("share.coordinator.state.topic.compression.codec",
     "The codec for __share_group_state, with the numbers of offsets.topic.compression.codec."),
    ("share.coordinator.state.topic.min.isr",
     "The min.insync.replicas with which __share_group_state is created. In a cluster the default \
      is 2."),
    ("share.coordinator.state.topic.num.partitions",
     "The number of partitions with which __share_group_state is created."),
    ("share.coordinator.state.topic.prune.interval.ms",
     "How often the share coordinator deletes the records that snapshots have replaced, in \
      milliseconds."),
    ("share.coordinator.state.topic.replication.factor",
     "The number of replicas with which __share_group_state is created. In a cluster the default \
      is 3."),
    ("share.coordinator.state.topic.segment.bytes",
     "The segment size with which __share_group_state is created, in bytes."),
    ("share.coordinator.write.timeout.ms",
     "How long the share coordinator waits for the replicas of its log, in milliseconds."),
    ("socket.receive.buffer.bytes",
     "The kernel's receive buffer for each connection, in bytes, up to net.core.rmem_max. With \
      -1, Linux adapts it."),
    ("socket.request.max.bytes",
     "The size of the largest request that the broker accepts, in bytes."),
    ("socket.send.buffer.bytes",
     "How many bytes may wait in the kernel for a client that does not read. Bytes on their way \
      do not count. With -1, Linux decides."),
    ("super.users",
     "The principals that may do everything, whatever the ACLs say, as in User:admin;User:broker."),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms",
     "How often the broker looks for transactions that have timed out and aborts them, in \
      milliseconds."),
    ("transaction.max.timeout.ms",
     "The longest transaction timeout that a producer may ask for, in milliseconds."),
    ("transaction.partition.verification.enable",
     "Whether a partition checks with the coordinator that it belongs to a transaction before it \
      accepts the transaction's records."),
    ("transaction.remove.expired.transaction.cleanup.interval.ms",
     "How often the broker looks for expired transactional ids, in milliseconds."),
    ("transaction.state.log.min.isr",
     "The min.insync.replicas with which __transaction_state is created. In a cluster the default \
      is 2."),
    ("transaction.state.log.num.partitions",
     "The number of partitions with which __transaction_state is created."),
    ("transaction.state.log.replication.factor",
     "The number of replicas with which __transaction_state is created. In a cluster the default \
      is 3."),
    ("transaction.state.log.segment.bytes",
     "The segment size with which __transaction_state is created, in bytes."),
    ("transactional.id.expiration.ms",
     "How long the broker keeps a transactional id that no producer uses, in milliseconds."),
];

/// The groups' settings that have no broker setting, ascending by name.
#[rustfmt::skip]
const GROUPS: &[(&str, &str)] = &[
    ("errors.deadletterqueue.copy.record.enable",
     "Whether a dead letter has the key and the value of its record. Otherwise it only says \
      where the record is."),
    ("errors.deadletterqueue.topic.name",
     "The topic that gets the records which a share group has rejected or delivered too often. \
      If it is empty, the group has no dead-letter topic."),
    ("share.auto.offset.reset",
     "Where a share group begins in a partition that is new to it: earliest, latest, or a time \
      ago, such as by_duration:PT1H."),
    ("share.isolation.level",
     "With read_committed, a share group gets no records of open or aborted transactions."),
    ("share.renew.acknowledge.enable",
     "Whether the members of a share group may renew the locks on their records."),
];

fn look_up(table: &'static [(&'static str, &'static str)], name: &str) -> Option<&'static str> {
    let at = table.binary_search_by(|(other, _)| (*other).cmp(name)).ok()?;
    table.get(at).map(|(_, text)| *text)
}

/// The documentation of a topic setting.
pub fn of_topic(name: &str) -> Option<&'static str> {
    look_up(TOPICS, name)
}

/// The documentation of a group setting, or of the broker setting that is its default.
pub fn of_group(name: &str) -> Option<String> {
    let own = look_up(GROUPS, name).map(str::to_string);
    own.or_else(|| of_broker(&format!("group.{name}")))
}

/// The documentation of a broker setting, or of the topic setting whose default it is.
pub fn of_broker(name: &str) -> Option<String> {
    let Some(setting) = topic_config::with_broker_name(name) else {
        return look_up(BROKERS, name).map(str::to_string);
    };
    let (unit, text) = match name {
        _ if name.ends_with(".hours") => {
            (" This broker setting is given in hours instead.", of_topic(setting.name)?)
        }
        _ if name.ends_with(".minutes") => {
            (" This broker setting is given in minutes instead.", of_topic(setting.name)?)
        }
        _ => ("", of_topic(setting.name)?),
    };
    Some(format!("The default for topics that do not set {}. {text}{unit}", setting.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{broker_config, group_config};

    #[test]
    fn every_setting_is_documented() {
        for table in [TOPICS, BROKERS, GROUPS] {
            assert!(table.is_sorted_by(|a, b| a.0 < b.0));
        }
        assert!(
            TOPICS.iter().map(|(name, _)| *name).eq(topic_config::SETTINGS.iter().map(|s| s.name))
        );
        for setting in broker_config::SETTINGS {
            assert!(of_broker(setting.name).is_some(), "{}", setting.name);
        }
        for setting in group_config::SETTINGS {
            assert!(of_group(setting.name).is_some(), "{}", setting.name);
        }
        let documented = BROKERS.iter();
        let brokers = broker_config::SETTINGS;
        for (name, _) in documented {
            assert!(brokers.iter().any(|setting| setting.name == *name), "{name}");
        }
    }
}
