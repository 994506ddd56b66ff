//! DescribeActivity, which is [Ringlog's own](ringlog_wire::activity). A broker answers from the
//! last measurements of its own shards, so a client asks all brokers.
//!
//! A user without Describe on the cluster sees only its own clients, and an anonymous one none.

use std::collections::BTreeMap;

use ringlog_metadata::access::{AclOperation, Principal, Resource};
use ringlog_metrics::activity::{ByClient, MeasuredConnection, ShardActivity, Traffic};
use ringlog_wire::Uuid;
use ringlog_wire::activity::{
    ClientActivity, ConnectionActivity, DescribeActivityRequest, DescribeActivityResponse,
    PartitionActivity, TopicActivity, TrafficRates,
};

use crate::{AuthorizedView, HandlerOutcome, Request};

/// How many clients a response keeps apart.
const CLIENTS_MAX: usize = 20_000;

/// Whose clients a user may see.
#[derive(Clone, Copy)]
enum VisibleUsers<'a> {
    All,
    Own(&'a str),
    None,
}

impl VisibleUsers<'_> {
    /// `None` stands for a sum of several users.
    fn contains(self, user: Option<&str>) -> bool {
        match self {
            VisibleUsers::All => true,
            VisibleUsers::Own(own) => user == Some(own),
            VisibleUsers::None => false,
        }
    }
}

/// Answers a DescribeActivity request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: DescribeActivityRequest,
) -> HandlerOutcome {
    let visible = if view.guard.allows(AclOperation::Describe, Resource::CLUSTER) {
        VisibleUsers::All
    } else if *request.principal == Principal::ANONYMOUS {
        VisibleUsers::None
    } else {
        VisibleUsers::Own(&request.principal.name)
    };
    let activity = view.activity();
    let shards = Vec::from_iter(activity.recent());
    let mut response = DescribeActivityResponse {
        missing_shards: view.config().shards.saturating_sub(shards.len()) as i32,
        hides_other_users: !matches!(visible, VisibleUsers::All),
        ..Default::default()
    };
    if body.include_traffic {
        response.clients = clients(&shards, visible);
        response.topics = topics(&shards, view);
    }
    for shard in &shards {
        for measured in &shard.connections {
            let is_wanted = match measured.throttled_by {
                Some(_) => body.include_throttled,
                None => body.include_unthrottled,
            };
            if is_wanted && visible.contains(Some(&measured.identity.user)) {
                response.connections.push(connection(shard, measured));
            }
        }
    }
    HandlerOutcome::Respond(request.response_target().respond(&response))
}

fn clients(shards: &[&ShardActivity], visible: VisibleUsers<'_>) -> Vec<ClientActivity> {
    let mut parts = Vec::new();
    for shard in shards {
        for MeasuredConnection { identity, traffic, .. } in &shard.connections {
            if *traffic != Traffic::default() {
                let key = (Some(identity.user.clone()), Some(identity.client_id.clone()));
                parts.push((key, traffic.rates(shard.length_ms)));
            }
        }
        let ended = shard.ended.iter();
        parts.extend(ended.map(|(key, traffic)| (key.clone(), traffic.rates(shard.length_ms))));
    }
    parts.retain(|((user, _), _)| visible.contains(user.as_deref()));
    if parts.len() > CLIENTS_MAX {
        // The first ones keep their names.
        let bytes = |rates: &TrafficRates| rates.bytes_in + rates.bytes_out;
        parts.sort_unstable_by(|(_, one), (_, other)| bytes(other).total_cmp(&bytes(one)));
    }
    let mut sums = ByClient::<TrafficRates, CLIENTS_MAX>::default();
    for (key, rates) in parts {
        sums.add(key, &rates);
    }
    let clients = sums.iter().map(|((user, client_id), rates)| ClientActivity {
        user: user.as_deref().map(String::from),
        client_id: client_id.as_deref().map(String::from),
        rates: rates.clone(),
    });
    clients.collect()
}

fn topics(shards: &[&ShardActivity], view: &AuthorizedView<'_>) -> Vec<TopicActivity> {
    let mut by_topic = BTreeMap::<Uuid, Vec<PartitionActivity>>::new();
    for shard in shards {
        for (partition, traffic) in &shard.partitions {
            let rates = traffic.rates(shard.length_ms);
            let activity = PartitionActivity { index: partition.index, rates };
            by_topic.entry(partition.topic).or_default().push(activity);
        }
    }
    let mut topics = Vec::new();
    for (id, partitions) in by_topic {
        if let Some(name) = view.describable_name(id) {
            topics.push(TopicActivity { name: name.into(), partitions });
        }
    }
    topics
}

fn connection(shard: &ShardActivity, measured: &MeasuredConnection) -> ConnectionActivity {
    let MeasuredConnection { identity, traffic, throttled_by } = measured;
    ConnectionActivity {
        address: identity.peer.to_string(),
        listener: identity.listener.clone(),
        user: identity.user.to_string(),
        client_id: identity.client_id.to_string(),
        software: identity.software.clone(),
        age_ms: shard.ended_ms - identity.opened_ms,
        throttled_by: throttled_by.map(|quota| quota.name().into()),
        rates: traffic.rates(shard.length_ms),
    }
}
