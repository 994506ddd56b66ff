//! The probing client of the fault suites. Beside their load, it keeps writing a record to each
//! partition of its own topic, reading it back, and committing an offset.
//!
//! Whenever it has failed for [`OUTAGE`], `/health` of some node must say why.
//!
//! It also keeps [moving](ShardMover) the partitions of all topics between each broker's shards.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringlog_client::{BootstrapServers, BrokerClient, SecurityConfig, requests};
use ringlog_testkit::{Failure, eventually, http, now_ms};
use ringlog_wire::api::Api;
use ringlog_wire::api::create_topics::{self, CreateTopicsResponse};
use ringlog_wire::api::fetch::FetchResponse;
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorResponse};
use ringlog_wire::api::metadata::{self, MetadataResponse};
use ringlog_wire::api::offset_commit::OffsetCommitResponse;
use ringlog_wire::api::produce::ProduceResponse;
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::message::Message;
use serde_json::Value;

use crate::connection::{FETCH, INCOMPLETE, OFFSET_COMMIT, PRODUCE};
use crate::promises::Promises;
use crate::shard_moves::ShardMover;

/// The name of the topic, the group and the client.
const NAME: &str = "health-prober";
/// Each of three brokers or disks gets a partition.
const PARTITIONS: i32 = 3;
/// An outage of this length needs an explanation.
const OUTAGE: Duration = Duration::from_secs(30);
/// For how long `/health` may be ahead of the client, when an outage ends or changes its cause.
const GRACE: Duration = Duration::from_secs(3);
/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(500);
/// How long the client waits for a response.
const TIMEOUT: Duration = Duration::from_secs(6);
/// How long `/health` may take. It waits a second for a silent shard.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);
/// The newest version that asks for a single coordinator.
const FIND_COORDINATOR: Api = Api { max: 3, ..find_coordinator::API };

/// A running probing client. It stops when this is dropped.
pub struct Prober {
    stop: Sender<()>,
    thread: JoinHandle<Verdict>,
    movers: Vec<ShardMover>,
}

impl Prober {
    /// Creates the topic, and returns after the first good round. `nodes` are the HTTP addresses of
    /// all Ringlog nodes, and `properties` is the file of a client that has to log in.
    pub fn start(
        brokers: &[SocketAddr],
        nodes: Vec<SocketAddr>,
        properties: Option<&str>,
    ) -> Result<Prober, Failure> {
        let mut client = ProbingClient {
            settings: bootstrap(brokers[0], properties)?.with_timeout(TIMEOUT).with_client_id(NAME),
            brokers: brokers.iter().map(ToString::to_string).collect(),
            connections: BTreeMap::new(),
        };
        eventually(|| client.create_topic().and_then(|()| client.round()))?;
        // A wrong address would look like a dead node, and so explain every outage.
        nodes.iter().try_for_each(|node| http::get(*node, "/health").map(drop))?;
        let mover = |broker: &String| ShardMover::start(client.settings.at(broker.clone()));
        let movers = client.brokers.iter().map(mover).collect();
        let (stop, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let began = Instant::now();
            let mut verdict = Verdict::default();
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                match client.round() {
                    Ok(()) => verdict.succeeded(began.elapsed()),
                    Err(why) => {
                        let answers = Vec::from_iter(nodes.iter().filter_map(|it| health(*it)));
                        verdict.failed(began.elapsed(), &why.to_string(), &answers);
                    }
                }
            }
            verdict
        });
        Ok(Prober { stop, thread, movers })
    }

    /// Stops the client, and reports what it has seen.
    ///
    /// # Errors
    /// No node has explained a long outage.
    pub fn finish(self, promises: &mut Promises) -> Result<(), Failure> {
        drop(self.stop);
        let moves: u64 = self.movers.into_iter().map(ShardMover::finish).sum();
        promises.note("moves between shards", moves.to_string());
        let Verdict { good_rounds, longest, broken, .. } =
            self.thread.join().map_err(|_| "the probing client has panicked")?;
        let found = format!("{good_rounds} good rounds, longest outage {longest:.1?}");
        let promise = format!("/health explains outages of {OUTAGE:?}");
        promises.row("the probing client", found, promise, broken.is_none());
        broken.map_or(Ok(()), |why| Err(why.into()))
    }
}

/// How a client with this file of `properties` reaches a broker.
pub fn bootstrap(
    broker: SocketAddr,
    properties: Option<&str>,
) -> Result<BootstrapServers, Failure> {
    let security = properties.map(|file| SecurityConfig::read(file, drop)).transpose()?;
    let SecurityConfig { tls, credentials } = security.unwrap_or_default();
    Ok(BootstrapServers::new(&broker.to_string()).with_tls(tls).with_credentials(credentials))
}

/// The body of a node's `/health`, if it answers.
fn health(node: SocketAddr) -> Option<Value> {
    let (_, body) = http::get_within(node, "/health", HEALTH_TIMEOUT).ok()?;
    serde_json::from_str(&body).ok()
}

/// Judges the rounds. Times count from the first good round.
#[derive(Default)]
struct Verdict {
    good_rounds: u64,
    last_good: Duration,
    longest: Duration,
    /// Since when all rounds have failed without an explanation.
    unexplained_since: Option<Duration>,
    /// The first outage that has broken the promise.
    broken: Option<String>,
}

impl Verdict {
    fn succeeded(&mut self, now: Duration) {
        self.good_rounds += 1;
        self.last_good = now;
        self.unexplained_since = None;
    }

    /// `answers` come from the nodes that answer `/health`. A dead node explains nothing while
    /// another one answers, because that one has to notice what is missing.
    fn failed(&mut self, now: Duration, why: &str, answers: &[Value]) {
        let outage = now - self.last_good;
        self.longest = self.longest.max(outage);
        let explains = |body: &Value| body["reasons"].is_array() || body["status"] == "starting";
        if answers.is_empty() || answers.iter().any(explains) {
            self.unexplained_since = None;
        } else if now >= *self.unexplained_since.get_or_insert(now) + GRACE && outage >= OUTAGE {
            self.broken.get_or_insert(format!(
                "the probing client has failed for {outage:.0?} ({why}), but /health says {}",
                Value::from(answers)
            ));
        }
    }
}

struct ProbingClient {
    settings: BootstrapServers,
    /// The first one is asked for metadata.
    brokers: Vec<String>,
    connections: BTreeMap<String, BrokerClient>,
}

impl ProbingClient {
    /// The topic may exist from an earlier attempt. Any other error shows in the first round.
    fn create_topic(&self) -> Result<(), Failure> {
        let request = requests::create_topic(NAME, PARTITIONS, -1, []);
        let _: CreateTopicsResponse =
            BrokerClient::connect(&self.settings)?.call(&create_topics::API, &request)?;
        Ok(())
    }

    /// Like a real client, it turns to another broker after a failure.
    fn round(&mut self) -> Result<(), Failure> {
        self.write_read_and_commit().inspect_err(|_| {
            self.connections.clear();
            self.brokers.rotate_left(1);
        })
    }

    fn write_read_and_commit(&mut self) -> Result<(), Failure> {
        let any = self.brokers[0].clone();
        let cluster: MetadataResponse =
            self.call(&any, &metadata::API, &requests::metadata(&[NAME], false))?;
        for partition in &cluster.topics.first().ok_or(INCOMPLETE)?.partitions {
            let leader = cluster.brokers.iter().find(|it| it.node_id == partition.leader_id);
            let leader = leader.ok_or("a partition has no leader")?;
            self.write_and_read(
                &format!("{}:{}", leader.host, leader.port),
                partition.partition_index,
            )?;
        }
        let request = requests::find_coordinator(find_coordinator::KEY_GROUP, NAME);
        let FindCoordinatorResponse { host, port, .. } =
            self.call(&any, &FIND_COORDINATOR, &request)?;
        let request = requests::offset_commit(NAME, NAME, 0..PARTITIONS, 0, "");
        self.call(&format!("{host}:{port}"), &OFFSET_COMMIT, &request)
            .map(|_: OffsetCommitResponse| ())
    }

    fn write_and_read(&mut self, leader: &str, index: i32) -> Result<(), Failure> {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.push(now_ms(), None, Some(b"probe"), &[]);
        let request =
            requests::produce(NAME, [(index, batch.finish())], -1, TIMEOUT.as_millis() as i32);
        let response: ProduceResponse = self.call(leader, &PRODUCE, &request)?;
        let written = response.responses.first().and_then(|it| it.partition_responses.first());
        let request =
            requests::fetch(NAME, [(index, written.ok_or(INCOMPLETE)?.base_offset)], 1024);
        let response: FetchResponse = self.call(leader, &FETCH, &request)?;
        let read =
            response.responses.first().and_then(|it| it.partitions.first()?.records.as_ref());
        read.filter(|it| !it.is_empty()).ok_or("an acknowledged record cannot be read")?;
        Ok(())
    }

    /// Sends a request, and fails if the response has any error code.
    fn call<R: Message>(
        &mut self,
        broker: &str,
        api: &Api,
        request: &impl Message,
    ) -> Result<R, Failure> {
        let client = match self.connections.entry(broker.into()) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(new) => {
                new.insert(BrokerClient::connect(&self.settings.at(broker.into()))?)
            }
        };
        let response: R = client.call(api, request)?;
        match response.errors().into_iter().find(|code| !code.is_none()) {
            Some(code) => Err(format!("{broker} answers {} with {}", api.name, code.name()).into()),
            None => Ok(response),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Whether the promise is kept. Each phase has its seconds, and what the nodes say while the
    /// client fails. In a phase with `None`, the client succeeds.
    fn is_kept(phases: &[(usize, Option<&[Value]>)]) -> bool {
        let mut verdict = Verdict::default();
        let rounds = phases.iter().flat_map(|(seconds, it)| std::iter::repeat_n(it, *seconds));
        for (now, answers) in (1..).map(Duration::from_secs).zip(rounds) {
            match answers {
                Some(answers) => verdict.failed(now, "a timeout", answers),
                None => verdict.succeeded(now),
            }
        }
        verdict.broken.is_none()
    }

    #[test]
    fn a_long_outage_needs_an_explanation_for_as_long_as_it_lasts() {
        let nodes = [json!({"status": "healthy", "warnings": ["a"]}), json!({"reasons": ["b"]})];
        let healthy = Some(&nodes[..1]);
        let one_sick = Some(&nodes[..]);
        assert!(is_kept(&[(29, healthy), (1, None), (29, healthy)]));
        assert!(!is_kept(&[(30, healthy), (9, one_sick), (9, None)]), "the reason comes late");
        assert!(is_kept(&[(25, healthy), (60, one_sick), (2, healthy), (1, None)]));
        assert!(!is_kept(&[(60, one_sick), (5, healthy)]), "the reason goes early");
        assert!(is_kept(&[(60, Some(&[])), (60, Some(&[json!({"status": "starting"})]))]));
    }
}
