//! Finds the administrative changes in Kafka's requests, for the
//! [audit lines](ringlog_metrics::audit).
//!
//! The broker that gets a request writes its lines, whichever kind of controller decides it. A
//! controller writes them only for requests that no Ringlog broker has audited. The old values come
//! from the metadata at the request's arrival, the new ones from the request, and the outcomes from
//! the response.
//!
//! Four handlers write their own lines, because only they know the old value or who is acting:
//! those for log directories, loggers, transaction markers and offset commits.
//!
//! Invariant: a request that may have changed something gets its lines, even if its client left.

mod access;
mod cluster;
mod exchange;
mod groups;
mod mirrors;
mod settings;
mod topics;

use std::sync::Arc;

use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::Principal;
use ringlog_metrics::audit::Auditor;
use ringlog_metrics::log_writer;
use ringlog_wire::api::{self as wire, Api};
use ringlog_wire::{DecodeError, frame, header};

use self::exchange::Exchange;
use crate::outcome::Respond;
use crate::{HandlerOutcome, MetadataCache, Request};

/// Writes the lines of one API. It fails only for a malformed request, which has changed nothing.
type Describe = fn(&Exchange<'_>) -> Result<(), DecodeError>;

/// The function for an API's lines, if its requests are administrative changes.
#[inline]
fn describer(api: &Api) -> Option<Describe> {
    Some(match *api {
        wire::create_topics::API => topics::create,
        wire::delete_topics::API => topics::delete,
        wire::create_partitions::API => topics::add_partitions,
        wire::delete_records::API => topics::delete_records,
        wire::alter_partition_reassignments::API => topics::reassign,
        wire::elect_leaders::API => topics::elect_leaders,
        wire::alter_configs::API => settings::replace,
        wire::incremental_alter_configs::API => settings::change,
        wire::alter_client_quotas::API => settings::change_quotas,
        wire::create_acls::API => access::create_acls,
        wire::delete_acls::API => access::delete_acls,
        wire::alter_user_scram_credentials::API => access::change_users,
        wire::create_delegation_token::API => access::create_token,
        wire::renew_delegation_token::API => access::renew_token,
        wire::expire_delegation_token::API => access::expire_token,
        wire::delete_groups::API => groups::delete,
        wire::offset_delete::API => groups::delete_offsets,
        wire::alter_share_group_offsets::API => groups::reset_share_offsets,
        wire::delete_share_group_offsets::API => groups::delete_share_offsets,
        wire::update_features::API => cluster::change_features,
        wire::unregister_broker::API => cluster::unregister_broker,
        wire::unregister_controller::API => cluster::unregister_controller,
        wire::add_raft_voter::API => cluster::add_voter,
        wire::remove_raft_voter::API => cluster::remove_voter,
        ringlog_wire::mirror::ALTER => mirrors::alter,
        _ => return None,
    })
}

/// An administrative request whose lines wait for its response. If it is dropped before that, its
/// lines say that the outcome is unknown.
pub struct AuditedRequest {
    auditor: Auditor,
    /// `None` once the lines are written or not wanted.
    describe: Option<Describe>,
    api: &'static Api,
    version: i16,
    body: Vec<u8>,
    before: Arc<MetadataImage>,
    was_repeated: bool,
}

impl AuditedRequest {
    /// Whether the requests of this API are administrative changes.
    #[inline]
    pub fn applies_to(api: &Api) -> bool {
        describer(api).is_some()
    }

    /// Keeps what the lines need of `request`, or returns `None` if it is no administrative change.
    pub fn new(
        auditor: Auditor,
        request: &Request<'_>,
        before: Arc<MetadataImage>,
    ) -> Option<AuditedRequest> {
        let Request { api, version, body, .. } = *request;
        let describe = Some(describer(api)?);
        let body = body.to_vec();
        Some(AuditedRequest { auditor, describe, api, version, body, before, was_repeated: false })
    }

    /// Like [`AuditedRequest::new`], for a request that a broker has got.
    #[inline]
    pub(crate) fn on_broker(
        metadata: &MetadataCache,
        request: &Request<'_>,
    ) -> Option<AuditedRequest> {
        // The node's own requests travel without an envelope, so the controller audits them.
        if !AuditedRequest::applies_to(request.api) || *request.principal == Principal::OWN_NODE {
            return None;
        }
        AuditedRequest::new(metadata.auditor(request), request, Arc::clone(&metadata.image))
    }

    /// Writes the lines. `response` is the whole frame, or `None` if the outcome is unknown.
    pub fn finish(mut self, response: Option<&[u8]>) {
        self.write(response);
    }

    /// Writes no lines, because the request was not decided.
    pub fn discard(mut self) {
        self.describe = None;
    }

    /// Writes the lines when the handler's `outcome` has led to a reply, now or later.
    pub(crate) fn finish_with(mut self, outcome: HandlerOutcome) -> HandlerOutcome {
        match outcome {
            HandlerOutcome::Respond(response) => {
                self.finish(Some(&response.bytes));
                HandlerOutcome::Respond(response)
            }
            HandlerOutcome::RespondOffShard(mut job) => {
                job.is_audited = true;
                HandlerOutcome::RespondOffShard(job.then(|response| {
                    self.finish(Some(&response.bytes));
                    response
                }))
            }
            HandlerOutcome::Forward(mut wrapped, after) => {
                wrapped.envelope.is_audited = true;
                wrapped.bytes += self.body.len();
                HandlerOutcome::Forward(
                    wrapped,
                    Box::new(move |metadata, sent, result| {
                        self.was_repeated = sent.times_sent > 1;
                        self.finish_with(after(metadata, sent, result))
                    }),
                )
            }
            HandlerOutcome::CallCoordinators(mut call) => {
                call.respond = self.finish_after(call.respond);
                HandlerOutcome::CallCoordinators(call)
            }
            HandlerOutcome::CallPartitions(mut call) => {
                call.respond = self.finish_after(call.respond);
                HandlerOutcome::CallPartitions(call)
            }
            HandlerOutcome::Close(_) | HandlerOutcome::TooLarge(_) => {
                self.discard();
                outcome
            }
            HandlerOutcome::RespondAndCreate(..)
            | HandlerOutcome::RespondAndMove(..)
            | HandlerOutcome::FindOffsets(..)
            | HandlerOutcome::ReadShareOffsets(_)
            | HandlerOutcome::Diagnose(_)
            | HandlerOutcome::TakeProducerId(_) => {
                unreachable!("no handler of an audited API has this outcome")
            }
        }
    }

    fn finish_after<A: 'static>(self, respond: Respond<A>) -> Respond<A> {
        Box::new(|metadata, results| {
            let response = respond(metadata, results);
            self.finish(Some(&response.bytes));
            response
        })
    }

    fn write(&mut self, response: Option<&[u8]>) {
        let Some(describe) = self.describe.take() else { return };
        let with_header = response.and_then(|response| response.get(frame::SIZE_BYTES..));
        let parsed = with_header
            .and_then(|bytes| header::parse_response(self.api, self.version, bytes).ok());
        let exchange = Exchange {
            auditor: &self.auditor,
            version: self.version,
            request: &self.body,
            response: parsed.map(|(_, body)| body),
            before: &self.before,
            was_repeated: self.was_repeated,
        };
        let _ = log_writer::together(|| describe(&exchange));
    }
}

impl Drop for AuditedRequest {
    fn drop(&mut self) {
        self.write(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{ForwardingMode, TABLE};

    #[test]
    fn every_forwarded_api_is_audited_or_only_reads() {
        let forwarded = TABLE.iter().filter(|spec| spec.forwarding != ForwardingMode::Never);
        let unaudited = forwarded.filter(|spec| !AuditedRequest::applies_to(spec.api));
        let names = Vec::from_iter(unaudited.map(|spec| spec.api.name));
        assert_eq!(names, ["ListPartitionReassignments", "DescribeQuorum"]);
    }
}
