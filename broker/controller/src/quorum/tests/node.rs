//! One simulated controller: a [`Quorum`], its disk, and the duties of the controller thread.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_metadata::image::Voter;
use ringlog_metadata::snapshot::SnapshotId;
use ringlog_metadata::{ImageBuilder, MetadataImage, bootstrap, snapshot};
use ringlog_wire::api::fetch::{FetchRequest, FetchResponse};
use ringlog_wire::api::fetch_snapshot::FetchSnapshotResponse;
use ringlog_wire::api::quorum::EpochResponse;
use ringlog_wire::api::vote::VoteResponse;

use crate::quorum::*;

pub const CLUSTER_ID: &str = "cluster";
pub const FETCH_TIMEOUT_MS: i64 = 2000;

pub fn address(id: i32) -> HostPort {
    ("node".into(), id as u16)
}

#[derive(Clone, Debug)]
pub enum Body {
    Peer(PeerRequest),
    Log(LogRequest),
    Voted(VoteResponse),
    Told(EpochResponse),
    Fetched(FetchResponse),
    Part(FetchSnapshotResponse),
    /// The receiver's process was not running.
    Refused,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub from: i32,
    pub to: i32,
    /// Pairs a response with its request, as a connection does.
    pub call: u64,
    pub body: Body,
}

/// What survives a crash.
#[derive(Clone, Default)]
pub struct Disk {
    pub stored: StoredRaftState,
    image: Option<MetadataImage>,
}

impl Disk {
    fn apply(&mut self, op: DiskOp) {
        match op {
            DiskOp::Store(election) => self.stored.election = Some(election),
            // The node's own snapshot may have overtaken the writes of its log.
            DiskOp::Append(entry) if entry.last.offset <= self.stored.log.start().offset => {}
            DiskOp::Append(entry) => self.stored.log.push(entry),
            DiskOp::Truncate { last, flushed } => {
                self.stored.flushed = Some(flushed);
                self.stored.log.truncate(last.offset + 1);
            }
            DiskOp::Install(id, bytes) => self.keep_snapshot(id, bytes, false),
        }
    }

    fn keep_snapshot(&mut self, id: SnapshotId, bytes: Arc<[u8]>, keeps_log: bool) {
        let image = snapshot::decode(CLUSTER_ID, id, &bytes).unwrap();
        if keeps_log && self.stored.log.has(image.applied) {
            self.stored.log.drop_before(id.end_offset);
        } else {
            self.stored.log = MemoryLog::after(image.applied);
        }
        self.stored.snapshot = Some((id, bytes));
        self.stored.voters = image.quorum.voters.clone();
        self.image = Some(image);
    }
}

/// The state of a running process.
pub struct Process {
    pub quorum: Quorum,
    pub fold: ImageBuilder,
    /// The writes in progress, and when they end.
    work: Option<(DiskWork, i64)>,
    /// The request in flight on each link: its number, receiver, deadline and content. The key is
    /// the receiver for elections, and `None` for fetches.
    calls: BTreeMap<Option<i32>, (u64, i32, i64, Body)>,
    responses: Vec<Message>,
    fetches: Vec<(Message, FetchRequest, i64)>,
}

pub struct Node {
    pub key: ReplicaKey,
    pub disk: Disk,
    pub process: Option<Process>,
    /// How long the next writes take.
    pub disk_ms: i64,
    pub paused_until_ms: i64,
    pub static_voters: Vec<Voter>,
}

impl Node {
    pub fn as_voter(&self) -> Voter {
        let (host, port) = address(self.key.id);
        bootstrap::voter(self.key.id, self.key.directory, "CONTROLLER", &host, port)
    }

    pub fn start(&mut self, now_ms: i64, nodes: i32, seed: u64) {
        let config = QuorumConfig {
            cluster_id: CLUSTER_ID.into(),
            me: self.key,
            listener: "CONTROLLER".into(),
            address: address(self.key.id),
            bootstrap: (1..=nodes).map(address).collect(),
            static_voters: self.static_voters.clone(),
            fetch_timeout_ms: FETCH_TIMEOUT_MS,
            election_timeout_ms: 1000,
        };
        self.process = Some(Process {
            quorum: Quorum::new(now_ms, config, self.disk.stored.clone(), seed),
            fold: ImageBuilder::new(
                self.disk.image.clone().unwrap_or_else(|| MetadataImage::new(CLUSTER_ID)),
            ),
            work: None,
            calls: BTreeMap::new(),
            responses: Vec::new(),
            fetches: Vec::new(),
        });
    }

    /// Ends the process. Of the writes in progress, the first `kept` have reached the disk.
    pub fn crash(&mut self, kept: usize) {
        let work = self.process.take().and_then(|it| it.work);
        for op in work.into_iter().flat_map(|(it, _)| it.ops).take(kept) {
            self.disk.apply(op);
        }
    }

    /// Writes a snapshot of the committed records, unless the disk is busy.
    pub fn snapshot(&mut self) {
        let Some(process) = self.process.as_mut().filter(|it| it.work.is_none()) else { return };
        let image = process.fold.published();
        let known = self.disk.stored.snapshot.as_ref();
        let id = SnapshotId::of(image);
        if id.end_offset > known.map_or(0, |(id, _)| id.end_offset) {
            let bytes: Arc<[u8]> = snapshot::encode(image, 0).into();
            self.disk.keep_snapshot(id, Arc::clone(&bytes), true);
            process.quorum.snapshot_written(id, bytes);
        }
    }

    /// Runs one turn of the process, and adds what it sends to `out`.
    pub fn turn(&mut self, now_ms: i64, next_call: &mut u64, out: &mut Vec<Message>) {
        let Some(it) = &mut self.process else { return };
        if let Some((work, _)) = it.work.take_if(|(_, at_ms)| *at_ms <= now_ms) {
            for op in work.ops {
                self.disk.apply(op);
            }
            self.disk.stored.flushed = Some(work.flushed);
            self.disk.stored.commits = work.commits;
            it.quorum.disk_done(now_ms);
        }
        it.quorum.poll(now_ms);
        if let Some(image) = it.quorum.take_installed() {
            it.fold = ImageBuilder::new(image);
        }
        if let Some(work) = it.quorum.take_disk_work() {
            it.work = Some((work, now_ms + self.disk_ms));
        }
        if it.quorum.may_send() {
            out.append(&mut it.responses);
            it.fetches.retain(|(message_back, request, until_ms)| {
                let response = it.quorum.respond_to_fetch(now_ms, request, now_ms < *until_ms);
                let message =
                    response.map(|it| Message { body: Body::Fetched(it), ..message_back.clone() });
                message.map(|message| out.push(message)).is_none()
            });
        }
        it.send_requests(now_ms, next_call, out);
    }
}

impl Process {
    fn send_requests(&mut self, now_ms: i64, next_call: &mut u64, out: &mut Vec<Message>) {
        if self.calls.get(&None).is_some_and(|(_, _, deadline_ms, _)| *deadline_ms <= now_ms) {
            self.quorum.fetch_failed(now_ms, false);
        }
        let target = self.quorum.fetch_target().map(|(_, port)| i32::from(port));
        self.calls
            .retain(|link, (_, to, at_ms, _)| *at_ms > now_ms && link.or(target) == Some(*to));
        let mut requests = Vec::new();
        let is_due = self.quorum.fetch_due_ms().is_some_and(|at_ms| at_ms <= now_ms);
        if let Some(to) = target.filter(|_| is_due && !self.calls.contains_key(&None)) {
            requests.push((None, to, Body::Log(self.quorum.log_request(now_ms, 18))));
        }
        for to in self.quorum.voters().iter().map(|it| it.id).collect::<Vec<_>>() {
            if !self.calls.contains_key(&Some(to)) {
                let request = self.quorum.peer_request(now_ms, to);
                requests.extend(request.map(|it| (Some(to), to, Body::Peer(it))));
            }
        }
        for (link, to, body) in requests {
            *next_call += 1;
            self.calls.insert(link, (*next_call, to, now_ms + FETCH_TIMEOUT_MS, body.clone()));
            out.push(Message { from: self.quorum.config().me.id, to, call: *next_call, body });
        }
    }

    pub fn receive(&mut self, now_ms: i64, Message { from, to, call, body }: Message) {
        let quorum = &mut self.quorum;
        let message_back = |body| Message { from: to, to: from, call, body };
        let response = match body {
            Body::Peer(PeerRequest::Vote(it)) => Body::Voted(quorum.vote(now_ms, &it)),
            Body::Peer(PeerRequest::Begin(it)) => Body::Told(quorum.begin_epoch(now_ms, &it)),
            Body::Peer(PeerRequest::End(it)) => Body::Told(quorum.end_epoch(now_ms, &it)),
            Body::Log(LogRequest::Snapshot(mut it)) => {
                // Small parts make every download take several requests.
                it.max_bytes = 150;
                Body::Part(quorum.respond_to_fetch_snapshot(now_ms, &it))
            }
            Body::Log(LogRequest::Fetch(mut it)) => {
                it.max_bytes = it.max_bytes.min([1, 1 << 20][call as usize % 2]);
                quorum.fetch_arrived(now_ms, &mut it);
                let until_ms = now_ms + i64::from(it.max_wait_ms);
                return self.fetches.push((message_back(Body::Refused), it, until_ms));
            }
            response => return self.answered(now_ms, call, response),
        };
        self.responses.push(message_back(response));
    }

    fn answered(&mut self, now_ms: i64, call: u64, response: Body) {
        let Some((_, (_, to, _, request))) = self.calls.extract_if(.., |_, it| it.0 == call).next()
        else {
            return;
        };
        match (request, response) {
            (Body::Peer(PeerRequest::Vote(request)), Body::Voted(it)) => {
                self.quorum.vote_answered(now_ms, &request, &it)
            }
            (Body::Peer(request), Body::Told(it)) => {
                self.quorum.epoch_answered(now_ms, &request, to, &it)
            }
            (_, Body::Fetched(it)) => self.quorum.fetched(now_ms, &it).unwrap(),
            (_, Body::Part(it)) => self.quorum.snapshot_fetched(now_ms, &it).unwrap(),
            (Body::Log(_), _) => self.quorum.fetch_failed(now_ms, true),
            _ => {}
        }
    }
}
