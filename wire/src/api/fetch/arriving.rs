//! Finds the records in a Fetch response (v13 and later) of which only a part has arrived, so that
//! a follower can receive the rest of them straight into its log.
//!
//! This module does not report malformed responses. The later parse of the whole response does.

use std::ops::Range;

use crate::codec::{DecodeError, Reader, Result};
use crate::frame;
use crate::uuid::Uuid;

/// The bytes of the fields that are skipped: a response's throttle time, error code and session id,
/// and a partition's error code, high watermark, last stable offset and log start offset.
const RESPONSE_HEAD_BYTES: usize = 4 + 2 + 4;
const PARTITION_HEAD_BYTES: usize = 2 + 8 + 8 + 8;

/// What comes next in the frame.
#[derive(Clone, Copy, Debug, Default)]
enum Next {
    #[default]
    Header,
    Topic,
    Partition,
    PartitionTags,
}

/// A partition's records, of which only a part has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArrivingRecords {
    /// The id of the records' topic.
    pub topic_id: Uuid,
    /// The index of the records' partition.
    pub index: i32,
    /// The byte range that the records will occupy in the frame.
    pub range: Range<usize>,
    length_at: usize,
}

/// An incremental parser for one response frame, which continues as more bytes arrive.
#[derive(Clone, Copy, Debug, Default)]
pub struct ArrivingResponse {
    at: usize,
    next: Next,
    topic_id: Uuid,
    topics_left: usize,
    partitions_left: usize,
}

impl ArrivingResponse {
    /// Continues to parse `arrived`, the frame so far including its size prefix. If `arrived` ends
    /// inside a partition's records, returns those records. Each partition is returned only once.
    pub fn advance(&mut self, arrived: &[u8]) -> Option<ArrivingRecords> {
        let size = frame::frame_size(arrived, frame::SIZE_MAX as u32).ok()??;
        loop {
            let mut after = *self;
            let records = after.step(arrived).ok()?;
            *self = after;
            if self.at > arrived.len() {
                return records.filter(|records| records.range.end < size);
            }
        }
    }

    fn step(&mut self, arrived: &[u8]) -> Result<Option<ArrivingRecords>> {
        let input = &mut Reader::new(arrived.get(self.at..).ok_or(DecodeError::Truncated)?);
        let count =
            |input: &mut Reader<'_>| input.length(true, true).map(Option::unwrap_or_default);
        self.next = match self.next {
            Next::Header => {
                input.take(frame::SIZE_BYTES + size_of::<i32>())?;
                input.skip_tags()?;
                input.take(RESPONSE_HEAD_BYTES)?;
                self.topics_left = count(input)?;
                Next::Topic
            }
            Next::Topic => {
                self.topics_left = self.topics_left.checked_sub(1).ok_or(DecodeError::Truncated)?;
                self.topic_id = input.uuid()?;
                self.partitions_left = count(input)?;
                Next::Partition
            }
            Next::Partition if self.partitions_left == 0 => {
                input.skip_tags().map(|()| Next::Topic)?
            }
            Next::Partition => {
                let index = input.i32()?;
                input.take(PARTITION_HEAD_BYTES)?;
                for _aborted in 0..count(input)? {
                    input.take(2 * size_of::<i64>())?;
                    input.skip_tags()?;
                }
                let _preferred_replica = input.i32()?;
                let length_at = arrived.len() - input.remaining();
                let bytes = count(input)?;
                let start = arrived.len() - input.remaining();
                self.at = start + bytes;
                self.next = Next::PartitionTags;
                self.partitions_left -= 1;
                let topic_id = self.topic_id;
                let range = start..self.at;
                return Ok(Some(ArrivingRecords { topic_id, index, range, length_at }));
            }
            Next::PartitionTags => input.skip_tags().map(|()| Next::Partition)?,
        };
        self.at = arrived.len() - input.remaining();
        Ok(None)
    }

    /// Removes the records that [`ArrivingResponse::advance`] has just returned from the frame, so
    /// that their partition appears to have none. The caller must next append the bytes that follow
    /// the records.
    pub fn cut(&mut self, arrived: &mut Vec<u8>, records: &ArrivingRecords) {
        const NO_BYTES: u8 = 1;
        let size = frame::frame_size(arrived, frame::SIZE_MAX as u32).ok().flatten();
        arrived.truncate(records.length_at);
        arrived.push(NO_BYTES);
        frame::end(arrived, 0, size.expect("the walk has read it") - records.range.end);
        self.at = arrived.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fetch::{API, FetchResponse, FetchableTopicResponse, PartitionData};
    use crate::header;

    fn frame_of(response: &FetchResponse) -> Vec<u8> {
        let mut out = Vec::new();
        let start = header::begin_response(&API, API.max, 7, &mut out);
        response.encode(API.max, &mut out);
        frame::end(&mut out, start, 0);
        out
    }

    #[test]
    fn cut_records_and_the_rest_make_up_the_response_however_it_arrives() {
        let partition = |index: i32| PartitionData {
            partition_index: index,
            records: Some(vec![index as u8; 150 * index as usize]),
            ..PartitionData::default()
        };
        let responses = [0, 1].map(|id| FetchableTopicResponse {
            topic_id: Uuid([id; 16]),
            partitions: (0..3).map(partition).collect(),
            ..FetchableTopicResponse::default()
        });
        let whole = FetchResponse { responses: responses.into(), ..FetchResponse::default() };
        for piece in 1..150 {
            let mut walk = ArrivingResponse::default();
            let mut arrived = Vec::new();
            let mut rest = frame_of(&whole).into_iter();
            let mut expected = whole.clone();
            let mut cuts = 0;
            while rest.len() > 0 {
                arrived.extend(rest.by_ref().take(piece));
                let Some(found) = walk.advance(&arrived) else { continue };
                let mut records = arrived[found.range.start..].to_vec();
                records.extend(rest.by_ref().take(found.range.end - arrived.len()));
                walk.cut(&mut arrived, &found);
                let topic = &mut expected.responses[usize::from(found.topic_id.0[0])];
                let sent = topic.partitions[found.index as usize].records.replace(Vec::new());
                assert_eq!(sent, Some(records));
                cuts += 1;
            }
            assert_eq!((arrived, cuts), (frame_of(&expected), 4), "pieces of {piece}");
        }
    }
}
