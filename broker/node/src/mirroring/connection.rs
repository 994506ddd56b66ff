//! A connection to a broker of a mirror's source, whose responses are not trusted.

use std::time::Duration;

use ringlog_net::link::{OutgoingLink, ResponseFrame};
use ringlog_net::resolver::{AddressResolver, ListenerSecurity};
use ringlog_partition::mirror::MirrorProblem;
use ringlog_wire::api::Api;
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ringlog_wire::message::Message;
use ringlog_wire::{Address, Uuid, mirror};

use crate::context::Context;

/// How long the source may stay silent after a request.
pub const TIMEOUT: Duration = Duration::from_secs(15);
/// Older versions of Metadata cannot forbid the creation of the topics that they name.
static METADATA: Api = Api { min: 4, ..metadata::API };
/// The most array elements of a response, which bounds its memory once it is decoded. A partition
/// with three replicas has seven of them in a Metadata response.
const ELEMENTS_MAX: usize = 500_000;

/// One connection. Its names are looked up in a cache of its own, so that a source which keeps
/// making up names leaves nothing behind.
pub struct SourceConnection {
    pub link: OutgoingLink,
    resolver: AddressResolver,
}

impl SourceConnection {
    /// A connection without an address.
    pub fn new() -> SourceConnection {
        let resolver = AddressResolver::for_other_cluster();
        SourceConnection { link: OutgoingLink::as_client(mirror::CLIENT_ID), resolver }
    }

    /// Sets where the next connection goes, and how it logs in. A new address closes the present
    /// connection.
    pub fn aim(&mut self, cx: &mut Context<'_>, address: Address, security: &ListenerSecurity) {
        if self.link.address() != Some(&address) {
            self.resolver = AddressResolver::for_other_cluster();
            self.link.set_address(cx.reactor, Some(address));
        }
        self.resolver.set_security(security.clone());
    }

    /// Closes the connection, and makes no other until [`SourceConnection::aim`] is called.
    pub fn disconnect(&mut self, cx: &mut Context<'_>) {
        self.link.set_address(cx.reactor, None);
    }

    /// Connects if there is work. Returns whether a request can be sent.
    ///
    /// # Errors
    /// No connection can be begun.
    pub fn poll(&mut self, cx: &mut Context<'_>, has_work: bool) -> Result<bool, MirrorProblem> {
        let failures = self.link.failures();
        let is_ready = self.link.poll(cx.reactor, &self.resolver, has_work);
        if self.link.failures() > failures {
            return Err(self.unreachable("its name cannot be resolved, or no socket can be opened"));
        }
        Ok(is_ready)
    }

    /// The problem of a partition whose connection has failed for this reason.
    pub fn unreachable(&self, why: &str) -> MirrorProblem {
        // The reason may quote the source, and is shown to the operator.
        let address = self.link.address().map(ToString::to_string).unwrap_or_default();
        MirrorProblem::Unreachable(format!("{address:.300}: {why:.300}"))
    }

    /// Asks for the cluster's id and brokers, and for the named topics.
    pub fn ask_metadata<'a>(&mut self, cx: &mut Context<'_>, names: impl Iterator<Item = &'a str>) {
        let topic =
            |name: &str| MetadataRequestTopic { topic_id: Uuid::ZERO, name: Some(name.into()) };
        let request = MetadataRequest {
            topics: Some(names.map(topic).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        self.link.send(cx.reactor, &METADATA, TIMEOUT, |_| request);
    }

    /// Decodes the response to [`SourceConnection::ask_metadata`].
    ///
    /// # Errors
    /// The response is not from the cluster `cluster_id`.
    pub fn metadata(
        &mut self,
        cx: &mut Context<'_>,
        frame: &ResponseFrame,
        cluster_id: Option<&str>,
    ) -> Result<MetadataResponse, MirrorProblem> {
        let response: MetadataResponse = self.decode(cx, frame)?;
        if Some(response.cluster_id.as_deref().unwrap_or_default()) != cluster_id {
            self.link.abort(cx.reactor, None);
            return Err(MirrorProblem::OtherCluster);
        }
        Ok(response)
    }

    /// Decodes a response.
    ///
    /// # Errors
    /// The response is malformed or too large. The connection is then closed.
    pub fn decode<R: Message>(
        &mut self,
        cx: &mut Context<'_>,
        frame: &ResponseFrame,
    ) -> Result<R, MirrorProblem> {
        R::read_at_most(frame.version, frame.body(), ELEMENTS_MAX).map_err(|error| {
            self.link.abort(cx.reactor, None);
            self.unreachable(&format!("its response to {} is invalid: {error}", frame.api.name))
        })
    }
}
