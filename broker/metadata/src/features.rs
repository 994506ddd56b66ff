//! Feature levels: those of a new cluster, and those that this build supports.
//!
//! Invariant: the levels of [`FRESH`] lie within [`SUPPORTED`]. A log whose metadata.version this
//! build does not know is refused, never read with records missing.

use ringlog_wire::api::broker_registration::Feature;

use crate::image::{FeatureRange, MetadataImage};

/// The feature that gates record and request versions.
pub const METADATA_VERSION: &str = "metadata.version";
/// The newest `metadata.version` that this build knows, and that a new cluster gets: 4.4-IV2.
pub const METADATA_VERSION_LEVEL: i16 = 33;
/// From this metadata version (4.4-IV1), the host of an ACL may be a range of addresses.
pub const ACL_RANGES_FROM: i16 = 32;
/// From this metadata version (4.4-IV2), a controller's registration can be removed.
pub const UNREGISTER_CONTROLLERS_FROM: i16 = 33;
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
/// The level of [`SHARE_VERSION`] from which share groups have dead-letter topics (KIP-1191).
pub const DEAD_LETTERS_FROM: i16 = 2;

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
pub const RECORDS_CHANGED_IN: [i16; 10] = [
    8,
    11,
    TRANSACTIONS_FROM,
    14,
    CONTROLLERS_FROM,
    DIRECTORIES_FROM,
    ELR_FROM,
    CORDONS_FROM,
    ACL_RANGES_FROM,
    UNREGISTER_CONTROLLERS_FROM,
];
const _: () = assert!(METADATA_VERSION_LEVEL == 33, "check RECORDS_CHANGED_IN for the new levels");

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

/// Another feature that only marks a registration. The coordinators of a broker that has it name
/// themselves as the sender of their transaction markers.
const MARKER_SENDER: &str = "ringlog.marker.sender";

/// The range with which a broker says that its markers name their sender.
pub fn marker_sender() -> FeatureRange {
    FeatureRange { name: MARKER_SENDER.into(), min: 0, max: 1 }
}

/// Whether a registration has the feature of [`marker_sender`].
pub fn has_marker_sender(features: &[FeatureRange]) -> bool {
    features.iter().any(|range| range.name == MARKER_SENDER)
}

/// Another feature that only marks a registration. A node that has it knows
/// [mirrors](crate::mirror).
const MIRRORS: &str = "ringlog.mirrors";

/// The range with which a node says that it knows mirrors.
pub fn mirrors() -> FeatureRange {
    FeatureRange { name: MIRRORS.into(), min: 0, max: 1 }
}

/// Whether a registration has the feature of [`mirrors`].
pub fn has_mirrors(features: &[FeatureRange]) -> bool {
    features.iter().any(|range| range.name == MIRRORS)
}

/// Levels of a fresh cluster, in the order Kafka writes them.
pub const FRESH: &[(&str, i16)] = &[
    (METADATA_VERSION, METADATA_VERSION_LEVEL),
    (ELR_VERSION, 1),
    (GROUP_VERSION, 1),
    (SHARE_VERSION, DEAD_LETTERS_FROM),
    (STREAMS_VERSION, 1),
    (TRANSACTION_VERSION, 2),
];

/// The feature ranges that this build supports.
pub const SUPPORTED: &[(&str, i16, i16)] = &[
    (METADATA_VERSION, 7, METADATA_VERSION_LEVEL),
    (KRAFT_VERSION, 0, 1),
    (ELR_VERSION, 0, 1),
    (GROUP_VERSION, 0, 1),
    (SHARE_VERSION, 0, DEAD_LETTERS_FROM),
    (STREAMS_VERSION, 0, 1),
    (TRANSACTION_VERSION, 0, 2),
];

/// [`SUPPORTED`] in the form that a node's registration uses.
pub fn supported() -> Vec<FeatureRange> {
    SUPPORTED.iter().map(|&(name, min, max)| FeatureRange { name: name.into(), min, max }).collect()
}

/// The highest level of a feature that this build supports. It is 0 for an unknown feature.
fn highest_level(name: &str) -> i16 {
    SUPPORTED.iter().find(|(known, ..)| *known == name).map_or(0, |(_, _, max)| *max)
}

fn supports(name: &str, level: i16) -> bool {
    SUPPORTED.iter().any(|&(known, min, max)| known == name && (min..=max).contains(&level))
}

/// Whether this build can replay a log with this `metadata.version` level.
pub fn knows_metadata_version(level: i16) -> bool {
    supports(METADATA_VERSION, level)
}

/// Tells the operator which of a cluster's features keep this node out, if any do. The text names
/// the smallest downgrade that lets the node in.
pub fn unsupported(image: &MetadataImage) -> Option<String> {
    let lacking = image.features.iter().filter(|(name, level)| !supports(name, **level));
    let (levels, flags): (String, String) = lacking
        .map(|(name, level)| {
            (format!(" {name}={level}"), format!(" --feature {name}={}", highest_level(name)))
        })
        .unzip();
    (!levels.is_empty()).then(|| {
        format!(
            "the cluster has features that this version of Ringlog does not support:{levels}. Use \
             a newer Ringlog. Or, if nothing needs these levels, run: kafka-features.sh \
             --bootstrap-controller HOST:PORT downgrade{flags}"
        )
    })
}
