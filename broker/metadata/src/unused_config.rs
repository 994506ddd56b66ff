//! The broker settings of Kafka 4.4 that configure things Ringlog does not have, such as thread
//! pools, purgatories, plugins and security mechanisms. They are accepted with a warning, so
//! that Ringlog starts with a Kafka configuration. Those that are dynamic in Kafka may be changed,
//! and are stored and described as they were set. The two `*.replication.throttled.rate` settings
//! are an exception: `cluster/throttle.rs` does use them.
//!
//! Invariant: each table is sorted by name, and a name appears in only one of the tables here and
//! in [`super::broker_config`].

use Kind::*;

use crate::config_value::{INT_MAX, Kind, LONG_MAX};

/// The settings that are dynamic in Kafka, with their types and valid values.
pub const DYNAMIC: &[(&str, Kind)] = &[
    ("background.threads", Int(1, INT_MAX)),
    ("config.providers", List),
    ("follower.fetch.last.tiered.offset.enable", Boolean),
    ("follower.replication.throttled.rate", Long(0, LONG_MAX)),
    ("group.consumer.assignor.offload.enable", Boolean),
    ("group.coordinator.cached.buffer.max.bytes", Int(524_288, INT_MAX)),
    ("group.share.assignor.offload.enable", Boolean),
    ("group.streams.assignor.offload.enable", Boolean),
    ("leader.replication.throttled.rate", Long(0, LONG_MAX)),
    ("log.cleaner.threads", Int(0, INT_MAX)),
    ("metric.reporters", List),
    ("num.io.threads", Int(1, INT_MAX)),
    ("num.network.threads", Int(1, INT_MAX)),
    ("num.recovery.threads.per.data.dir", Int(1, INT_MAX)),
    ("num.replica.fetchers", Int(1, INT_MAX)),
    ("principal.builder.class", Class),
    ("remote.fetch.max.wait.ms", Int(1, INT_MAX)),
    ("remote.list.offsets.request.timeout.ms", Long(1, LONG_MAX)),
    ("remote.log.index.file.cache.total.size.bytes", Long(1, LONG_MAX)),
    ("remote.log.manager.copier.thread.pool.size", Int(1, INT_MAX)),
    ("remote.log.manager.expiration.thread.pool.size", Int(1, INT_MAX)),
    ("remote.log.manager.follower.thread.pool.size", Int(1, INT_MAX)),
    ("remote.log.reader.threads", Int(1, INT_MAX)),
    ("sasl.enabled.mechanisms", List),
    ("sasl.jaas.config", Password),
    ("sasl.kerberos.kinit.cmd", Text),
    ("sasl.kerberos.min.time.before.relogin", Long(i64::MIN, LONG_MAX)),
    ("sasl.kerberos.principal.to.local.rules", List),
    ("sasl.kerberos.service.name", Text),
    ("sasl.kerberos.ticket.renew.jitter", Double),
    ("sasl.kerberos.ticket.renew.window.factor", Double),
    ("sasl.login.refresh.buffer.seconds", Short),
    ("sasl.login.refresh.min.period.seconds", Short),
    ("sasl.login.refresh.window.factor", Double),
    ("sasl.login.refresh.window.jitter", Double),
    ("sasl.mechanism.inter.broker.protocol", Text),
    ("share.coordinator.cached.buffer.max.bytes", Int(524_288, INT_MAX)),
    ("ssl.cipher.suites", List),
    ("ssl.client.auth", Word(&["required", "requested", "none"])),
    ("ssl.enabled.protocols", List),
    ("ssl.endpoint.identification.algorithm", Text),
    ("ssl.engine.factory.class", Class),
    ("ssl.key.password", Password),
    ("ssl.keymanager.algorithm", Text),
    ("ssl.keystore.certificate.chain", Password),
    ("ssl.keystore.key", Password),
    ("ssl.keystore.location", Text),
    ("ssl.keystore.password", Password),
    ("ssl.keystore.type", Text),
    ("ssl.protocol", Text),
    ("ssl.provider", Text),
    ("ssl.secure.random.implementation", Text),
    ("ssl.trustmanager.algorithm", Text),
    ("ssl.truststore.certificates", Password),
    ("ssl.truststore.location", Text),
    ("ssl.truststore.password", Password),
    ("ssl.truststore.type", Text),
];

/// The settings that Kafka reads only at startup.
#[rustfmt::skip]
pub const STATIC: &[&str] = &[
    "add.partitions.to.txn.retry.backoff.max.ms", "add.partitions.to.txn.retry.backoff.ms",
    "alter.config.policy.class.name", "alter.log.dirs.replication.quota.window.num",
    "alter.log.dirs.replication.quota.window.size.seconds", "client.quota.callback.class",
    "connection.failed.authentication.delay.ms", "connections.max.reauth.ms",
    "controller.performance.always.log.threshold.ms", "controller.performance.sample.period.ms",
    "controller.quorum.append.linger.ms", "controller.quorum.election.backoff.max.ms",
    "controller.quorum.fetch.max.bytes", "controller.quorum.fetch.snapshot.max.bytes",
    "controller.quorum.request.timeout.ms", "controller.quorum.retry.backoff.ms",
    "controller.socket.timeout.ms", "create.topic.policy.class.name",
    "delegation.token.expiry.check.interval.ms", "delegation.token.expiry.time.ms",
    "delegation.token.max.lifetime.ms", "delegation.token.secret.key",
    "delete.records.purgatory.purge.interval.requests", "early.start.listeners",
    "fetch.purgatory.purge.interval.requests", "group.coordinator.append.linger.ms",
    "group.coordinator.background.threads", "group.coordinator.threads",
    "group.share.dlq.manager.class.name", "group.share.persister.class.name",
    "group.streams.acceptable.recovery.lag", "group.streams.assignors",
    "group.streams.max.warmup.replicas", "group.streams.min.task.offset.interval.ms",
    "group.streams.num.warmup.replicas", "group.streams.rack.aware.assignment.tags",
    "group.streams.task.offset.interval.ms", "group.streams.topology.description.plugin.class",
    "initial.broker.registration.timeout.ms", "internal.metadata.delete.delay.millis",
    "internal.metadata.log.segment.bytes", "internal.metadata.max.batch.size.in.bytes",
    "kafka.metrics.polling.interval.secs", "kafka.metrics.reporters", "log.dir.failure.timeout.ms",
    "log.flush.start.offset.checkpoint.interval.ms", "max.request.partition.size.limit",
    "metadata.max.idle.interval.ms", "metrics.num.samples", "metrics.recording.level",
    "metrics.sample.window.ms", "num.replica.alter.log.dirs.threads", "offsets.load.buffer.size",
    "offsets.topic.compression.codec", "producer.id.expiration.check.interval.ms",
    "producer.purgatory.purge.interval.requests", "queued.max.request.bytes", "queued.max.requests",
    "remote.log.index.file.cache.ttl.ms", "remote.log.manager.copy.quota.window.num",
    "remote.log.manager.copy.quota.window.size.seconds",
    "remote.log.manager.fetch.quota.window.num",
    "remote.log.manager.fetch.quota.window.size.seconds",
    "remote.log.manager.task.retry.backoff.max.ms", "remote.log.manager.task.retry.backoff.ms",
    "remote.log.manager.task.retry.jitter", "remote.log.manager.thread.pool.size",
    "remote.log.metadata.custom.metadata.max.bytes", "remote.log.metadata.manager.class.name",
    "remote.log.metadata.manager.class.path", "remote.log.metadata.manager.impl.prefix",
    "remote.log.metadata.manager.listener.name", "remote.log.reader.max.pending.tasks",
    "remote.log.storage.manager.class.name", "remote.log.storage.manager.class.path",
    "remote.log.storage.manager.impl.prefix", "replica.fetch.backoff.ms", "replica.fetch.min.bytes",
    "replica.high.watermark.checkpoint.interval.ms", "replica.socket.receive.buffer.bytes",
    "replication.quota.window.num", "replication.quota.window.size.seconds", "request.timeout.ms",
    "sasl.client.callback.handler.class", "sasl.login.callback.handler.class", "sasl.login.class",
    "sasl.login.connect.timeout.ms", "sasl.login.read.timeout.ms",
    "sasl.login.retry.backoff.max.ms", "sasl.login.retry.backoff.ms",
    "sasl.mechanism.controller.protocol", "sasl.oauthbearer.allow.unverified.audience",
    "sasl.oauthbearer.allow.unverified.issuer", "sasl.oauthbearer.assertion.algorithm",
    "sasl.oauthbearer.assertion.claim.aud", "sasl.oauthbearer.assertion.claim.exp.seconds",
    "sasl.oauthbearer.assertion.claim.iss", "sasl.oauthbearer.assertion.claim.jti.include",
    "sasl.oauthbearer.assertion.claim.nbf.seconds", "sasl.oauthbearer.assertion.claim.sub",
    "sasl.oauthbearer.assertion.file", "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.private.key.passphrase", "sasl.oauthbearer.assertion.template.file",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.expected.audience", "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.jwt.retriever.class", "sasl.oauthbearer.jwt.validator.class",
    "sasl.oauthbearer.scope", "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.sub.claim.name", "sasl.oauthbearer.token.endpoint.url",
    "sasl.server.callback.handler.class", "sasl.server.max.receive.size", "security.providers",
    "server.max.startup.time.ms", "share.coordinator.append.linger.ms",
    "share.coordinator.load.buffer.size", "share.coordinator.state.topic.compression.codec",
    "share.coordinator.threads", "share.fetch.purgatory.purge.interval.requests",
    "socket.connection.setup.timeout.max.ms", "socket.connection.setup.timeout.ms",
    "socket.listen.backlog.size", "socket.receive.buffer.bytes", "socket.send.buffer.bytes",
    "ssl.allow.dn.changes", "ssl.allow.san.changes", "ssl.principal.mapping.rules",
    "telemetry.max.bytes", "transaction.state.log.load.buffer.size",
    "transaction.two.phase.commit.enable", "unclean.leader.election.interval.ms",
    "unstable.api.versions.enable", "unstable.feature.versions.enable",
];

/// The type of an unused dynamic setting; `None` for any other name.
pub fn dynamic(name: &str) -> Option<Kind> {
    let at = DYNAMIC.binary_search_by(|(other, _)| (*other).cmp(name)).ok()?;
    DYNAMIC.get(at).map(|(_, kind)| *kind)
}

/// Whether this is an unused static setting.
pub fn is_static(name: &str) -> bool {
    STATIC.binary_search(&name).is_ok()
}
