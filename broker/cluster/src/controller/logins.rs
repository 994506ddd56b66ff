//! Runs the [`ServerLogin`] of each connection to the controller listener, if that has SASL.
//!
//! Controllers must log in to each other before they can know what is committed. So after its
//! start, a controller checks SCRAM logins against the end of its own log. If that log has no
//! metadata yet, it uses the users with which a new cluster begins.
//!
//! Invariant: the users of `--add-user` and of `kafka-storage format` never count on a node whose
//! log has metadata. A restart therefore revives no deleted user and no old password.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use ringlog_config::{Config, random_uuid};
use ringlog_controller::decisions::users::{self, NodeUsers};
use ringlog_metadata::access::Principal;
use ringlog_metadata::access::login::{
    LoginContext, LoginEvent, LoginOutcome, LoginSettings, ServerLogin,
};
use ringlog_metadata::access::tokens::TokenKeys;
use ringlog_metadata::security::SecurityImage;
use ringlog_metadata::{MetadataImage, MetadataPosition};
use ringlog_metrics::limiter::LogLimiter;
use ringlog_metrics::login_events::record_login;
use ringlog_metrics::status::SharedStatus;
use ringlog_shard::{ConnId, Reactor};
use ringlog_wire::records::MetadataRecord;
use ringlog_wire::sasl::Secret;
use ringlog_wire::sasl::scram::ScramHash;
use rustc_hash::FxHashMap;

/// The records of a new cluster's users: those of `kafka-storage format`, and the one in
/// `--add-user`. The SCRAM users with which this node logs in to others come with the latter,
/// because no cluster could form without them.
pub fn first_users(config: &Config) -> Vec<MetadataRecord> {
    let mut records = config.logins.formatted_users.clone();
    if let Some((name, password)) = &config.logins.first_user {
        let mut all = config.cluster.scram_users();
        all.insert(name.clone(), password.clone());
        for (name, password) in &all {
            records.extend(users::first_user(name, password, random_uuid));
        }
    }
    records
}

/// What becomes of a frame.
pub enum LoginVerdict {
    /// The frame goes to its API.
    Admitted,
    /// The frame was a part of the login. It has this reply, and may have named the client.
    Answered(Vec<u8>, Option<Principal>),
    /// The connection must not be read any more. [`ControllerLogins::poll`] closes it.
    Refused,
}

struct DelayedResponse {
    due_ms: i64,
    conn: ConnId,
    response: Vec<u8>,
}

/// The logins of the controller listener.
pub struct ControllerLogins {
    settings: Option<Arc<LoginSettings>>,
    by_connection: FxHashMap<ConnId, (ServerLogin, IpAddr)>,
    /// The last replies to failed logins, ascending by the time at which they are due.
    delayed: VecDeque<DelayedResponse>,
    security: SecurityImage,
    /// It is random until the log has metadata.
    cluster_id: Arc<str>,
    /// The position in the log that `security` reflects.
    position: MetadataPosition,
    /// Until the controller has caught up, this has who has logged in, and against which
    /// credentials. Those may be outdated.
    early: Option<FxHashMap<ConnId, (Principal, SecurityImage)>>,
    /// The SCRAM users as whom this node logs in to others.
    own_users: BTreeMap<String, Secret>,
    token_keys: TokenKeys,
    status: Arc<SharedStatus>,
}

impl ControllerLogins {
    /// `initial` are the records with which a new cluster would begin.
    pub fn new(
        config: &Config,
        initial: &[MetadataRecord],
        status: Arc<SharedStatus>,
    ) -> ControllerLogins {
        ControllerLogins {
            settings: config.logins.of_controller.clone(),
            by_connection: FxHashMap::default(),
            delayed: VecDeque::new(),
            security: SecurityImage::of_users(initial),
            cluster_id: random_uuid().to_string().into(),
            position: MetadataPosition::START,
            early: Some(FxHashMap::default()),
            own_users: config.cluster.scram_users(),
            token_keys: TokenKeys::default(),
            status,
        }
    }

    /// Takes the credentials of `image`, unless they are older than the present ones. In a later
    /// epoch, a shorter log is newer, because the rest was truncated.
    pub fn follow(&mut self, image: &MetadataImage) {
        let is_newer = image.applied.offset > self.position.offset
            || image.applied.epoch > self.position.epoch;
        if self.settings.is_some() && is_newer && image.metadata_version().is_some() {
            self.security = image.security.clone();
            self.position = image.applied;
            self.cluster_id = Arc::clone(&image.cluster_id);
        }
    }

    /// Call this when the controller has caught up. The first call returns the connections that
    /// have logged in with a credential that was outdated, or with a delegation token.
    pub fn take_outdated(&mut self) -> Vec<ConnId> {
        let is_outdated = |(_, (who, then)): &(ConnId, (Principal, SecurityImage))| {
            let differs = |hash: ScramHash| {
                then.scram_credential(&who.name, hash.id())
                    != self.security.scram_credential(&who.name, hash.id())
            };
            who.is_token || [ScramHash::Sha256, ScramHash::Sha512].into_iter().any(differs)
        };
        self.early.take().into_iter().flatten().filter(is_outdated).map(|it| it.0).collect()
    }

    /// The SCRAM users of this node, and of the connections for which `is_node` holds.
    pub fn node_users(&self, is_node: impl Fn(ConnId) -> bool) -> NodeUsers {
        let of_nodes = self.by_connection.iter().filter(|(conn, _)| is_node(**conn));
        let others = of_nodes.filter_map(|(_, (login, _))| login.scram_user());
        NodeUsers { own: self.own_users.clone(), others: others.map(str::to_string).collect() }
    }

    /// Demands a login of a new connection if the listener has SASL.
    pub fn accepted(&mut self, conn: ConnId, peer: IpAddr) {
        self.by_connection
            .extend(self.settings.clone().map(|it| (conn, (ServerLogin::new(it), peer))));
    }

    /// Drops the login of a connection that has ended, or that needs none.
    pub fn forget(&mut self, conn: ConnId) {
        self.by_connection.remove(&conn);
        if let Some(early) = &mut self.early {
            early.remove(&conn);
        }
    }

    /// The size limit of the connection's next frame in bytes, while it has yet to log in.
    pub fn frame_bytes_max(&self, conn: ConnId) -> Option<usize> {
        self.by_connection.get(&conn)?.0.frame_bytes_max().map(|bytes| bytes as usize)
    }

    /// Decides about a frame, which is without its size.
    pub fn guard<M: Send + 'static>(
        &mut self,
        reactor: &Reactor<M>,
        conn: ConnId,
        frame: &[u8],
        lines: &mut LogLimiter,
    ) -> LoginVerdict {
        let Some((login, peer)) = self.by_connection.get_mut(&conn) else {
            return LoginVerdict::Admitted;
        };
        let now_ms = reactor.steady_ms();
        if login.admits(now_ms, frame) {
            login.served(frame);
            return LoginVerdict::Admitted;
        }
        let mut context = LoginContext {
            now_ms,
            wall_time: reactor.wall_time(),
            security: &self.security,
            cluster_id: &self.cluster_id,
            token_keys: &mut self.token_keys,
            random: random_uuid,
        };
        let LoginOutcome { response, closes, event } = login.advance(&mut context, frame);
        if let Some(event) = &event {
            record_login(event, &login.settings().listener, *peer, &self.status, lines);
        }
        match event {
            _ if closes => {
                // The time must lie ahead, or no timer would be set for it.
                let due_ms = now_ms + login.settings().failure_delay_ms.max(1);
                self.delayed.push_back(DelayedResponse { due_ms, conn, response });
                LoginVerdict::Refused
            }
            Some(LoginEvent::LoggedIn(principal)) => {
                if let Some(early) = &mut self.early {
                    early.insert(conn, (principal.clone(), self.security.clone()));
                }
                LoginVerdict::Answered(response, Some(principal))
            }
            _ => LoginVerdict::Answered(response, None),
        }
    }

    /// Closes the connections whose login has failed or takes too long.
    pub fn poll<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, lines: &mut LogLimiter) {
        while self.deadline_ms().is_some_and(|due_ms| due_ms <= reactor.steady_ms())
            && let Some(DelayedResponse { conn, response, .. }) = self.delayed.pop_front()
        {
            reactor.send(conn, &response);
            reactor.close(conn);
        }
        for (conn, (login, peer)) in &mut self.by_connection {
            if let Some(event) = login.check_time(reactor.steady_ms()) {
                record_login(&event, &login.settings().listener, *peer, &self.status, lines);
                reactor.abort(*conn);
            }
        }
    }

    /// When the next delayed reply is due, on the steady clock.
    pub fn deadline_ms(&self) -> Option<i64> {
        self.delayed.front().map(|it| it.due_ms)
    }
}
