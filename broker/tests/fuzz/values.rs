//! Chooses the values of a request's fields by their names. A field without a rule here keeps its
//! default or gets a small random value. A *spoiled* request has odd values in a few fields.

use fastrand::Rng;
use ringlog_testkit::schema;
use ringlog_wire::Uuid;
use ringlog_wire::batch::{BatchBuilder, BatchOptions, Compression};
use ringlog_wire::client::encode_request;
use ringlog_wire::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use ringlog_wire::edit::{Edit, Field};

use crate::common::{now_ms, records};
use crate::knowledge::{Acquired, Knowledge};

const TOPICS: &str = "t0 t1 t2 t3";
const FEATURES: &str = "metadata.version kraft.version group.version transaction.version \
                        eligible.leader.replicas.version share.version streams.version";
const SETTING_VALUES: &str = "0 1 2 -1 100 1000 1048576 2147483647 9223372036854775807 0.5 true \
                              false compact compact,delete earliest read_committed gzip zstd \
                              LogAppendTime by_duration:PT1S";
const ODD_TEXTS: &str = "  . * ( é\0 0 1 t0 t9 classic consumer mixed share streams-1 member-0 \
                         txn-0 __consumer_offsets __transaction_state __share_group_state \
                         __cluster_metadata";
const ODD_NUMBERS: [i64; 12] = [
    0,
    1,
    -1,
    -2,
    7,
    32_766,
    32_767,
    (1 << 31) - 2,
    (1 << 31) - 1,
    i64::MAX - 1,
    i64::MAX,
    i64::MIN,
];
const RECORDS_PER_BATCH: i64 = 3;
/// Kafka's numbers for the types of resources that have settings.
const TOPIC: i64 = 2;
const GROUP: i64 = 32;

/// One of the words of `list`.
pub fn word(random: &mut Rng, list: &str) -> String {
    random.choice(Vec::from_iter(list.split(' '))).expect("a word").into()
}

/// Names of about `bytes` bytes that are not ASCII. Wherever code cuts them, it cuts one of the two
/// inside a character.
pub fn wide_names(bytes: usize) -> [String; 2] {
    let even = "é".repeat(bytes / 2);
    [format!("x{even}"), even]
}

/// A text that one field of a request must get.
#[derive(Clone, Copy)]
pub struct PlantedText<'a> {
    pub text: &'a str,
    /// How many text fields come before that one.
    pub position: usize,
}

/// The choices for one request.
pub struct Values<'a> {
    api: &'static str,
    known: &'a Knowledge,
    random: &'a mut Rng,
    /// Whether fields may get odd values.
    may_spoil: bool,
    /// If so, one of this many fields is spoiled.
    rarity: u8,
    pub is_spoiled: bool,
    /// This becomes `None` when the text has found its field.
    pub planted: Option<PlantedText<'a>>,
    /// The fields so far, if they are to be printed.
    pub trace: Option<String>,
    /// The member epoch of a heartbeat: 0 to join, and a negative number to leave.
    epoch: i64,
    /// Whether the request is only about the role's own partition.
    is_narrow: bool,
    /// The records to acknowledge.
    acquired: Option<Acquired>,
    resource_type: i64,
    /// How many features or subtopologies the request has so far.
    listed: usize,
}

impl<'a> Values<'a> {
    pub fn new(
        api: &'static str,
        known: &'a Knowledge,
        random: &'a mut Rng,
        may_spoil: bool,
    ) -> Values<'a> {
        let epoch = match random.u8(..12) {
            0 => -1 - random.i64(0..=known.number("is_static").unwrap_or(0)),
            1 => 0,
            _ => known.number("member_epoch").unwrap_or(0).max(0),
        };
        let acquired = known.acquired.filter(|_| api.starts_with("Share"));
        Values {
            api,
            known,
            may_spoil,
            rarity: random.choice([5, 12, 30]).unwrap(),
            is_spoiled: false,
            planted: None,
            trace: std::env::var_os("RINGLOG_FUZZ_TRACE").map(|_| String::new()),
            epoch,
            is_narrow: acquired.is_some() || random.u8(..if known.is_node { 10 } else { 4 }) > 0,
            acquired,
            resource_type: if random.bool() { TOPIC } else { GROUP },
            listed: 0,
            random,
        }
    }

    /// Gives one field its value.
    pub fn fill(&mut self, path: &[&'static str], mut field: Field<'_>) {
        // With this field, another node tells the only voter to exit, because it is an old copy.
        if path[0] == "shared_commit" {
            return;
        }
        let mut names = path.iter().rev().map(|it| it.trim_start_matches("v3_and_below_"));
        let name = names.next().unwrap_or("");
        let parent = names.next().unwrap_or("");
        match &mut field {
            _ if path[0] == "topology" && path.len() > 1 => self.topology(parent, name, &mut field),
            Field::Bool(it) => {
                **it = self.random.u8(..10) < if name == "committed" { 6 } else { 1 }
            }
            Field::Integer(it) => **it = self.number(parent, name).unwrap_or(**it),
            Field::Float(it) => **it = 1e9,
            Field::Id(it) => **it = self.id(name),
            Field::Text(it) => **it = self.text(parent, name),
            Field::Bytes(it) => **it = self.bytes(name),
            Field::Length(it) => **it = self.length(name),
            Field::IsPresent(it) => **it = self.is_present(name),
            Field::Error(_) => {}
        }
        if self.may_spoil && self.random.u8(..self.rarity) == 0 {
            self.is_spoiled = true;
            spoil(self.random, &mut field);
        }
        self.plant(&mut field);
        if let Some(trace) = &mut self.trace {
            trace.extend(format!(" {name}={field:?}").chars().take(80));
        }
    }

    fn plant(&mut self, field: &mut Field<'_>) {
        let Some(planted) = &mut self.planted else { return };
        match field {
            // No text field on the way may be left out.
            Field::IsPresent(is_present) => **is_present = true,
            Field::Length(length) => **length = 1,
            Field::Text(_) if planted.position > 0 => planted.position -= 1,
            Field::Text(text) => {
                **text = planted.text.into();
                self.planted = None;
            }
            _ => {}
        }
    }

    fn is_of_quorum(&self) -> bool {
        ["Quorum", "Vote", "Snapshot"].iter().any(|it| self.api.contains(it))
    }

    fn topic(&mut self) -> String {
        match self.api {
            _ if self.is_of_quorum() => "__cluster_metadata".into(),
            "DeleteTopics" if self.is_narrow => word(self.random, "t3 t4"),
            _ if self.known.is_node => {
                format!("of-{}", self.known.number("broker_id").unwrap_or(0))
            }
            "CreateTopics" => word(self.random, "t0 t1 t2 t3 t4"),
            _ if self.is_narrow => self.known.text("topic").unwrap_or_default(),
            _ => word(self.random, TOPICS),
        }
    }

    fn is_present(&mut self, name: &str) -> bool {
        let is = |name| self.known.number(name) == Some(1);
        match name {
            "group_id" | "member_id" | "records" | "value" | "entity_name" | "process_id"
            | "request_principal" | "protocol_type" | "protocol_name" => true,
            "instance_id" if self.api == "StreamsGroupHeartbeat" => false,
            "instance_id" | "group_instance_id" => is("is_static"),
            "transactional_id" => is("is_transactional"),
            "topology" => self.epoch == 0,
            "active_tasks" | "standby_tasks" | "warmup_tasks" => self.epoch == 0 || self.is_narrow,
            "subscribed_topic_names" | "topic_partitions" if self.epoch == 0 => {
                self.random.u8(..8) > 0
            }
            "topics" if self.api == "Metadata" => !self.is_narrow,
            "task_offsets" | "task_end_offsets" | "assignments" | "configuration_keys" => false,
            _ => self.random.u8(..3) == 0,
        }
    }

    fn length(&mut self, name: &str) -> usize {
        match name {
            "active_tasks" | "standby_tasks" | "topic_partitions" if self.api.contains("Group") => {
                usize::from(self.epoch > 0 && self.random.u8(..3) == 0)
            }
            "subscribed_topic_names" => self.random.usize(..4),
            "warmup_tasks" | "offline_log_dirs" | "cordoned_log_dirs" => 0,
            "assignments" if self.api == "SyncGroup" => self.known.members.len(),
            "assignments" => usize::from(self.known.is_node),
            "configs" if self.api == "CreateTopics" => usize::from(!self.is_narrow),
            "forgotten_topics_data" | "deletions" | "questions" => usize::from(!self.is_narrow),
            "acknowledgement_batches" => usize::from(self.acquired.is_some()),
            "log_dirs" | "listeners" | "acknowledge_types" => 1,
            "features" => FEATURES.split(' ').count(),
            _ if self.is_narrow => 1,
            _ => self.random.usize(1..4),
        }
    }

    /// The numbers that depend on the node's state.
    fn number(&mut self, parent: &str, name: &str) -> Option<i64> {
        let known = self.known;
        let is_partition = ["partition", "partitions", "index"].contains(&name)
            || name.starts_with("partition_index");
        match name {
            _ if is_partition && (self.is_of_quorum() || known.is_node) => Some(0),
            _ if is_partition && !self.is_narrow => Some(self.random.i64(0..3)),
            _ if is_partition => self.acquired.map(|it| it.partition).or(known.number("partition")),
            "member_epoch" if self.api.ends_with("Heartbeat") => Some(self.epoch),
            "member_epoch" | "generation_id" | "generation_id_or_member_epoch" => {
                known.number("member_epoch")
            }
            "producer_id" | "producer_epoch" if self.api == "InitProducerId" && self.is_narrow => {
                None
            }
            "session_epoch" if known.number("session_id").unwrap_or(0) == 0 => Some(0),
            "share_session_epoch" if self.random.u8(..20) == 0 => Some(-1),
            "producer_id"
            | "producer_epoch"
            | "session_id"
            | "session_epoch"
            | "broker_id"
            | "share_session_epoch"
            | "broker_epoch" => known.number(name),
            "leader_epoch" | "replica_epoch" | "current_leader_epoch" if self.is_of_quorum() => {
                known.number("leader_epoch")
            }
            "state_epoch" if self.is_narrow => known.number(name),
            "fetch_offset" if self.is_narrow => known.number("log_start_offset"),
            "replica_epoch" => known.number("broker_epoch"),
            "voter_id" if self.api == "AddRaftVoter" => known.number("broker_id"),
            "replica_id" | "broker_ids" | "new_isr" if known.is_node => known.number("broker_id"),
            "replicas" if known.is_node => self.random.choice([1, known.number("broker_id")?]),
            "num_partitions" | "replication_factor" if known.is_node => Some(-1),
            "first_offset" if parent != "state_batches" => self.acquired.map(|it| it.first),
            "last_offset" if parent != "state_batches" => {
                self.acquired.map(|it| self.random.i64(it.first..=it.last))
            }
            "resource_type" if parent == "resources" => Some(self.resource_type),
            _ => range_of(name).map(|range| self.random.i64(range)),
        }
    }

    fn id(&mut self, name: &str) -> Uuid {
        match (name, self.acquired) {
            ("topic_id", Some(acquired)) => acquired.topic,
            ("topic_id", None) => {
                self.known.topic_ids.get(&self.topic()).copied().unwrap_or_default()
            }
            ("voter_directory_id", _) => self.known.voter_directory,
            _ => Uuid([self.known.number("broker_id").unwrap_or(0) as u8; 16]),
        }
    }

    fn text(&mut self, parent: &str, name: &str) -> String {
        let known = |name| self.known.text(name).unwrap_or_default();
        let words = match (parent, name) {
            (_, "resource_name") if self.resource_type == TOPIC => return self.topic(),
            (_, "group_id" | "group_ids" | "groups" | "groups_names" | "resource_name") => {
                return known("group_id");
            }
            ("assignments", "member_id") => &self.known.members.join(" "),
            (_, "member_id")
                if self.api.starts_with("Share") || self.api.contains("GroupHeart") =>
            {
                return known("own_id");
            }
            (_, "member_id" | "cluster_id" | "protocol_name") => return known(name),
            (_, "transactional_id" | "transactional_ids") => return known("transactional_id"),
            (_, "path") => return known("log_dir"),
            (_, "instance_id" | "group_instance_id") if self.random.u8(..8) > 0 => {
                return known("own_id");
            }
            (_, "instance_id" | "group_instance_id") => "member-0 member-1 member-2",
            ("topics" | "topic_data", "name") | (_, "topic" | "topic_name" | "topic_names") => {
                return self.topic();
            }
            ("configs", "name") => match self.known.settings.get(&self.resource_type) {
                Some(names) => self.random.choice(names).expect("a name").as_str(),
                None => "retention.ms cleanup.policy share.auto.offset.reset",
            },
            ("features", "name") => {
                self.listed += 1;
                FEATURES.split(' ').nth(self.listed - 1).unwrap_or_default()
            }
            ("configs", "value") => SETTING_VALUES,
            ("protocols", "name") => "range range range sticky",
            ("listeners" | "leader_endpoints", "name") if self.is_of_quorum() => "CONTROLLER",
            ("listeners", "name") => "PLAINTEXT",
            ("ops", "key") => "producer_byte_rate consumer_byte_rate request_percentage",
            (_, "topics" | "subscribed_topic_names") => TOPICS,
            (_, "subscribed_topic_regex" | "transactional_id_pattern") => "t.* t[01] t2|t4 x ",
            (_, "server_assignor") => "uniform uniform range",
            (_, "protocol_type") => "consumer",
            (_, "subtopology_id") => "1 2",
            (_, "feature") => FEATURES,
            (_, "mechanism") => "PLAIN",
            (_, "host" | "host_filter") => "127.0.0.1",
            (_, "principal" | "principal_filter") => "User:alice User:bob",
            (_, "principal_type" | "owner_principal_type") => "User",
            (_, "entity_name") => "alice bob",
            (_, "entity_type") => "user client-id",
            (_, "states_filter" | "state_filters" | "types_filter") => "Empty Stable Ongoing share",
            _ => "alice bob root",
        };
        word(self.random, words)
    }

    /// The same topology for all members: subtopology 1 reads a topic, and feeds subtopology 2.
    fn topology(&mut self, parent: &str, name: &str, field: &mut Field<'_>) {
        match (field, name) {
            (Field::Length(it), "subtopologies") => **it = 2,
            (Field::Length(it), "source_topics" | "copartition_groups") => **it = 1,
            (Field::Length(it), "repartition_sink_topics") => **it = usize::from(self.listed == 1),
            (Field::Length(it), "repartition_source_topics" | "state_changelog_topics") => {
                **it = usize::from(self.listed == 2);
            }
            (Field::Text(it), "subtopology_id") => {
                self.listed += 1;
                **it = self.listed.to_string();
            }
            (Field::Text(it), "source_topics") => **it = format!("t{}", self.listed),
            (Field::Text(it), _) if parent == "state_changelog_topics" => **it = "changes".into(),
            (Field::Text(it), _) => **it = "repartition".into(),
            _ => {}
        }
    }

    fn bytes(&mut self, name: &str) -> Vec<u8> {
        let version = self.random.i16(0..4);
        match name {
            "records" => self.batch(),
            "metadata" => self.nested::<ConsumerProtocolSubscription>(version).to_bytes(version),
            "assignment" => self.nested::<ConsumerProtocolAssignment>(version).to_bytes(version),
            "auth_bytes" => {
                format!("\0{}\0secret", word(self.random, "root root root root root root alice"))
                    .into()
            }
            "hmac" => self.known.hmac.clone(),
            "user_data" => Vec::new(),
            "client_host_address" => vec![127, 0, 0, 1],
            "request_principal" => b"\0\0\x05User\x05root\0\0".to_vec(),
            "request_data" => {
                let inner = self.random.choice(schema::ALL).expect("an API");
                let version = self.random.i16(inner.api.versions());
                let mut values =
                    Values::new(inner.api.name, self.known, self.random, self.may_spoil);
                let body = (inner.request)(version, &mut |path, field| values.fill(path, field));
                encode_request(inner.api, version, 1, None, |out| out.extend(body)).split_off(4)
            }
            _ => vec![7; 32],
        }
    }

    fn nested<M: Edit + Default>(&mut self, version: i16) -> M {
        let mut message = M::default();
        message.edit(version, &mut Vec::new(), &mut |path, field| self.fill(path, field));
        message
    }

    fn batch(&mut self) -> Vec<u8> {
        let known = |name| self.known.number(name);
        let mut numbers = match known("producer_id").zip(known("producer_epoch")) {
            Some((id, epoch)) => {
                [id, epoch, known("batches").unwrap_or(0) * RECORDS_PER_BATCH, now_ms()]
            }
            None => [-1, -1, -1, now_ms()],
        };
        let transactional = numbers[0] >= 0 && known("is_transactional") == Some(1);
        if self.may_spoil && self.random.bool() {
            self.is_spoiled = true;
            let at = self.random.usize(..numbers.len());
            spoil(self.random, &mut Field::Integer(&mut numbers[at]));
        }
        let [id, epoch, sequence, timestamp] = numbers;
        let options = BatchOptions::transactional(id, epoch as i16, sequence as i32);
        let mut builder = BatchBuilder::new(BatchOptions { transactional, ..options });
        for _ in 0..RECORDS_PER_BATCH {
            let value = self.random.bool().then_some(&b"value"[..]);
            builder.push(timestamp, Some(&[self.random.u8(..4)]), value, &[]);
        }
        match self.random.u8(..8) {
            0 => records::compressed(&builder.finish(), Compression::Gzip, 1),
            _ => builder.finish(),
        }
    }
}

/// The usual values of the numbers that do not depend on the node's state.
fn range_of(name: &str) -> Option<std::ops::RangeInclusive<i64>> {
    Some(match name {
        "acks" | "replica_id" => -1..=-1,
        "replication_factor" | "replicas" | "broker_ids" | "mechanism" | "voter_id"
        | "leader_id" | "controller_id" | "port" => 1..=1,
        "isolation_level" | "election_type" | "share_acquire_mode" | "config_operation"
        | "min_bytes" | "key_type" | "max_version_level" => 0..=1,
        "match_type" | "transaction_version" | "coordinator_epoch" => 0..=2,
        "acknowledge_types" | "delivery_state" | "delivery_count" => 0..=4,
        "upgrade_type" => 1..=3,
        "num_partitions" | "count" => 3..=6,
        "resource_type" | "resource_type_filter" | "permission_type" => 2..=3,
        "resource_types" => TOPIC..=TOPIC,
        "operation" => 2..=8,
        "timestamp" => -6..=1,
        "offset" | "fetch_offset" | "committed_offset" | "start_offset" | "first_offset" => 0..=9,
        "last_offset" => 9..=20,
        "max_wait_ms" | "max_records" | "batch_size" | "state_epoch" => 1..=10,
        "rebalance_timeout_ms" => 10..=60,
        "timeout_ms" | "session_timeout_ms" | "transaction_timeout_ms" => 100..=500,
        "iterations" | "partition_max_bytes" | "renew_period_ms" | "max_supported_version" => {
            4096..=8192
        }
        "current_metadata_offset" => 0..=100_000,
        _ => return None,
    })
}

fn spoil(random: &mut Rng, field: &mut Field<'_>) {
    match field {
        Field::Bool(it) | Field::IsPresent(it) => **it = !**it,
        Field::Integer(it) if random.u8(..3) == 0 => **it = it.saturating_add(random.i64(-2..=2)),
        Field::Integer(it) => **it = random.choice(ODD_NUMBERS).unwrap(),
        Field::Float(it) => **it = random.choice([0.0, -1.0, 1e-9, f64::MAX, f64::NAN]).unwrap(),
        Field::Id(it) => **it = Uuid(random.u128(..3).to_be_bytes()),
        Field::Text(it) if random.u8(..8) == 0 => {
            **it = "x".repeat(random.choice([249, 256, 32_767]).unwrap());
        }
        Field::Text(it) if random.u8(..4) == 0 => {
            let bytes = random.choice([8, 250, 1100, 32_766]).unwrap();
            let names = wide_names(random.usize(bytes * 3 / 4..=bytes));
            **it = random.choice(names).unwrap();
        }
        Field::Text(it) => **it = word(random, ODD_TEXTS),
        Field::Bytes(it) if it.is_empty() || random.bool() => {
            it.truncate(random.usize(..=it.len()))
        }
        Field::Bytes(it) => *random.choice(it.iter_mut()).unwrap() = random.u8(..),
        Field::Length(it) => **it = random.usize(..5),
        Field::Error(_) => {}
    }
}
