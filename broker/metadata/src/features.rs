//! Feature levels: those of a new cluster, and those that this build supports.
//!
//! Invariant: the levels of [`FRESH`] lie within [`SUPPORTED`]. A log whose metadata.version this
//! build does not know is refused, never read with records missing.

use ringlog_wire::api::broker_registration::Feature;

use crate::image::{FeatureRange, Image};

/// The feature that gates record and request versions.
pub const METADATA_VERSION: &str = "metadata.version";
/// The `metadata.version` level that this build's controller writes: 4.3-IV0.
pub const METADATA_VERSION_LEVEL: i16 = 30;
/// From this metadata version (4.4-IV1), the host of an ACL may be a range of addresses.
pub const ACL_RANGES_FROM: i16 = 32;
/// The feature of the KRaft quorum. Its level is stored in control records, not FeatureLevel
/// records.
pub const KRAFT_VERSION: &str = "kraft.version";

/// The feature that enables eligible leader replicas (KIP-966).
pub const ELR_VERSION: &str = "eligible.leader.replicas.version";

/// The feature that selects the transaction protocol (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// The feature that enables the consumer group protocol (KIP-848).
pub const GROUP_VERSION: &str = "group.version";

/// The feature that enables share groups (KIP-932).
pub const SHARE_VERSION: &str = "share.version";

/// The feature that enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// The first metadata version with metadata transactions (3.6-IV1).
pub const TRANSACTIONS_FROM: i16 = 13;
/// The first metadata version in which controllers register (3.7-IV0).
pub const CONTROLLERS_FROM: i16 = 15;
/// The first metadata version whose records name log directories (3.7-IV2).
pub const DIRECTORIES_FROM: i16 = 17;
/// The first metadata version whose records can hold eligible leader replicas (4.0-IV1).
pub const ELR_FROM: i16 = 23;
/// The first metadata version with cordoned log directories (4.3-IV0).
pub const CORDONS_FROM: i16 = 30;
/// The metadata versions that have added records or fields, according to Kafka. A cluster that has
/// reached one of them never goes below it.
pub const RECORDS_CHANGED_IN: [i16; 8] =
    [8, 11, TRANSACTIONS_FROM, 14, CONTROLLERS_FROM, DIRECTORIES_FROM, ELR_FROM, CORDONS_FROM];
const _: () = assert!(METADATA_VERSION_LEVEL == 30, "check RECORDS_CHANGED_IN for the new levels");

/// A feature that is never enabled, and only marks a registration. A broker that has it sends a
/// heartbeat every 250 ms while any controller has it. Such a controller fences it after 2 s.
pub const FAST_HEARTBEATS: &str = "ringlog.fast.heartbeats";

impl From<FeatureRange> for Feature {
    fn from(FeatureRange { name, min, max }: FeatureRange) -> Feature {
        Feature { name, min_supported_version: min, max_supported_version: max }
    }
}

/// The range with which a node registers [`FAST_HEARTBEATS`].
pub fn fast_heartbeats() -> FeatureRange {
    FeatureRange { name: FAST_HEARTBEATS.into(), min: 0, max: 1 }
}

/// Whether a registration has [`FAST_HEARTBEATS`].
pub fn has_fast_heartbeats(features: &[FeatureRange]) -> bool {
    features.iter().any(|range| range.name == FAST_HEARTBEATS)
}

/// Another feature that only marks a registration. A broker that has it reports where its logs end
/// if all in-sync replicas of their partition have crashed.
const LOG_ENDS: &str = "ringlog.log.ends";

/// The range with which a broker says that it reports the ends of its logs.
pub fn log_ends() -> FeatureRange {
    FeatureRange { name: LOG_ENDS.into(), min: 0, max: 1 }
}

/// Whether a registration has the feature of [`log_ends`].
pub fn has_log_ends(features: &[FeatureRange]) -> bool {
    features.iter().any(|range| range.name == LOG_ENDS)
}

/// Another feature that only marks a registration. A broker that has it lacks `--remote-storage`.
const NO_BUCKET: &str = "ringlog.no.bucket";

/// The range with which a broker says that it has no bucket.
pub fn no_bucket() -> FeatureRange {
    FeatureRange { name: NO_BUCKET.into(), min: 0, max: 1 }
}

/// Whether a registration has the feature of [`no_bucket`].
pub fn has_no_bucket(features: &[FeatureRange]) -> bool {
    features.iter().any(|range| range.name == NO_BUCKET)
}

/// Levels of a fresh cluster, in the order Kafka writes them.
pub const FRESH: &[(&str, i16)] = &[
    (METADATA_VERSION, METADATA_VERSION_LEVEL),
    (ELR_VERSION, 1),
    (GROUP_VERSION, 1),
    (SHARE_VERSION, 1),
    (STREAMS_VERSION, 1),
    (TRANSACTION_VERSION, 2),
];

/// The feature ranges that this build supports.
pub const SUPPORTED: &[(&str, i16, i16)] = &[
    (METADATA_VERSION, 7, METADATA_VERSION_LEVEL),
    (KRAFT_VERSION, 0, 1),
    (ELR_VERSION, 0, 1),
    (GROUP_VERSION, 0, 1),
    (SHARE_VERSION, 0, 1),
    (STREAMS_VERSION, 0, 1),
    (TRANSACTION_VERSION, 0, 2),
];

/// [`SUPPORTED`] in the form that a node's registration uses.
pub fn supported() -> Vec<FeatureRange> {
    SUPPORTED.iter().map(|&(name, min, max)| FeatureRange { name: name.into(), min, max }).collect()
}

/// The newest metadata.version whose records this build reads: 4.4-IV2. Its own controller writes
/// them only up to [`METADATA_VERSION_LEVEL`].
pub const METADATA_VERSION_READ_MAX: i16 = 33;

/// The feature ranges of a broker whose controllers run elsewhere.
pub fn supported_as_broker() -> Vec<FeatureRange> {
    let widen = |range: FeatureRange| match range.name.as_str() {
        METADATA_VERSION => FeatureRange { max: METADATA_VERSION_READ_MAX, ..range },
        _ => range,
    };
    supported().into_iter().map(widen).collect()
}

fn supports_as_broker(name: &str, level: i16) -> bool {
    supported_as_broker().iter().any(|it| it.name == name && (it.min..=it.max).contains(&level))
}

/// Whether this build can replay a log with this `metadata.version` level.
pub fn knows_metadata_version(level: i16) -> bool {
    supports_as_broker(METADATA_VERSION, level)
}

/// Tells the operator which of a cluster's features keep this broker out, if any do.
pub fn unsupported(image: &Image) -> Option<String> {
    let lacking = image.features.iter().filter(|(name, level)| !supports_as_broker(name, **level));
    let (levels, flags): (String, String) = lacking
        .map(|(name, level)| (format!(" {name}={level}"), format!(" --feature {name}")))
        .unzip();
    (!levels.is_empty()).then(|| {
        format!(
            "the cluster has features that this version of Ringlog does not support:{levels}. If \
         nothing uses them, run: kafka-features.sh --bootstrap-controller HOST:PORT disable{flags}"
        )
    })
}
