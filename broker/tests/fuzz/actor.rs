//! A client that plays one role after another: a producer, a member of a group, an administrator.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::time::Duration;

use fastrand::Rng;
use ringlog_testkit::schema::{self, Schema};
use ringlog_wire::api::{self, API_LIST};
use ringlog_wire::client::encode_request;
use ringlog_wire::header;

use crate::knowledge::Knowledge;
use crate::values::{PlantedText, Values, word};

/// How many requests an actor sends in one role.
const REQUESTS_PER_ROLE: usize = 40;
/// How long an actor waits for a response before it closes its connection. That is no failure,
/// because a request may ask for any wait.
const WAIT: Duration = Duration::from_millis(700);

/// The groups that each role uses, and the requests that it sends, roughly in this order.
const ROLES: &[(&str, &str)] = &[
    ("mixed", "InitProducerId Produce Produce Produce ListOffsets Fetch Fetch"),
    (
        "classic offsets",
        "InitProducerId AddPartitionsToTxn Produce AddOffsetsToTxn TxnOffsetCommit EndTxn \
         AddPartitionsToTxn Produce Produce DescribeTransactions EndTxn OffsetDelete",
    ),
    (
        "classic mixed",
        "JoinGroup JoinGroup SyncGroup Heartbeat OffsetCommit OffsetFetch Heartbeat JoinGroup \
         SyncGroup DescribeGroups LeaveGroup",
    ),
    ("consumer mixed", "ConsumerGroupHeartbeat"),
    (
        "consumer mixed",
        "ConsumerGroupHeartbeat ConsumerGroupHeartbeat OffsetCommit ConsumerGroupHeartbeat \
         OffsetFetch ConsumerGroupDescribe",
    ),
    (
        "share",
        "ShareGroupHeartbeat ShareFetch Produce ShareFetch ShareAcknowledge Produce ShareFetch \
         ShareGroupHeartbeat ShareGroupDescribe",
    ),
    (
        "share idle",
        "AlterShareGroupOffsets InitializeShareGroupState ReadShareGroupState \
         WriteShareGroupState ShareFetch ShareAcknowledge DescribeShareGroupOffsets \
         DeleteShareGroupOffsets DeleteGroups",
    ),
    (
        "streams-1 streams-2",
        "StreamsGroupHeartbeat StreamsGroupHeartbeat StreamsGroupHeartbeat OffsetCommit \
         StreamsGroupDescribe",
    ),
    (
        "consumer share streams-1",
        "CreateTopics DescribeConfigs IncrementalAlterConfigs CreatePartitions DescribeLogDirs \
         AlterReplicaLogDirs CreateDelegationToken RenewDelegationToken ExpireDelegationToken",
    ),
];
/// The roles of other nodes, which may take this node out of service.
const NODE_ROLES: &[(&str, &str)] = &[
    (
        "mixed",
        "BrokerRegistration BrokerHeartbeat CreateTopics Metadata AlterPartition Metadata \
         AlterPartition AssignReplicasToDirs AllocateProducerIds AlterPartitionReassignments \
         Fetch BrokerHeartbeat Produce Fetch Envelope ElectLeaders UnregisterBroker",
    ),
    (
        "mixed",
        "DescribeQuorum Vote ControllerRegistration FetchSnapshot UpdateRaftVoter \
         AddRaftVoter RemoveRaftVoter UpdateFeatures BeginQuorumEpoch EndQuorumEpoch",
    ),
];
/// The requests that only those roles send, although brokers serve them.
const OF_NODES: &[&str] = &["UnregisterBroker", "UpdateFeatures"];

/// The node under test.
#[derive(Clone, Copy)]
pub struct Target {
    pub broker: SocketAddr,
    pub controller: SocketAddr,
    /// Whether the node will not have to start again, so that [`NODE_ROLES`] are allowed.
    pub is_expendable: bool,
}

/// What has become of the requests of one API.
#[derive(Default)]
pub struct Count {
    pub sent: u64,
    /// Requests that were not spoiled, and whose responses had no error at any level.
    pub succeeded: u64,
    /// Requests in which fields were given odd values.
    pub spoiled: u64,
    pub unanswered: u64,
    /// How often each error was the first in a response.
    pub errors: BTreeMap<&'static str, u64>,
}

/// The counts by the API's name.
pub type Counts = BTreeMap<&'static str, Count>;

/// One client.
pub struct Actor<'a> {
    random: Rng,
    known: Knowledge,
    connections: BTreeMap<SocketAddr, TcpStream>,
    counts: &'a Mutex<Counts>,
}

/// The schema of the API with this name.
pub fn named(name: &str) -> &'static Schema {
    schema::ALL.iter().find(|it| it.api.name == name).expect("the name of an API")
}

impl<'a> Actor<'a> {
    pub fn new(random: Rng, counts: &'a Mutex<Counts>) -> Actor<'a> {
        Actor { random, known: Knowledge::default(), connections: BTreeMap::new(), counts }
    }

    /// Plays a random role. It skips some of the role's requests, and sends others in between.
    pub fn play(&mut self, target: Target) {
        let is_node = target.is_expendable && self.random.u8(..6) == 0;
        let (groups, script) =
            self.random.choice(if is_node { NODE_ROLES } else { ROLES }).unwrap();
        self.begin_role(target, groups, is_node);
        let mut script = script.split(' ').cycle();
        for _ in 0..REQUESTS_PER_ROLE {
            let any = self.random.choice(API_LIST).unwrap().name;
            let name = match self.random.u8(..20) {
                0..5 if !OF_NODES.contains(&any) => any,
                5 => script.nth(self.random.usize(..8)).unwrap(),
                _ => script.next().unwrap(),
            };
            self.call(target, named(name));
        }
    }

    /// Sends one request for each text field of an API, with `text` in that field. Returns the
    /// number of these fields.
    pub fn plant_in_each_field(&mut self, target: Target, schema: &Schema, text: &str) -> usize {
        self.begin_role(target, "mixed", false);
        let has_found_field = |position: &usize| {
            let to = self.connect(target, schema);
            let planted = PlantedText { text, position: *position };
            self.exchange(to, schema, Some(planted)).is_none()
        };
        (0..).take_while(has_found_field).count()
    }

    fn begin_role(&mut self, target: Target, groups: &str, is_node: bool) {
        let group = word(&mut self.random, groups);
        self.known.begin_role(&mut self.random, group, is_node);
        self.connections.clear();
        for name in ["CreateTopics", "FindCoordinator", "Metadata"] {
            self.call(target, named(name));
        }
    }

    fn call(&mut self, target: Target, schema: &Schema) {
        let to = self.connect(target, schema);
        self.exchange(to, schema, None);
    }

    /// Connects to the listener that serves an API, and logs in if that is needed.
    fn connect(&mut self, target: Target, schema: &Schema) -> SocketAddr {
        let is_direct = self.known.is_node && self.random.u8(..8) == 0;
        let is_for_broker = api::find(schema.api.key).is_some() && !is_direct;
        let to = if is_for_broker { target.broker } else { target.controller };
        if !self.connections.contains_key(&to) {
            // The round notices a node that has ended.
            let Ok(stream) = TcpStream::connect_timeout(&to, WAIT) else { return to };
            stream.set_read_timeout(Some(WAIT)).expect("a timeout");
            self.connections.extend([(to, stream)]);
            if is_for_broker {
                self.exchange(to, named("SaslHandshake"), None);
                self.exchange(to, named("SaslAuthenticate"), None);
            }
        }
        to
    }

    /// Sends a request and reads its response. Returns `planted` if no field has taken it.
    fn exchange<'t>(
        &mut self,
        to: SocketAddr,
        schema: &Schema,
        mut planted: Option<PlantedText<'t>>,
    ) -> Option<PlantedText<'t>> {
        let Some(stream) = self.connections.get_mut(&to) else { return planted };
        let api = schema.api;
        // A failed login is answered late, and costs the connection.
        let is_careful =
            planted.is_some() || api.name.starts_with("Sasl") && self.random.u8(..10) > 0;
        let is_newest = is_careful || self.random.u8(..3) > 0;
        let version = if is_newest { api.max } else { self.random.i16(api.versions()) };
        let may_spoil = !is_careful && self.random.u8(..3) == 0;
        let mut values = Values::new(api.name, &self.known, &mut self.random, may_spoil);
        values.planted = planted;
        let body = (schema.request)(version, &mut |path, field| values.fill(path, field));
        planted.take_if(|_| values.planted.is_none());
        let Values { is_spoiled, trace, .. } = values;
        let frame = encode_request(api, version, 1, Some("fuzz"), |out| out.extend(body));
        let outcome = send_and_receive(stream, &frame).map(|frame| {
            let (_, body) = header::parse_response(api, version, &frame).expect("a header");
            self.known.learn(schema, version, body)
        });
        if let Some(trace) = trace {
            println!("{} v{version}{trace} -> {outcome:?}", api.name);
        }
        let mut counts = self.counts.lock().unwrap();
        let count = counts.entry(api.name).or_default();
        count.sent += 1;
        count.spoiled += u64::from(is_spoiled);
        match outcome {
            Ok(None) => count.succeeded += u64::from(!is_spoiled),
            Ok(Some(error)) => *count.errors.entry(error.name()).or_default() += 1,
            Err(_) => {
                count.unanswered += 1;
                self.connections.remove(&to);
            }
        }
        planted
    }
}

fn send_and_receive(stream: &mut TcpStream, frame: &[u8]) -> io::Result<Vec<u8>> {
    stream.write_all(frame)?;
    ringlog_client::read_frame(stream, u32::MAX)
}
