//! What the answers of a handle lack, or why they may be out of date.
//!
//! A report about a cluster should rather have a gap than fail for one dead broker. The code that
//! leaves something out notes that on its [`Admin`](crate::Admin). The commands and the console
//! pass the notes on with every answer, so that no single command or page has to remember them.

use std::collections::BTreeMap;

use ringlog_wire::text::prefix;
use serde::{Serialize, Serializer};

use crate::handle::PartitionKey;
use crate::words::counted;

/// The most gaps that are kept. A handle may live long, and a broker may not be trusted.
const GAPS_MAX: usize = 20;
/// A longer text is cut. It may quote a name that a client has chosen.
const TEXT_BYTES_MAX: usize = 500;

/// The sentence for [`GapKind::Controller`].
pub const NO_CONTROLLER: &str = "The broker reaches no active controller. What it says of brokers, \
                                 leaders, replicas and settings may be out of date.";

/// What a gap is about. A later gap of the same kind replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GapKind {
    /// The metadata may be out of date.
    Controller,
    /// This broker has not answered.
    Broker(i32),
    /// The offsets of some partitions are not known.
    Offsets,
    /// A list may lack groups.
    Groups,
    /// Some groups in a list have only their name, type and state.
    GroupDetails,
    /// A list may lack transactions.
    Transactions,
    /// The traffic and the connections of this broker are missing, or some of them.
    Activity(i32),
    /// The disks of this broker are not known.
    Disks(i32),
    /// The log levels of this broker are not known.
    Loggers(i32),
    /// The user lacks the right to see a part of the answer.
    Rights,
    /// A search has left messages out.
    Messages,
}

/// The gaps of an answer. They are serialized as an array of sentences.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gaps(BTreeMap<GapKind, String>);

impl Gaps {
    /// Notes a gap, in whole sentences.
    pub fn note(&mut self, kind: GapKind, text: impl Into<String>) {
        self.0.insert(kind, prefix(&text.into(), TEXT_BYTES_MAX).into());
        if self.0.len() > GAPS_MAX {
            // The silent brokers are only the causes of other gaps, and can be very many.
            let broker = self.0.keys().rfind(|kind| matches!(kind, GapKind::Broker(_)));
            let dropped = *broker.unwrap_or(&kind);
            self.0.remove(&dropped);
        }
    }

    /// Notes that some partitions do not answer, and what `effect` that has.
    pub(crate) fn note_partitions(&mut self, kind: GapKind, keys: &[&PartitionKey], effect: &str) {
        let Some((topic, index)) = keys.first() else { return };
        let others = match keys.len() - 1 {
            0 => String::new(),
            count => format!(" and {}", counted(count, "other partition", "other partitions")),
        };
        self.note(kind, format!("No leader answers for {topic}-{index}{others}, so {effect}."));
    }

    /// Whether the answer is complete and current.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the gaps of a later answer.
    pub(crate) fn extend(&mut self, later: Gaps) {
        later.0.into_iter().for_each(|(kind, text)| self.note(kind, text));
    }

    /// The sentence about a gap of this kind, if there is one.
    pub fn get(&self, kind: GapKind) -> Option<&str> {
        self.0.get(&kind).map(String::as_str)
    }

    pub(crate) fn has_silent_broker(&self) -> bool {
        self.0.keys().any(|kind| matches!(kind, GapKind::Broker(_)))
    }

    /// Whether a list may lack entries that the user has the right to see. In other cases it has
    /// them all, and only some of their figures are unknown.
    pub fn lacks_entries(&self) -> bool {
        use GapKind::{Activity, Controller, Disks, Groups, Loggers, Transactions};
        self.0.keys().any(|kind| {
            matches!(kind, Controller | Groups | Transactions | Activity(_) | Disks(_) | Loggers(_))
        })
    }

    /// The sentences.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.0.values().map(String::as_str)
    }
}

impl Serialize for Gaps {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.texts())
    }
}
