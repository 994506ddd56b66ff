//! Carries the requests of the [`RetentionCheck`] to the other brokers, one broker at a time, and
//! saves their answers in the data directory. The same connections show their [`Reachability`].

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_metadata::MetadataImage;
use ringlog_metadata::cluster::balance;
use ringlog_metadata::cluster::holds::RetentionHolds;
use ringlog_metadata::cluster::reachability::Reachability;
use ringlog_metadata::cluster::retention_check::{
    RETENTION_REPORTS_FILE, RetentionCheck, RetentionReports,
};
use ringlog_net::link::{LinkDestination, OutgoingLink};
use ringlog_shard::CloseReason;
use ringlog_shard::fs::DataDir;
use ringlog_wire::Address;
use ringlog_wire::api::describe_configs;

use crate::membership::handle::{ClusterHandle, MembershipMessage, MembershipReactor, TICK};

/// How long the retention check waits for one broker before it asks the next one.
const TURN: Duration = Duration::from_secs(5);

/// The broker that is being asked.
#[derive(Clone, Copy)]
struct PeerQuery {
    broker: i32,
    epoch: i64,
    ends_at: Instant,
    /// Whether the broker has sent a response, or a connection to it has failed.
    has_outcome: bool,
}

/// The retention check, its connection and its file.
pub struct RetentionChecker {
    pub link: OutgoingLink,
    pub reachability: Reachability,
    /// Whether the controller had a plan for moving replicas at the last poll.
    had_plan: bool,
    retention_check: RetentionCheck,
    turn: Option<PeerQuery>,
    /// Whether an answer has arrived since the holds were last computed.
    has_news: bool,
    /// The holds that the shards have.
    published: Arc<RetentionHolds>,
    data: DataDir,
    /// What the file holds, or is about to hold. `None` after a failed write.
    saved: Option<RetentionReports>,
    is_saving: bool,
    /// Whether the last write has failed. Only the first failure in a row is logged.
    has_failed: bool,
}

impl RetentionChecker {
    /// `reports` are those in the file in `data`.
    pub fn new(node_id: i32, data: DataDir, reports: RetentionReports) -> RetentionChecker {
        RetentionChecker {
            link: OutgoingLink::to_broker("settings", node_id),
            reachability: Reachability::new(node_id),
            had_plan: false,
            retention_check: RetentionCheck::new(node_id, reports.clone()),
            turn: None,
            has_news: true,
            published: Arc::new(RetentionHolds::before_check()),
            data,
            saved: Some(reports),
            is_saving: false,
            has_failed: false,
        }
    }

    /// Goes on with the retention check. Returns the holds for the shards if they have changed.
    pub fn poll(
        &mut self,
        reactor: &mut MembershipReactor,
        cluster: &ClusterHandle,
        image: &MetadataImage,
        is_tick: bool,
    ) -> Option<Arc<RetentionHolds>> {
        self.reachability.follow(image);
        let has_plan = balance::is_active(image);
        if has_plan && !self.had_plan {
            // The plan must not rely on answers that may be a minute old.
            self.retention_check.begin_round(reactor.steady_ms());
            self.reachability.forget_answers();
            self.has_news = true;
        }
        self.had_plan = has_plan;
        let is_due = std::mem::take(&mut self.has_news) || is_tick;
        if is_due && self.turn.is_none_or(|turn| turn.ends_at <= reactor.now()) {
            self.begin_turn(reactor, &cluster.settings.listener, image);
        }
        let is_ready = self.link.poll(reactor, &cluster.resolver, self.turn.is_some());
        if is_ready && let Some(turn) = self.turn {
            self.link.send(reactor, &describe_configs::API, TURN, |_| {
                RetentionCheck::request(turn.broker)
            });
        }
        if !is_due {
            return None;
        }
        self.save(reactor);
        let holds = self.retention_check.holds(reactor.steady_ms(), image);
        (holds != *self.published).then(|| {
            self.published = Arc::new(holds);
            Arc::clone(&self.published)
        })
    }

    fn begin_turn(
        &mut self,
        reactor: &mut MembershipReactor,
        listener: &str,
        image: &MetadataImage,
    ) {
        if self.turn.is_some_and(|turn| !turn.has_outcome) {
            // No connection was even begun, or it has stayed silent.
            let why = match self.link.address() {
                None => format!("it has no listener named {listener}"),
                Some(_) if self.link.is_down() => "its name has no address, or no route".into(),
                Some(_) => "it does not answer".into(),
            };
            self.note_failure(reactor, why);
        }
        let chosen = self.retention_check.choose(reactor.steady_ms(), image);
        let endpoint = chosen.and_then(|broker| broker.endpoint(listener));
        let address = endpoint.map(|it| Address { host: it.host.clone(), port: it.port });
        let ends_at = reactor.now() + TURN;
        self.turn = chosen.map(|peer| PeerQuery {
            broker: peer.id,
            epoch: peer.epoch,
            ends_at,
            has_outcome: false,
        });
        let to =
            address.zip(chosen).map(|(at, it)| LinkDestination::node(at, &image.cluster_id, it.id));
        self.link.set_destination(reactor, to);
    }

    /// Takes bytes from the broker that is being asked.
    pub fn received(&mut self, reactor: &mut MembershipReactor, bytes: &[u8]) {
        let Some(response) = self.link.received(reactor, bytes) else { return };
        if let Some(turn) = &mut self.turn {
            turn.has_outcome = true;
            self.reachability.answered(turn.broker, turn.epoch);
        }
        let outcome = self.turn.zip(self.link.decode(reactor, &response));
        if outcome
            .is_some_and(|(turn, it)| self.retention_check.answered(turn.broker, turn.epoch, &it))
        {
            self.turn = None;
            self.has_news = true;
        } else {
            self.link.pause(reactor.now() + TICK);
        }
    }

    /// The connection has ended.
    pub fn closed(&mut self, reactor: &MembershipReactor, why: CloseReason) {
        if let Some(fault) = self.link.closed(reactor.now(), why) {
            self.note_failure(reactor, fault);
        }
    }

    fn note_failure(&mut self, reactor: &MembershipReactor, why: String) {
        if let Some(turn) = &mut self.turn {
            turn.has_outcome = true;
            self.reachability.failed(reactor.steady_ms(), turn.broker, turn.epoch, why);
        }
    }

    fn save(&mut self, reactor: &mut MembershipReactor) {
        let reports = self.retention_check.reports();
        if self.is_saving || self.saved.as_ref() == Some(reports) {
            return;
        }
        self.saved = Some(reports.clone());
        self.is_saving = true;
        let data = self.data.clone();
        let text = reports.render();
        reactor.blocking(Box::new(move || {
            MembershipMessage::RetentionReportsSaved(
                data.replace(RETENTION_REPORTS_FILE, text.as_bytes()),
            )
        }));
    }

    /// A write of the file has ended. One that has failed is repeated at the next tick.
    pub fn saved(&mut self, result: io::Result<()>) {
        if !self.has_failed
            && let Err(error) = &result
        {
            tracing::warn!(%error, "{RETENTION_REPORTS_FILE} cannot be written: retrying");
        }
        self.is_saving = false;
        self.has_failed = result.is_err();
        self.saved.take_if(|_| result.is_err());
    }
}
