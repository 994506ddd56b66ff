//! Tests each state machine with hand-made responses. `broker/tests/sim/cluster` combines them.

mod membership;
mod observer;
mod reachability;
mod replication;
mod switching;

use ringlog_wire::records::{FeatureLevelRecord, MetadataRecord};
use ringlog_wire::{ErrorCode, Uuid};

use crate::batches::{BatchStamp, data_batch};
use crate::{ImageBuilder, MetadataImage};

const CLUSTER: &str = "the-cluster";
const NODE: i32 = 4;
const DIRECTORY: Uuid = Uuid([0xd1; 16]);

fn feature(name: &str, feature_level: i16) -> MetadataRecord {
    FeatureLevelRecord { name: name.into(), feature_level }.into()
}

fn batch(base_offset: i64, epoch: i32, records: &[MetadataRecord]) -> Vec<u8> {
    data_batch(BatchStamp { base_offset, epoch, timestamp_ms: 0 }, records)
}

/// Returns the image of a cluster at metadata version 27 after applying `records`.
fn image_of(records: &[MetadataRecord]) -> MetadataImage {
    let mut fold = ImageBuilder::new(MetadataImage::new(CLUSTER));
    let records = [&[feature("metadata.version", 27)], records].concat();
    fold.apply_batches(&batch(0, 1, &records)).expect("valid records");
    fold.published().clone()
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl std::error::Error>, words: &str) {
    let message = result.expect_err(words).to_string();
    assert!(message.contains(words), "{message}");
}
