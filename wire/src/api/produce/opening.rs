//! Parses the first bytes of a Produce request with one partition. They tell where the records
//! belong before the records have arrived.

use std::ops::Range;

use super::{API, TopicView};
use crate::api::elements::Element;
use crate::codec::{Reader, Result};
use crate::uuid::Uuid;

/// The fields of a Produce request that precede the records of its first partition.
#[derive(Clone, Debug)]
pub struct Opening<'a> {
    /// The topic's name; empty from v13 on.
    pub topic_name: &'a str,
    /// The topic's id. It is zero up to v12.
    pub topic_id: Uuid,
    /// The partition index.
    pub index: i32,
    /// The byte range of the records' length field in the body.
    pub length: Range<usize>,
    /// The number of bytes of records that follow the length field.
    pub records_bytes: usize,
    /// Whether the request has no further partition.
    pub is_only: bool,
}

impl<'a> Opening<'a> {
    /// Parses the first bytes of a body. Returns `None` unless the request begins with a
    /// partition whose records are not null.
    ///
    /// # Errors
    /// If `body` is too short, or is not a Produce request.
    pub fn parse(version: i16, body: &'a [u8]) -> Result<Option<Opening<'a>>> {
        assert!(API.serves(version), "the session refuses other versions");
        let flexible = API.is_flexible(version);
        let mut input = Reader::new(body);
        input.string_or_null(flexible)?;
        input.i16()?;
        input.i32()?;
        let topics = input.count(flexible)?;
        let topic = TopicView::head(version, &mut input)?;
        if topics == 0 || topic.partitions().len() == 0 {
            return Ok(None);
        }
        let index = input.i32()?;
        let start = body.len() - input.remaining();
        let length = input.length(flexible, true)?;
        Ok(length.map(|records_bytes| Opening {
            topic_name: topic.name,
            topic_id: topic.topic_id,
            index,
            length: start..body.len() - input.remaining(),
            records_bytes,
            is_only: topics == 1 && topic.partitions().len() == 1,
        }))
    }

    /// The encoded length field that means null records.
    pub fn no_records(version: i16) -> &'static [u8] {
        if API.is_flexible(version) { &[0] } else { &[0xff; size_of::<i32>()] }
    }
}
