//! The broker settings of Kafka 4.4 that configure things Ringlog does not have, such as thread
//! pools, purgatories, plugins and security mechanisms. They are accepted with a warning, so
//! that Ringlog starts with a Kafka configuration. Those that are dynamic in Kafka may be changed,
//! and are stored and described as they were set. The two `*.replication.throttled.rate` settings
//! are an exception: `cluster/throttle.rs` does use them.
//!
//! The settings of TLS and SASL are here too, because `ringlog-config` reads and checks them.
//!
//! Invariant: the table is sorted by name, and has no name of [`super::broker_config`].

use std::sync::LazyLock;

use ConfigType::*;

use crate::broker_config::{
    BrokerSetting, ConfigUpdateMode, NONE, SettingsByName, by_name, settings,
};
use crate::config_value::{ConfigType, INT_MAX, LONG_MAX};

const INT: ConfigType = Int(i32::MIN, INT_MAX);
const LONG: ConfigType = Long(i64::MIN, LONG_MAX);

/// The settings with Kafka's types and defaults. A default is left out if it names a mechanism or a
/// Java class of which Ringlog has no equivalent.
#[rustfmt::skip]
pub const SETTINGS: &[BrokerSetting] = settings! {
    "add.partitions.to.txn.retry.backoff.max.ms", INT, "100", Static;
    "add.partitions.to.txn.retry.backoff.ms", INT, "20", Static;
    "alter.config.policy.class.name", Class, NONE, Static;
    "alter.log.dirs.replication.quota.window.num", INT, "11", Static;
    "alter.log.dirs.replication.quota.window.size.seconds", INT, "1", Static;
    "background.threads", Int(1, INT_MAX), "10", Dynamic;
    "client.quota.callback.class", Class, NONE, Static;
    "config.providers", List, "", Dynamic;
    "connection.failed.authentication.delay.ms", INT, "100", Static;
    "connections.max.reauth.ms", LONG, "0", Static;
    "controller.performance.always.log.threshold.ms", LONG, "2000", Static;
    "controller.performance.sample.period.ms", LONG, "60000", Static;
    "controller.quorum.append.linger.ms", INT, "25", Static;
    "controller.quorum.election.backoff.max.ms", INT, "1000", Static;
    "controller.quorum.fetch.max.bytes", INT, "1048576", Static;
    "controller.quorum.fetch.snapshot.max.bytes", INT, "1048576", Static;
    "controller.quorum.request.timeout.ms", INT, "2000", Static;
    "controller.quorum.retry.backoff.ms", INT, "20", Static;
    "controller.socket.timeout.ms", INT, "30000", Static;
    "create.topic.policy.class.name", Class, NONE, Static;
    "delegation.token.expiry.check.interval.ms", LONG, "3600000", Static;
    "delegation.token.expiry.time.ms", LONG, "86400000", Static;
    "delegation.token.max.lifetime.ms", LONG, "604800000", Static;
    "delegation.token.secret.key", Password, NONE, Static;
    "delete.records.purgatory.purge.interval.requests", INT, "1", Static;
    "early.start.listeners", List, NONE, Static;
    "fetch.purgatory.purge.interval.requests", INT, "1000", Static;
    "follower.fetch.last.tiered.offset.enable", Boolean, "false", Dynamic;
    "follower.replication.throttled.rate", Long(0, LONG_MAX), NONE, Dynamic;
    "group.consumer.assignor.offload.enable", Boolean, "true", Dynamic;
    "group.coordinator.append.linger.ms", INT, "-1", Static;
    "group.coordinator.background.threads", INT, "2", Static;
    "group.coordinator.cached.buffer.max.bytes", Int(524_288, INT_MAX), "1048588", Dynamic;
    "group.coordinator.threads", INT, "4", Static;
    "group.share.assignor.offload.enable", Boolean, "true", Dynamic;
    "group.share.dlq.manager.class.name", Text, NONE, Static;
    "group.share.persister.class.name", Text, NONE, Static;
    "group.streams.acceptable.recovery.lag", LONG, "10000", Static;
    "group.streams.assignor.offload.enable", Boolean, "true", Dynamic;
    "group.streams.assignors", List, "sticky", Static;
    "group.streams.max.warmup.replicas", INT, "20", Static;
    "group.streams.min.task.offset.interval.ms", INT, "15000", Static;
    "group.streams.num.warmup.replicas", INT, "2", Static;
    "group.streams.rack.aware.assignment.tags", List, "", Static;
    "group.streams.task.offset.interval.ms", INT, "60000", Static;
    "group.streams.topology.description.plugin.class", Class, NONE, Static;
    "initial.broker.registration.timeout.ms", INT, "60000", Static;
    "internal.metadata.delete.delay.millis", LONG, "60000", Static;
    "internal.metadata.log.segment.bytes", INT, NONE, Static;
    "internal.metadata.max.batch.size.in.bytes", INT, "8388608", Static;
    "kafka.metrics.polling.interval.secs", INT, "10", Static;
    "kafka.metrics.reporters", List, "", Static;
    "leader.replication.throttled.rate", Long(0, LONG_MAX), NONE, Dynamic;
    "log.cleaner.threads", Int(0, INT_MAX), "1", Dynamic;
    "log.dir.failure.timeout.ms", LONG, "30000", Static;
    "log.flush.start.offset.checkpoint.interval.ms", INT, "60000", Static;
    "max.request.partition.size.limit", INT, "2000", Static;
    "metadata.max.idle.interval.ms", INT, "500", Static;
    "metric.reporters", List, "", Dynamic;
    "metrics.num.samples", INT, "2", Static;
    "metrics.recording.level", Text, "INFO", Static;
    "metrics.sample.window.ms", LONG, "30000", Static;
    "num.io.threads", Int(1, INT_MAX), "8", Dynamic;
    "num.network.threads", Int(1, INT_MAX), "3", Dynamic;
    "num.recovery.threads.per.data.dir", Int(1, INT_MAX), "2", Dynamic;
    "num.replica.alter.log.dirs.threads", INT, NONE, Static;
    "num.replica.fetchers", Int(1, INT_MAX), "1", Dynamic;
    "offsets.load.buffer.size", INT, "5242880", Static;
    "principal.builder.class", Class,
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder", Dynamic;
    "producer.id.expiration.check.interval.ms", INT, "600000", Static;
    "producer.purgatory.purge.interval.requests", INT, "1000", Static;
    "queued.max.request.bytes", LONG, "-1", Static;
    "queued.max.requests", INT, "500", Static;
    "remote.fetch.max.wait.ms", Int(1, INT_MAX), "500", Dynamic;
    "remote.list.offsets.request.timeout.ms", Long(1, LONG_MAX), "30000", Dynamic;
    "remote.log.index.file.cache.total.size.bytes", Long(1, LONG_MAX), "1073741824", Dynamic;
    "remote.log.index.file.cache.ttl.ms", LONG, "900000", Static;
    "remote.log.manager.copier.thread.pool.size", Int(1, INT_MAX), "10", Dynamic;
    "remote.log.manager.copy.quota.window.num", INT, "11", Static;
    "remote.log.manager.copy.quota.window.size.seconds", INT, "1", Static;
    "remote.log.manager.expiration.thread.pool.size", Int(1, INT_MAX), "10", Dynamic;
    "remote.log.manager.fetch.quota.window.num", INT, "11", Static;
    "remote.log.manager.fetch.quota.window.size.seconds", INT, "1", Static;
    "remote.log.manager.follower.thread.pool.size", Int(1, INT_MAX), "2", Dynamic;
    "remote.log.manager.task.retry.backoff.max.ms", LONG, "30000", Static;
    "remote.log.manager.task.retry.backoff.ms", LONG, "500", Static;
    "remote.log.manager.task.retry.jitter", Double, "0.2", Static;
    "remote.log.manager.thread.pool.size", INT, "2", Static;
    "remote.log.metadata.custom.metadata.max.bytes", INT, "128", Static;
    "remote.log.metadata.manager.class.name", Text, NONE, Static;
    "remote.log.metadata.manager.class.path", Text, NONE, Static;
    "remote.log.metadata.manager.impl.prefix", Text, "rlmm.config.", Static;
    "remote.log.metadata.manager.listener.name", Text, NONE, Static;
    "remote.log.reader.max.pending.tasks", INT, "100", Static;
    "remote.log.reader.threads", Int(1, INT_MAX), "10", Dynamic;
    "remote.log.storage.manager.class.name", Text, NONE, Static;
    "remote.log.storage.manager.class.path", Text, NONE, Static;
    "remote.log.storage.manager.impl.prefix", Text, "rsm.config.", Static;
    "replica.fetch.backoff.ms", INT, "1000", Static;
    "replica.fetch.min.bytes", INT, "1", Static;
    "replica.high.watermark.checkpoint.interval.ms", LONG, "5000", Static;
    "replica.socket.receive.buffer.bytes", INT, "65536", Static;
    "replication.quota.window.num", INT, "11", Static;
    "replication.quota.window.size.seconds", INT, "1", Static;
    "request.timeout.ms", INT, "30000", Static;
    "sasl.client.callback.handler.class", Class, NONE, Static;
    "sasl.enabled.mechanisms", List, "", Dynamic;
    "sasl.jaas.config", Password, NONE, Dynamic;
    "sasl.kerberos.kinit.cmd", Text, "/usr/bin/kinit", Dynamic;
    "sasl.kerberos.min.time.before.relogin", Long(i64::MIN, LONG_MAX), "60000", Dynamic;
    "sasl.kerberos.principal.to.local.rules", List, "DEFAULT", Dynamic;
    "sasl.kerberos.service.name", Text, NONE, Dynamic;
    "sasl.kerberos.ticket.renew.jitter", Double, "0.05", Dynamic;
    "sasl.kerberos.ticket.renew.window.factor", Double, "0.8", Dynamic;
    "sasl.login.callback.handler.class", Class, NONE, Static;
    "sasl.login.class", Class, NONE, Static;
    "sasl.login.connect.timeout.ms", INT, NONE, Static;
    "sasl.login.read.timeout.ms", INT, NONE, Static;
    "sasl.login.refresh.buffer.seconds", Short, "300", Dynamic;
    "sasl.login.refresh.min.period.seconds", Short, "60", Dynamic;
    "sasl.login.refresh.window.factor", Double, "0.8", Dynamic;
    "sasl.login.refresh.window.jitter", Double, "0.05", Dynamic;
    "sasl.login.retry.backoff.max.ms", LONG, "10000", Static;
    "sasl.login.retry.backoff.ms", LONG, "100", Static;
    "sasl.mechanism.controller.protocol", Text, NONE, Static;
    "sasl.mechanism.inter.broker.protocol", Text, NONE, Dynamic;
    "sasl.oauthbearer.allow.unverified.audience", Boolean, "false", Static;
    "sasl.oauthbearer.allow.unverified.issuer", Boolean, "false", Static;
    "sasl.oauthbearer.assertion.algorithm", Text, "RS256", Static;
    "sasl.oauthbearer.assertion.claim.aud", Text, NONE, Static;
    "sasl.oauthbearer.assertion.claim.exp.seconds", INT, "300", Static;
    "sasl.oauthbearer.assertion.claim.iss", Text, NONE, Static;
    "sasl.oauthbearer.assertion.claim.jti.include", Boolean, "false", Static;
    "sasl.oauthbearer.assertion.claim.nbf.seconds", INT, "60", Static;
    "sasl.oauthbearer.assertion.claim.sub", Text, NONE, Static;
    "sasl.oauthbearer.assertion.file", Text, NONE, Static;
    "sasl.oauthbearer.assertion.private.key.file", Text, NONE, Static;
    "sasl.oauthbearer.assertion.private.key.passphrase", Password, NONE, Static;
    "sasl.oauthbearer.assertion.template.file", Text, NONE, Static;
    "sasl.oauthbearer.client.credentials.client.id", Text, NONE, Static;
    "sasl.oauthbearer.client.credentials.client.secret", Password, NONE, Static;
    "sasl.oauthbearer.clock.skew.seconds", INT, "30", Static;
    "sasl.oauthbearer.expected.audience", List, "", Static;
    "sasl.oauthbearer.expected.issuer", Text, NONE, Static;
    "sasl.oauthbearer.jwks.endpoint.refresh.ms", LONG, "3600000", Static;
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", LONG, "10000", Static;
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", LONG, "100", Static;
    "sasl.oauthbearer.jwks.endpoint.url", Text, NONE, Static;
    "sasl.oauthbearer.jwt.retriever.class", Class, NONE, Static;
    "sasl.oauthbearer.jwt.validator.class", Class,
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator", Static;
    "sasl.oauthbearer.scope", Text, NONE, Static;
    "sasl.oauthbearer.scope.claim.name", Text, "scope", Static;
    "sasl.oauthbearer.sub.claim.name", Text, "sub", Static;
    "sasl.oauthbearer.token.endpoint.url", Text, NONE, Static;
    "sasl.server.callback.handler.class", Class, NONE, Static;
    "sasl.server.max.receive.size", INT, "524288", Static;
    "security.providers", Text, NONE, Static;
    "server.max.startup.time.ms", LONG, "9223372036854775807", Static;
    "share.coordinator.append.linger.ms", INT, "-1", Static;
    "share.coordinator.cached.buffer.max.bytes", Int(524_288, INT_MAX), "1048588", Dynamic;
    "share.coordinator.load.buffer.size", INT, "5242880", Static;
    "share.coordinator.threads", INT, "1", Static;
    "share.fetch.purgatory.purge.interval.requests", INT, "1000", Static;
    "socket.connection.setup.timeout.max.ms", LONG, "30000", Static;
    "socket.connection.setup.timeout.ms", LONG, "10000", Static;
    "socket.listen.backlog.size", INT, "50", Static;
    "ssl.allow.dn.changes", Boolean, "false", Static;
    "ssl.allow.san.changes", Boolean, "false", Static;
    "ssl.cipher.suites", List, "", Dynamic;
    "ssl.client.auth", Word(&["required", "requested", "none"]), "none", Dynamic;
    "ssl.enabled.protocols", List, "TLSv1.2,TLSv1.3", Dynamic;
    "ssl.endpoint.identification.algorithm", Text, "https", Dynamic;
    "ssl.engine.factory.class", Class, NONE, Dynamic;
    "ssl.key.password", Password, NONE, Dynamic;
    "ssl.keymanager.algorithm", Text, "SunX509", Dynamic;
    "ssl.keystore.certificate.chain", Password, NONE, Dynamic;
    "ssl.keystore.key", Password, NONE, Dynamic;
    "ssl.keystore.location", Text, NONE, Dynamic;
    "ssl.keystore.password", Password, NONE, Dynamic;
    "ssl.keystore.type", Text, "JKS", Dynamic;
    "ssl.principal.mapping.rules", Text, "DEFAULT", Static;
    "ssl.protocol", Text, "TLSv1.3", Dynamic;
    "ssl.provider", Text, NONE, Dynamic;
    "ssl.secure.random.implementation", Text, NONE, Dynamic;
    "ssl.trustmanager.algorithm", Text, "PKIX", Dynamic;
    "ssl.truststore.certificates", Password, NONE, Dynamic;
    "ssl.truststore.location", Text, NONE, Dynamic;
    "ssl.truststore.password", Password, NONE, Dynamic;
    "ssl.truststore.type", Text, "JKS", Dynamic;
    "telemetry.max.bytes", INT, "1048576", Static;
    "transaction.state.log.load.buffer.size", INT, "5242880", Static;
    "transaction.two.phase.commit.enable", Boolean, "false", Static;
    "unclean.leader.election.interval.ms", LONG, "300000", Static;
    "unstable.api.versions.enable", Boolean, "false", Static;
    "unstable.feature.versions.enable", Boolean, "false", Static;
};

/// The setting of that name.
pub fn find(name: &str) -> Option<&'static BrokerSetting> {
    static BY_NAME: LazyLock<SettingsByName> = LazyLock::new(|| by_name(SETTINGS));
    BY_NAME.get(name).copied()
}

/// The type of an unused dynamic setting; `None` for any other name.
pub fn dynamic(name: &str) -> Option<ConfigType> {
    find(name)
        .filter(|setting| setting.mode == ConfigUpdateMode::Dynamic)
        .map(|setting| setting.kind)
}

/// Whether this is an unused static setting.
pub fn is_static(name: &str) -> bool {
    find(name).is_some_and(|setting| setting.mode == ConfigUpdateMode::Static)
}
