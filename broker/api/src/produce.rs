//! Produce · key 0 · v3–13, advertised from 0 (rule 5 of `wire/PROTOCOL.md`).  v8: error messages.
//! v10: errors name the current leader (KIP-951).  v12: transaction version 2.  v13: topics by id.
//!
//! This file parses the request in place and encodes the reply; `node/requests/produce.rs` appends.

use std::sync::Arc;

use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_partition::replica::{Acks, TopicName};
use ringlog_partition::validate::ProduceError;
use ringlog_wire::api::produce::{PartitionResult, RecordError, RequestView, ResponseWriter};
use ringlog_wire::batch::BatchHeader;
use ringlog_wire::error::ErrorCode;

use super::{HandlerOutcome, MetadataCache, PARTITIONS_MAX, Request, ResponseTarget};
use crate::guard::{AccessGuard, message_of};

/// The most record errors that one response lists, over all batches. An error entry can be larger
/// than the record that caused it.
pub const RECORD_ERRORS_MAX: usize = 1000;

/// One partition's part of the reply.
#[derive(Clone, Debug)]
pub struct ProduceResponseEntry {
    /// The partition's index.
    pub index: i32,
    /// Why the batch was not appended, if it was not.
    pub error: ErrorCode,
    /// The message and the records that go with the error.
    pub refusal: Option<Box<ProduceError>>,
    /// The first record's offset, -1 on error.
    pub base_offset: i64,
    /// The broker's timestamp if the topic uses `LogAppendTime`, otherwise -1.
    pub log_append_time: i64,
    /// The log's first offset, -1 on error.
    pub log_start: i64,

    /// Whether the result is final.
    pub done: bool,
}

impl ProduceResponseEntry {
    /// Refused with a code.
    pub fn refused(index: i32, error: ErrorCode) -> ProduceResponseEntry {
        ProduceResponseEntry {
            index,
            error,
            refusal: None,
            base_offset: -1,
            log_append_time: -1,
            log_start: -1,

            done: true,
        }
    }

    /// Refused with a code and a message.
    pub fn refused_for(index: i32, refusal: ProduceError) -> ProduceResponseEntry {
        let error = refusal.code;
        ProduceResponseEntry {
            refusal: Some(Box::new(refusal)),
            ..ProduceResponseEntry::refused(index, error)
        }
    }

    /// Not acknowledged yet.
    pub fn waiting(index: i32) -> ProduceResponseEntry {
        ProduceResponseEntry {
            done: false,
            ..ProduceResponseEntry::refused(index, ErrorCode::None)
        }
    }

    /// An entry that was accepted with acks = 0.
    pub fn done(index: i32) -> ProduceResponseEntry {
        ProduceResponseEntry::refused(index, ErrorCode::None)
    }
}

/// Parses a Produce request.
///
/// # Errors
/// An outcome that closes the connection, if the request is malformed or too large.
pub fn parse<'a>(request: &Request<'a>) -> Result<RequestView<'a>, HandlerOutcome> {
    let view = RequestView::parse(request.version, request.body)
        .map_err(|error| HandlerOutcome::malformed(request.api, error))?;
    if view.topics().map(|topic| 1 + topic.partitions().len()).sum::<usize>() > PARTITIONS_MAX {
        return Err(HandlerOutcome::too_many_partitions(request.api));
    }
    Ok(view)
}

/// What a request's `acks` means; `None` if it is invalid.
pub fn acks_of(acks: i16) -> Option<Acks> {
    match acks {
        0 => Some(Acks::None),
        1 => Some(Acks::Leader),
        -1 => Some(Acks::All),
        _ => None,
    }
}

/// A reason to refuse every partition of a request.
pub fn refuse_all(view: &RequestView<'_>) -> Option<ProduceError> {
    if acks_of(view.acks()).is_none() {
        return Some(ProduceError::new(ErrorCode::InvalidRequiredAcks, "acks must be 0, 1 or -1."));
    }
    None
}

/// Whether a client may write to the coordinators' topics, as Kafka's own tools do (rule 24 of
/// `wire/PROTOCOL.md`). Those records decide every group's offsets, and any client can choose its
/// id, so it also needs Alter on the cluster.
pub fn may_write_internal(guard: &AccessGuard<'_>, client_id: Option<&str>) -> bool {
    client_id == Some("__admin_client") && guard.allows(AclOperation::Alter, Resource::CLUSTER)
}

/// Refuses transactional records that lack a transactional id or the right to it, or come from
/// several producers.
/// In Kafka: `KafkaApis.handleProduceRequest`, `ReplicaManager.handleProduceAppend`.
pub fn refuse_transaction(
    guard: &AccessGuard<'_>,
    view: &RequestView<'_>,
    pooled: Option<&[u8]>,
) -> Option<ProduceError> {
    let records = view.topics().flat_map(|topic| topic.partitions()).map(|it| it.records);
    let (is_transactional, _, several) = producers_of(records.chain([pooled]));
    if is_transactional && view.transactional_id().is_none() {
        let why = "Transactional records need a transactional id.";
        return Some(ProduceError::new(ErrorCode::TransactionalIdAuthorizationFailed, why));
    }
    if let Some(id) = view.transactional_id().filter(|_| is_transactional)
        && let Err(code) = guard.check(AclOperation::Write, Resource::transactional_id(id))
    {
        return Some(ProduceError::new(code, message_of(code)));
    }
    if several {
        let why = "The request has transactional records from more than one producer id.";
        return Some(ProduceError::new(ErrorCode::InvalidProducerIdMapping, why));
    }
    None
}

/// Returns whether any batch is transactional, the first transactional producer, and whether there
/// are several producers.
fn producers_of<'a>(
    records: impl Iterator<Item = Option<&'a [u8]>>,
) -> (bool, Option<(i64, i16)>, bool) {
    const ATTRIBUTES_AT: usize = 22;
    const TRANSACTIONAL: u8 = 0x10;
    let mut is_transactional = false;
    let mut first = None;
    let mut several = false;
    for records in records.flatten() {
        if records.get(ATTRIBUTES_AT).is_none_or(|low| low & TRANSACTIONAL == 0) {
            continue;
        }
        let Ok(header) = BatchHeader::parse(records) else { continue };
        is_transactional = true;
        if header.has_producer_id() {
            let producer = (header.producer_id, header.producer_epoch);
            several |= *first.get_or_insert(producer) != producer;
        }
    }
    (is_transactional, first, several)
}

/// The reply: `topics` says how many of the `entries` belong to each.
pub fn build_response(
    metadata: &MetadataCache,
    to: ResponseTarget,
    topics: &[(Arc<TopicName>, usize)],
    entries: &[ProduceResponseEntry],
) -> Vec<u8> {
    let version = to.version;
    let mut leaders = Vec::new();
    let mut problems = Vec::new();
    let mut problems_left = RECORD_ERRORS_MAX;
    to.frame(|out| {
        let mut writer = ResponseWriter::new(version, topics.len(), out);
        let mut entries = entries.iter();
        for (topic, count) in topics {
            writer.topic(&topic.name, topic.id, *count);
            for entry in entries.by_ref().take(*count) {
                let leader = metadata.leader_hint(topic.id, entry.index, entry.error);
                leaders.extend(leader.map(|(id, _)| id));
                let refusal = entry.refusal.as_deref();
                problems.clear();
                if let Some(refusal) = refusal {
                    let records = refusal.records.iter().take(problems_left);
                    problems.extend(records.map(|problem| RecordError {
                        batch_index: problem.index,
                        message: Some(&problem.why),
                    }));
                    problems_left -= problems.len();
                }
                writer.partition(&PartitionResult {
                    index: entry.index,
                    error_code: entry.error,
                    base_offset: entry.base_offset,
                    log_append_time_ms: entry.log_append_time,
                    log_start_offset: entry.log_start,
                    record_errors: &problems,
                    error_message: refusal.map(|it| it.why).filter(|why| !why.is_empty()),
                    current_leader: leader,
                });
            }
        }
        leaders.sort_unstable();
        leaders.dedup();
        writer.finish(0, &metadata.endpoints(&leaders, to.listener));
    })
}

#[cfg(test)]
mod tests {
    use ringlog_wire::batch::{BatchBuilder, BatchOptions};

    use super::*;

    #[test]
    fn the_producers_of_a_request_are_seen_in_its_headers() {
        let batch = |producer_id, producer_epoch, transactional| {
            let options = BatchOptions {
                producer_id,
                producer_epoch,
                base_sequence: 0,
                transactional,
                ..BatchOptions::default()
            };
            let mut builder = BatchBuilder::new(options);
            builder.push(1, None, Some(b"v"), &[]);
            builder.finish()
        };
        let check = |batches: &[&[u8]], expected| {
            assert_eq!(producers_of(batches.iter().map(|bytes| Some(*bytes))), expected);
        };
        let a = batch(1, 0, true);
        let b = batch(2, 0, true);
        let c = batch(1, 1, true);
        let plain = batch(1, 0, false);
        let nobody = batch(-1, -1, true);
        check(&[], (false, None, false));
        check(&[&plain, &[], &[0; 30]], (false, None, false));
        check(&[&a, &plain, &a], (true, Some((1, 0)), false));
        check(&[&a, &b], (true, Some((1, 0)), true));
        check(&[&a, &c], (true, Some((1, 0)), true));
        check(&[&nobody], (true, None, false));
    }
}
