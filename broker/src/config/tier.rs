//! The configuration of tiered storage.

use std::sync::Arc;

use crate::bucket::Store;

/// The configuration of tiered storage. Only tests change the sizes.
#[derive(Clone, Debug)]
pub struct TierConfig {
    /// The bucket, if the broker has one.
    pub store: Option<Arc<dyn Store>>,
    /// The most bytes that one put of an upload carries, unless a batch is larger.
    pub part_bytes: usize,
    /// How many entries a page of a manifest has.
    pub page_segments: usize,
}

impl Default for TierConfig {
    fn default() -> TierConfig {
        TierConfig { store: None, part_bytes: 8 << 20, page_segments: 256 }
    }
}
