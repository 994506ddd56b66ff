//! Tests of the image, its snapshots and its settings.

mod delta;
mod describe;
mod fold;
mod group_settings;
mod no_effect;
mod setting_names;
mod settings;
mod snapshot;

use std::collections::BTreeMap;

use ringlog_wire::Uuid;
use ringlog_wire::records::MetadataRecord;

use crate::{ImageBuilder, MetadataImage};

/// The wall clock of every test.
const NOW_MS: i64 = 1_800_000_000_000;

/// An id that Kafka does not reserve.
const fn id(number: u128) -> Uuid {
    Uuid((1u128 << 64 | number).to_be_bytes())
}
