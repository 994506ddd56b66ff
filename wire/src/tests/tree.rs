//! Compares two messages from different crates by their `Debug` output. They must have the same
//! field names and values. Field order, struct names, newtypes, and the formatting of bytes, ids
//! and error codes do not matter.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::error::ErrorCode;
use crate::uuid::Uuid;

/// Parsed `Debug` output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tree {
    Leaf(String),
    Text(Vec<u8>),
    List(Vec<Tree>),
    Fields(BTreeMap<String, Tree>),
}

/// Fields that only one crate has. The oracle has the unstable InitProducerId v6, and Ringlog has
/// DescribeLogDirs v5, which is newer than the oracle's schemas.
const LEFT_OUT: [&str; 5] = [
    "enable_2_pc",
    "keep_prepared_txn",
    "ongoing_txn_producer_id",
    "ongoing_txn_producer_epoch",
    "is_cordoned",
];

/// Fields whose lists of numbers are compared as byte strings.
const BYTES: [&str; 15] = [
    "records",
    "metadata",
    "assignment",
    "member_metadata",
    "member_assignment",
    "user_data",
    "auth_bytes",
    "hmac",
    "salt",
    "salted_password",
    "request_data",
    "request_principal",
    "client_host_address",
    "response_data",
    "unaligned_records",
];

/// Fields that the oracle lacks only in some messages, because they were added in OffsetCommit v10,
/// OffsetFetch v10, TxnOffsetCommit v6, DeleteGroups v3, WriteTxnMarkers v2 or BrokerHeartbeat v2.
pub const NEWER: [&str; 4] =
    ["cordoned_log_dirs", "topic_id", "error_message", "transaction_version"];

/// The oracle's fields of FetchSnapshot v1, which Ringlog does not support.
pub const UNSPOKEN: [&str; 2] = ["replica_directory_id", "node_endpoints"];

impl Tree {
    /// Drops those fields of `names` that the `other` message does not have.
    pub fn leave_out(&mut self, names: &[&str], other: &Tree) {
        match (self, other) {
            (Tree::List(items), Tree::List(others)) => {
                for (item, it) in items.iter_mut().zip(others) {
                    item.leave_out(names, it);
                }
            }
            (Tree::Fields(fields), Tree::Fields(others)) => {
                fields
                    .retain(|name, _| others.contains_key(name) || !names.contains(&name.as_str()));
                for (name, field) in fields {
                    if let Some(other) = others.get(name) {
                        field.leave_out(names, other);
                    }
                }
            }
            _ => {}
        }
    }
}

/// The tree of a value's `Debug` form.
pub fn tree(value: &impl Debug) -> Tree {
    let text = format!("{value:?}");
    let mut parser = Parser { rest: text.as_bytes() };
    let tree = parser.value("");
    assert!(parser.rest.is_empty(), "all of {text} is read");
    tree
}

struct Parser<'a> {
    rest: &'a [u8],
}

impl Parser<'_> {
    fn spaces(&mut self) {
        while self.rest.first() == Some(&b' ') {
            self.rest = &self.rest[1..];
        }
    }

    fn eat(&mut self, byte: u8) -> bool {
        self.spaces();
        let found = self.rest.first() == Some(&byte);
        if found {
            self.rest = &self.rest[1..];
        }
        found
    }

    fn word(&mut self) -> String {
        self.spaces();
        let is_word = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
        let length = self.rest.iter().take_while(is_word).count();
        let (word, rest) = self.rest.split_at(length);
        self.rest = rest;
        String::from_utf8(word.to_vec()).expect("ASCII")
    }

    fn value(&mut self, field: &str) -> Tree {
        if self.eat(b'[') {
            return self.list(field);
        }
        if self.eat(b'"') {
            return Tree::Text(self.text());
        }
        let word = self.word();
        if word == "b" && self.eat(b'"') {
            return Tree::Text(self.text());
        }
        if self.eat(b'(') {
            let inner = self.value(field);
            assert!(self.eat(b')'), "a newtype has one field");
            return if word == "Some" { Tree::List(vec![Tree::Leaf(word), inner]) } else { inner };
        }
        if self.eat(b'{') {
            return self.fields();
        }
        Tree::Leaf(leaf(field, word))
    }

    fn list(&mut self, field: &str) -> Tree {
        let mut items = Vec::new();
        while !self.eat(b']') {
            items.push(self.value(field));
            self.eat(b',');
        }
        if BYTES.contains(&field) {
            let byte = |item: &Tree| match item {
                Tree::Leaf(number) => number.parse::<u8>().expect("a byte"),
                other => panic!("{other:?} is no byte"),
            };
            return Tree::Text(items.iter().map(byte).collect());
        }
        Tree::List(items)
    }

    fn fields(&mut self) -> Tree {
        let mut fields = BTreeMap::new();
        while !self.eat(b'}') {
            let name = self.word().replace("k_raft", "kraft").replace("_or_member_epoch", "");
            // The oracle puts an underscore before names that are Rust's keywords.
            let name = name.trim_start_matches('_').to_string();
            assert!(self.eat(b':'), "{name} has a value");
            let value = self.value(&name);
            self.eat(b',');
            if name == "unknown_tagged_fields" {
                assert_eq!(value, Tree::Fields(BTreeMap::new()), "every tag is known");
            } else if !LEFT_OUT.contains(&name.as_str()) {
                fields.insert(name, value);
            }
        }
        Tree::Fields(fields)
    }

    /// A string's bytes, up to its closing quote.
    fn text(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        loop {
            let (&byte, rest) = self.rest.split_first().expect("a closing quote");
            self.rest = rest;
            match byte {
                b'"' => return bytes,
                b'\\' => bytes.push(self.escape()),
                byte => bytes.push(byte),
            }
        }
    }

    fn escape(&mut self) -> u8 {
        let (&byte, rest) = self.rest.split_first().expect("an escape");
        self.rest = rest;
        match byte {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'0' => 0,
            b'x' => {
                let (digits, rest) = self.rest.split_at(2);
                self.rest = rest;
                let digits = std::str::from_utf8(digits).expect("two digits");
                u8::from_str_radix(digits, 16).expect("two digits")
            }
            byte => byte,
        }
    }
}

/// Normalizes the formatting of ids and error codes.
fn leaf(field: &str, word: String) -> String {
    if field.ends_with("error_code") {
        let named = ErrorCode::ALL.iter().find(|code| format!("{code:?}") == word);
        return named.map_or(word, |code| code.code().to_string());
    }
    match word.parse::<Uuid>() {
        Ok(uuid) => uuid.0.iter().map(|byte| format!("{byte:02x}")).collect(),
        Err(_) if word.len() == 36 => word.replace('-', ""),
        Err(_) => word,
    }
}
