//! What the process knows about itself outside its shards. `/health` and `/metrics` read it, also
//! before the shards run.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use ringlog_controller::decisions::BalancingStatus;
use ringlog_metadata::MetadataImage;
use ringlog_metadata::cluster::reachability::UnreachableBroker;
use ringlog_metadata::cluster::write_health::WriteHealth;
use ringlog_shard::ReactorBackend;
use ringlog_wire::api::quorum::SharedCommit;

use crate::activity::BrokerActivity;
use crate::audit::{AuditCounts, AuditLog};
use crate::cpu_limit::CpuLimitStatus;
use crate::internal_errors::InternalErrors;
use crate::login_events::HttpLoginFailures;
use crate::mirrors::MirrorReports;
use crate::quorum::QuorumMetrics;
use crate::refusals::RefusalMetrics;
use crate::registry::RegistryStatus;

/// The broker cannot reach an active controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerOutage {
    /// The address of the controller that was tried last.
    pub last_tried: String,
    /// What went wrong with that controller.
    pub why: String,
}

/// The node has started at an address that DNS caches may not have yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewAddress {
    /// The address.
    pub ip: IpAddr,
    /// When those caches have expired.
    pub known_at: Instant,
}

/// How far a starting broker is with opening its logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpeningProgress {
    /// How many logs the broker has.
    pub logs: usize,
    /// How many of them are open, or have failed to open.
    pub logs_done: usize,
    /// How many bytes of their files were read so far.
    pub bytes_read: u64,
}

/// The state of this node's controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControllerStatus {
    /// Whether the controller runs, and the process has no broker.
    pub is_alone: bool,
    /// Whether it is the active controller.
    pub is_active: bool,
    /// Whether it is one of the quorum's voters.
    pub is_voter: bool,
    /// Whether the quorum should have its vote, and cannot rely on it.
    pub is_vote_missing: bool,
    /// Whether it has stopped after an error.
    pub has_failed: bool,
    /// Whether that error is a metadata log that contradicts those of other controllers.
    pub has_diverged: bool,
    /// Whether it has yet to see that a leader has the records which it knew to be committed.
    pub is_comparing: bool,
    /// The last record that it knows several voters to have committed.
    pub shared_commit: SharedCommit,
    /// The number of voters.
    pub voters: usize,
    /// The newest epoch of the quorum that it knows.
    pub epoch: i32,
    /// The node id of that epoch's leader.
    pub leader: Option<i32>,
    /// The offset below which the metadata log is committed.
    pub high_watermark: i64,
    /// The offset after the last record of its metadata log.
    pub end_offset: i64,
    /// The number of registered brokers that are fenced.
    pub fenced_brokers: usize,
    /// The number of the other registered brokers.
    pub active_brokers: usize,
    /// What only the metrics need.
    pub metrics: QuorumMetrics,
    /// The number of topics.
    pub topics: usize,
    /// The number of partitions.
    pub partitions: usize,
    /// The size of the newest snapshot of the metadata, in bytes.
    pub snapshot_bytes: usize,
    /// How many rights it has refused to clients since its start.
    pub refusals: u64,
    /// What it has refused for lack of a resource.
    pub shortages: Vec<RefusalMetrics>,
    /// What is wrong, and what to do about it.
    pub problem: Option<String>,
    /// How far it has come, if it is active and balances the cluster.
    pub balancing: Option<BalancingStatus>,
}

/// A certificate that a listener uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateStatus {
    /// `keystore` or `truststore`.
    pub store: &'static str,
    /// Its subject (RFC 2253).
    pub subject: String,
    /// Its serial number in hexadecimal.
    pub serial: String,
    /// The end of its validity, in seconds since 1970.
    pub expires_seconds: i64,
}

/// The state of a listener with TLS. It is at most a second old.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsStatus {
    /// The listener's name.
    pub listener: String,
    /// The handshakes that it has completed.
    pub handshakes_completed: u64,
    /// The handshakes that have failed or timed out.
    pub handshakes_failed: u64,
    /// The certificates in use.
    pub certificates: Vec<CertificateStatus>,
    /// What is wrong, and what to do about it.
    pub problems: Vec<String>,
}

/// Counts the SASL logins of all listeners, the controller's included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginCounts {
    /// Logins that have succeeded.
    pub successful: u64,
    /// Logins that have failed, or have taken too long.
    pub failed: u64,
    /// Re-authentications that have succeeded.
    pub renewed: u64,
    /// Re-authentications that have failed.
    pub renewals_failed: u64,
    /// Connections that were closed because their session had ended.
    pub lapsed: u64,
}

/// A partition has got another leader, or has lost its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderChange {
    /// When this node learned of it, in milliseconds since 1970.
    pub at_ms: i64,
    /// The partition's topic.
    pub topic: Arc<str>,
    /// The partition's number.
    pub partition: i32,
    /// The leader before, if there was one.
    pub from: Option<i32>,
    /// The leader afterwards, if there is one.
    pub to: Option<i32>,
}

/// What the console has done since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsoleCounts {
    /// The sessions of users who are logged in now.
    pub sessions: usize,
    /// Requests for which the console has asked the cluster.
    pub requests: u64,
    /// Requests that came from another site, had an unknown host name, or exceeded a limit.
    pub refused: u64,
}

/// The requests to the bucket since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BucketMetrics {
    /// The gets, puts, listings and deletions that have ended.
    pub requests: [u64; 4],
    /// How many of each kind have failed.
    pub errors: [u64; 4],
    /// The size of all objects that were sent.
    pub sent_bytes: u64,
    /// The size of all objects and ranges that were read.
    pub received_bytes: u64,
}

/// The state of the bucket of tiered storage. It is at most a second old.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketStatus {
    /// Whether the bucket answers and belongs to this cluster.
    pub is_usable: bool,
    /// What is wrong, and what to do about it.
    pub problem: Option<String>,
    /// The requests since the start.
    pub traffic: BucketMetrics,
}

/// The backups that one shard keeps in the bucket. This is at most a second old.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupStatus {
    /// The milliseconds since the backup of the metadata was known to be up to date. Only shard 0
    /// has this.
    pub metadata_age_ms: Option<i64>,
    /// The same for the oldest backup of the shard's group coordinators, if it has any.
    pub offsets_age_ms: Option<i64>,
    /// The same for the schemas, if the shard leads their topic.
    pub schemas_age_ms: Option<i64>,
    /// How many attempts have failed since the start.
    pub failures: u64,
    /// What is wrong with one of the backups, and what to do about it.
    pub problem: Option<String>,
}

/// The state of the process at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProcessStatus {
    /// What the shards and the agents report about mirrors.
    pub mirrors: MirrorReports,
    /// What the shards report about their clients.
    pub activity: BrokerActivity,
    /// Present while the broker has no active controller.
    pub controller_outage: Option<ControllerOutage>,
    /// Present if this node has a controller, as a single node does.
    pub controller: Option<ControllerStatus>,
    /// All zero until the broker begins to open its logs.
    pub opening: OpeningProgress,
    /// Whether the broker has begun to read its clients' requests.
    pub has_served: bool,
    /// Present from the start until [`ProcessStatus::expire`] removes it.
    pub new_address: Option<NewAddress>,
    /// The running brokers to which this broker cannot connect.
    pub unreachable_brokers: Vec<UnreachableBroker>,
    /// The ids of this broker, and of the running brokers that have answered it.
    pub reached_brokers: Vec<i32>,
    /// Whether the broker can write.
    pub write_health: WriteHealth,
    /// The connections that were closed because a shard was stuck.
    pub disconnected_from_stuck: u64,
    /// All zero if the container has never had a CPU limit.
    pub cpu_limit: CpuLimitStatus,
    /// The bytes that the host and the container can now spare for cached records, if known.
    pub spare_memory_bytes: Option<u64>,
    /// The limits of the container that were lowered below what the node has taken at its start.
    pub limit_warnings: Vec<String>,
    /// What the shards use, or the controller while there are no shards.
    pub io_backend: Option<ReactorBackend>,
    /// The listeners with TLS that this node has or connects to.
    pub tls: Vec<TlsStatus>,
    /// Present if the broker has a bucket.
    pub bucket: Option<BucketStatus>,
    /// The SASL logins since the start.
    pub logins: LoginCounts,
    /// Why keys for OAUTHBEARER cannot be fetched, by the setting that names their address.
    pub key_problems: BTreeMap<String, String>,
    /// The backups in the bucket, by shard. It is empty if the broker has no bucket.
    pub backups: BTreeMap<usize, BackupStatus>,
    /// The latest changes of leaders, the newest last.
    pub elections: VecDeque<LeaderChange>,
    /// The cluster's metadata as shard 0 has it, once the shards run.
    pub image: Option<Arc<MetadataImage>>,
    /// The use of the console.
    pub console: ConsoleCounts,
    /// The state of the schema registry.
    pub registry: RegistryStatus,
    /// The panics that the node has survived.
    pub internal_errors: InternalErrors,
    /// The audit lines since the start. The counts are at most a second old.
    pub audit: AuditCounts,
    /// Whether many logins at the HTTP port fail.
    pub http_login_failures: HttpLoginFailures,
}

impl ProcessStatus {
    /// Forgets what is reported only for some time, if that time is over at `now`.
    pub fn expire(&mut self, now: Instant) {
        self.new_address.take_if(|address| address.known_at <= now);
        self.internal_errors.expire(now);
        self.http_login_failures.expire(now);
    }

    /// Why this node's controller has stopped, if it is the only voter. Only a restart brings an
    /// active controller back then.
    pub fn final_failure(&self) -> Option<&str> {
        self.controller
            .as_ref()
            .filter(|it| it.has_failed && it.is_voter && it.voters == 1)?
            .problem
            .as_deref()
    }
}

/// What `/health` says.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HealthFindings {
    /// What makes clients fail, and what to do about it.
    pub problems: Vec<String>,
    /// What slows clients down, affects only its own cause, or will soon be a problem.
    pub warnings: Vec<String>,
    /// The running brokers to which this one cannot connect. The warnings name them too.
    pub unreachable_brokers: Vec<UnreachableBroker>,
    /// The ids of this broker, and of the running brokers that have answered it.
    pub reached_brokers: Vec<i32>,
    /// The load of each shard that has answered.
    pub shards: Vec<ringlog_wire::api::describe_log_dirs::ShardLoad>,
}

/// The current [`ProcessStatus`], shared by all threads. It is never locked on the data path.
#[derive(Debug, Default)]
pub struct SharedStatus {
    status: Mutex<ProcessStatus>,
    /// Where all threads report administrative changes.
    pub audit_log: Arc<AuditLog>,
}

impl SharedStatus {
    /// Locks the status, to read or change it.
    pub fn lock(&self) -> MutexGuard<'_, ProcessStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does the audit log's work of one second. Exactly one thread of a node calls this.
    pub fn tick_audit_log(&self) {
        let counts = self.audit_log.tick();
        self.lock().audit = counts;
    }
}
