//! What an actor has learned from responses, so that its next requests fit the node's state.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use ringlog_testkit::schema::Schema;
use ringlog_wire::edit::Field;
use ringlog_wire::{ErrorCode, Uuid};

/// Records that a share fetch has acquired.
#[derive(Clone, Copy, Default)]
pub struct Acquired {
    pub topic: Uuid,
    pub partition: i64,
    pub first: i64,
    pub last: i64,
}

/// One actor's knowledge. Names come from small sets, so actors get in each other's way.
#[derive(Default)]
pub struct Knowledge {
    /// Whether the actor pretends to be another node.
    pub is_node: bool,
    /// The last value of each of some string fields, by the field's name.
    texts: BTreeMap<&'static str, String>,
    /// The same for numbers, in the present role.
    numbers: BTreeMap<&'static str, i64>,
    pub topic_ids: BTreeMap<String, Uuid>,
    /// The names of settings, by the type of their resource.
    pub settings: BTreeMap<i64, BTreeSet<String>>,
    /// The members of the classic group that the actor has last led.
    pub members: Vec<String>,
    pub acquired: Option<Acquired>,
    pub hmac: Vec<u8>,
    pub voter_directory: Uuid,
}

impl Knowledge {
    /// Takes on a new identity.
    pub fn begin_role(&mut self, random: &mut Rng, group: String, is_node: bool) {
        self.is_node = is_node;
        self.acquired = None;
        self.texts.remove("member_id");
        self.texts.extend([
            ("group_id", group),
            ("own_id", format!("member-{}", random.u8(..8))),
            ("transactional_id", format!("txn-{}", random.u8(..8))),
            ("topic", format!("t{}", random.u8(..3))),
        ]);
        self.numbers = BTreeMap::from([
            ("partition", random.i64(0..2)),
            ("broker_id", random.i64(2..50)),
            ("is_static", (random.u8(..3) == 0).into()),
            ("is_transactional", (random.u8(..6) > 0).into()),
        ]);
    }

    pub fn text(&self, name: &str) -> Option<String> {
        self.texts.get(name).cloned()
    }

    pub fn number(&self, name: &str) -> Option<i64> {
        self.numbers.get(name).copied()
    }

    /// Reads a response, and returns its first error.
    pub fn learn(&mut self, schema: &Schema, version: i16, body: &[u8]) -> Option<ErrorCode> {
        use ErrorCode::*;
        let api = schema.api.name;
        let producer_epoch = self.number("producer_epoch");
        let mut error = Option::None;
        let mut place = Acquired::default();
        if matches!(api, "ShareFetch" | "ShareAcknowledge") {
            self.acquired.take();
            *self.numbers.entry("share_session_epoch").or_default() += 1;
        }
        (schema.response)(version, body, &mut |path, field| match field {
            Field::Error(code) if !code.is_none() => error = error.or(Some(*code)),
            _ if error.is_some_and(|code| code != MemberIdRequired) && path.len() == 1 => {}
            field => self.note(api, path, field, &mut place),
        });
        if api == "Produce" && error.is_none() {
            *self.numbers.entry("batches").or_default() += 1;
        } else if api == "InitProducerId" || self.number("producer_epoch") != producer_epoch {
            self.numbers.remove("batches");
        }
        let outdated = match error? {
            UnknownMemberId | FencedMemberEpoch | FencedInstanceId | GroupIdNotFound
                if api.ends_with("Heartbeat") || api == "JoinGroup" =>
            {
                self.texts.remove("member_id");
                "member_epoch"
            }
            InvalidShareSessionEpoch | ShareSessionNotFound => "share_session_epoch",
            InvalidFetchSessionEpoch | FetchSessionIdNotFound => "session_id",
            _ => return error,
        };
        self.numbers.remove(outdated);
        error
    }

    /// Remembers one field of a response. `place` is the partition that the response has reached.
    fn note(&mut self, api: &str, path: &[&'static str], field: Field<'_>, place: &mut Acquired) {
        match (api, path, field) {
            (_, ["generation_id"], Field::Integer(it)) => self.set("member_epoch", *it),
            ("Fetch", ["session_id"], Field::Integer(it)) => {
                let is_same = self.number("session_id") == Some(*it);
                let epoch = self.number("session_epoch").filter(|_| is_same).unwrap_or(0);
                self.set("session_epoch", epoch + 1);
                self.set("session_id", *it);
            }
            (_, [name], Field::Integer(it))
            | (_, [.., name @ ("state_epoch" | "log_start_offset")], Field::Integer(it))
            | ("DescribeQuorum", [.., name @ "leader_epoch"], Field::Integer(it))
            | ("DescribeConfigs", [_, name @ "resource_type"], Field::Integer(it))
                if *it >= 0 || *name == "member_epoch" =>
            {
                self.set(name, *it);
            }
            (_, [name] | [_, name @ ("name" | "log_dir")], Field::Text(it)) => {
                self.texts.insert(name, it.clone());
            }
            ("Metadata", ["topics", "topic_id"], Field::Id(it)) if *it != Uuid::ZERO => {
                self.topic_ids.insert(self.text("name").unwrap_or_default(), *it);
            }
            ("DescribeConfigs", [_, "configs", "name"], Field::Text(it)) => {
                let kind = self.number("resource_type").unwrap_or(0);
                self.settings.entry(kind).or_default().insert(it.clone());
            }
            ("JoinGroup", ["members"], _) => self.members.clear(),
            ("JoinGroup", [_, "member_id"], Field::Text(it)) => self.members.push(it.clone()),
            (_, ["hmac"], Field::Bytes(it)) => self.hmac.clone_from(it),
            (_, [.., "current_voters", _], Field::Id(it)) => self.voter_directory = *it,
            (_, [.., "topic_id"], Field::Id(it)) => place.topic = *it,
            (_, [.., "partition_index"], Field::Integer(it)) => place.partition = *it,
            (_, [.., "first_offset"], Field::Integer(it)) => place.first = *it,
            ("ShareFetch", [.., "last_offset"], Field::Integer(it)) => {
                self.acquired = Some(Acquired { last: *it, ..*place });
            }
            _ => {}
        }
    }

    fn set(&mut self, name: &'static str, value: i64) {
        self.numbers.insert(name, value);
    }
}
