//! A broker process with some state, whose memory and CPU time are measured from outside.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

use ringlog_testkit::procfs::Task;
use ringlog_testkit::schema;
use ringlog_wire::api::{self, Api};
use ringlog_wire::client::encode_request;
use ringlog_wire::edit::{Editor, Field};
use ringlog_wire::{ErrorCode, Uuid, header};

use crate::common::client::Topic;
use crate::common::process::{Launch, Process};
use crate::common::{Client, eventually, free_ports, records};

/// The value of `--memory`, which the process claims in the background.
const POOL_BYTES: u64 = 64 << 20;
/// What one request may take in addition, according to `docs/operating/limits.md`.
pub const REQUEST_BYTES_MAX: u64 = 192 << 20;

const SETTINGS: [&str; 8] = [
    "auto.create.topics.enable=false",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    // A busy machine must not fence the broker.
    "broker.heartbeat.interval.ms=500",
    "broker.session.timeout.ms=600000",
];

/// A node with 1 shard. If its clients have rights, it has a topic, a group and a transactional id,
/// which are all named `t`.
pub struct Node {
    pub process: Process,
    pub controller: SocketAddr,
    pub topic: Topic,
    shard: Task,
    batch: Vec<u8>,
}

impl Node {
    pub fn start(has_rights: bool) -> Node {
        let controller = free_ports(1);
        let mut flags =
            format!("--shards 1 --memory 64M --metrics open --set {}", SETTINGS.join(" --set "));
        if has_rights {
            flags += " --set super.users=User:ANONYMOUS";
            flags += &format!(" --node-id 1 --voters 1@{controller}");
        }
        let process = Launch { flags: flags.leak(), ..Launch::default() }.start();
        let shard = find_shard(&process);
        let topic = if has_rights {
            process.client().create("t", 50)
        } else {
            Topic { name: "t".into(), id: Uuid([7; 16]) }
        };
        let batch = records::batch(&[b"value"]);
        let node = Node { process, controller, topic, shard, batch };
        if has_rights {
            node.add_state();
        }
        node
    }

    fn add_state(&self) {
        let share_key = format!("t:{}:0", self.topic.id);
        for kind in 0..3 {
            self.insist(&api::find_coordinator::API, &mut |_, field| match field {
                Field::Integer(it) => *it = kind,
                Field::Text(it) => it.clone_from(&share_key),
                Field::Length(it) => *it = 1,
                _ => {}
            });
        }
        self.insist(&api::offset_commit::API, &mut |path, field| match (last(path), field) {
            ("committed_metadata", Field::Text(it)) => *it = "m".repeat(4000),
            (_, field) => self.fill(path, field),
        });
        self.insist(&api::init_producer_id::API, &mut |path, field| self.fill(path, field));
        let state = &api::initialize_share_group_state::API;
        self.insist(state, &mut |path, field| self.fill(path, field));
        self.process.client().append(&self.topic, 0, self.batch.clone());
    }

    fn insist(&self, api: &Api, editor: &mut Editor<'_>) {
        eventually(api.name, || self.errors(api, api.max, editor).is_empty().then_some(()));
    }

    /// Sends a request, and returns the errors in its response.
    pub fn errors(&self, api: &Api, version: i16, editor: &mut Editor<'_>) -> Vec<ErrorCode> {
        let response = exchange(&mut self.process.client(), &frame(api, version, editor));
        let response = response.expect("a response");
        let (_, body) = header::parse_response(api, version, &response).expect("a header");
        let mut errors = Vec::new();
        (schema::of(api).response)(version, body, &mut |_, field| match field {
            Field::Error(code) if !code.is_none() => errors.push(*code),
            _ => {}
        });
        errors
    }

    /// Gives a field a value with which most requests reach the state of this node.
    pub fn fill(&self, path: &[&'static str], field: Field<'_>) {
        let name = last(path);
        match field {
            Field::Length(it) => *it = 1,
            Field::IsPresent(it) => {
                let is_null = ["instance_id", "assignor", "regex", "configuration_keys"];
                *it = !is_null.iter().any(|end| name.ends_with(end));
            }
            Field::Bool(it) => *it = name == "validate_only" || name.starts_with("include"),
            Field::Id(it) => *it = self.topic.id,
            Field::Text(it) if name == "protocol_type" => *it = "consumer".into(),
            Field::Text(it) if name == "principal" => *it = "User:t".into(),
            Field::Text(it) => *it = "t".into(),
            Field::Bytes(it) if name == "records" => it.clone_from(&self.batch),
            // A subscription without topics.
            Field::Bytes(it) => *it = vec![0; 10],
            Field::Integer(it) => match name {
                "acks" | "mechanism" | "acknowledge_types" => *it = 1,
                "replica_id" | "num_partitions" | "replication_factor" => *it = -1,
                "resource_type" | "resource_types" | "resource_type_filter" => *it = 2,
                "operation" | "permission_type" | "resource_pattern_type" => *it = 3,
                "pattern_type_filter" => *it = 3,
                "max_bytes" | "partition_max_bytes" | "max_records" => *it = 1 << 20,
                _ if name.ends_with("timeout_ms") => *it = 60_000,
                _ => {}
            },
            Field::Float(_) | Field::Error(_) => {}
        }
    }

    /// The most memory that the process has had beyond its program and `--memory`.
    pub fn peak_bytes(&self) -> u64 {
        self.process.task().peak_data_bytes().unwrap().saturating_sub(POOL_BYTES)
    }

    /// The CPU time that the shard's thread has used.
    pub fn shard_cpu(&self) -> Duration {
        cpu_of(&self.shard)
    }

    /// The CPU time that all threads have used.
    pub fn process_cpu(&self) -> Duration {
        self.process.task().cpu_time().unwrap()
    }

    /// Runs `work` beside a client that asks the shard again and again. Returns the most CPU time
    /// that the shard has used between two of its answers, which no turn can have exceeded. The
    /// client does not wait for an answer before it asks again, or two turns would count as one.
    pub fn longest_turn<R: Send>(&self, work: impl FnOnce() -> R + Send) -> (Duration, R) {
        let client = self.process.client();
        let mut longest = Duration::ZERO;
        let mut socket = &client.stream.socket;
        let mut responses = vec![0; 1 << 20];
        socket.set_nonblocking(true).unwrap();
        let empty_fetch = frame(&api::fetch::API, 4, &mut |_, _| {});
        let mut before = self.shard_cpu();
        std::thread::scope(|scope| {
            let worker = scope.spawn(work);
            loop {
                let is_last = worker.is_finished();
                socket.write_all(&empty_fetch).expect("the node reads from other clients");
                std::thread::sleep(Duration::from_millis(2));
                match socket.read(&mut responses) {
                    Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => continue,
                    read => assert!(read.unwrap() > 0, "the node serves other clients"),
                }
                let now = self.shard_cpu();
                longest = longest.max(now - std::mem::replace(&mut before, now));
                if is_last {
                    return (longest, worker.join().expect("the work succeeds"));
                }
            }
        })
    }
}

/// The shard's directory in `/proc`.
fn find_shard(process: &Process) -> Task {
    let mut threads = process.task().threads().unwrap().into_iter();
    threads.find(|it| it.read("comm").trim() == "shard-0").expect("the node has a shard")
}

fn cpu_of(thread: &Task) -> Duration {
    thread.thread_time().expect("the thread runs")
}

/// The name of the field at `path`.
pub fn last(path: &[&'static str]) -> &'static str {
    path[path.len() - 1]
}

/// A whole request, whose fields `editor` has set.
pub fn frame(api: &Api, version: i16, editor: &mut Editor<'_>) -> Vec<u8> {
    let body = (schema::of(api).request)(version, editor);
    encode_request(api, version, 1, Some("costs"), |out| out.extend_from_slice(&body))
}

/// Sends a request. Returns its response, or `None` if the node closes the connection.
pub fn exchange(client: &mut Client, frame: &[u8]) -> Option<Vec<u8>> {
    client.stream.write_all(frame).ok()?;
    client.frame()
}
