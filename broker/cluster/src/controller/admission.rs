//! Applies the limits on connections to the controller listener, and tells nodes from clients.
//!
//! The limits must not shut the cluster's nodes out, but a new connection has yet to show who it
//! is. So a connection beyond a limit stays for a short time *on trial*.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use ringlog_api::right::RequiredRight;
use ringlog_api::table;
use ringlog_api::table::ListenerKind;
use ringlog_config::Config;
use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::acls::Acls;
use ringlog_metadata::access::{AclOperation, Authorizer, ClientRights, Principal, Resource};
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_net::connections::{ConnectionLimits, ConnectionQuotas};
use ringlog_shard::{ConnId, probe};

/// Clients get 1 in this many file descriptors, because a broker in the process needs the rest.
const DESCRIPTOR_SHARE: u64 = 8;
/// The most connections on trial.
const TRIALS_MAX: usize = 128;
/// How long a trial lasts. A TLS handshake and a login have to fit into it.
const TRIAL_MS: i64 = 5000;

struct UnprovenConnection {
    conn: ConnId,
    peer: IpAddr,
    until_ms: i64,
}

/// Counts the connections that are not known to come from nodes.
pub struct ConnectionAdmission {
    connections: ConnectionQuotas,
    /// The oldest comes first.
    trials: VecDeque<UnprovenConnection>,
    authorizer: Option<Arc<Authorizer>>,
    /// `None` until the controller has caught up. Only super users have rights before that.
    acls: Option<Arc<Acls>>,
    node_id: i32,
}

/// Whether only brokers and controllers use the API with this key.
pub fn is_for_nodes(key: i16) -> bool {
    let right = table::find(ListenerKind::Controller, key).map(|spec| spec.controller_right);
    matches!(right, Some(RequiredRight::Cluster([AclOperation::ClusterAction], _)))
}

impl ConnectionAdmission {
    pub fn new(config: &Config) -> ConnectionAdmission {
        let descriptors = (probe::raise_open_files() / DESCRIPTOR_SHARE) as usize;
        ConnectionAdmission {
            connections: ConnectionQuotas::new(ConnectionLimits::new(
                &config.defaults,
                descriptors,
            )),
            trials: VecDeque::new(),
            authorizer: config.authorizer.clone(),
            acls: None,
            node_id: config.node_id,
        }
    }

    /// Takes the dynamic limits and the ACLs. Returns whether the ACLs have changed.
    pub fn follow(&mut self, image: &MetadataImage) -> bool {
        let statics = &BTreeMap::new();
        let node_id = self.node_id;
        self.connections.reconfigure(ConfigSources { image, statics, node_id });
        self.acls.replace(Arc::clone(&image.acls)).is_none_or(|old| !Arc::ptr_eq(&old, &image.acls))
    }

    /// Whether a peer has ClusterAction, as every node does.
    pub fn may_be_node(&self, principal: &Principal, host: IpAddr) -> bool {
        self.authorizer.as_deref().is_none_or(|authorizer| match self.acls.as_deref() {
            Some(acls) => ClientRights { authorizer, acls, principal, host }
                .allows(AclOperation::ClusterAction, Resource::CLUSTER),
            None => authorizer.is_super_user(principal),
        })
    }

    /// Counts a connection, or begins its trial. Returns a connection that has to make room: the
    /// oldest from the address with the most trials, so that a flood displaces only itself.
    pub fn enter(&mut self, now_ms: i64, conn: ConnId, peer: IpAddr) -> Option<ConnId> {
        self.connections.enter(peer).err()?;
        self.trials.push_back(UnprovenConnection { conn, peer, until_ms: now_ms + TRIAL_MS });
        if self.trials.len() <= TRIALS_MAX {
            return None;
        }
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for it in &self.trials {
            *counts.entry(it.peer).or_default() += 1;
        }
        self.trials.iter().rev().max_by_key(|it| counts[&it.peer]).map(|it| it.conn)
    }

    /// A connection has ended, or has turned out to be a node's.
    pub fn leave(&mut self, conn: ConnId, peer: IpAddr) {
        if self.is_on_trial(conn) {
            self.trials.retain(|it| it.conn != conn)
        } else {
            self.connections.leave(peer)
        }
    }

    pub fn is_on_trial(&self, conn: ConnId) -> bool {
        self.trials.iter().any(|it| it.conn == conn)
    }

    /// The connections whose trial is over.
    pub fn overdue(&self, now_ms: i64) -> impl Iterator<Item = ConnId> {
        self.trials.iter().take_while(move |it| it.until_ms <= now_ms).map(|it| it.conn)
    }
}
