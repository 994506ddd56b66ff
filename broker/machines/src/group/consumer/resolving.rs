//! The progress of matching a group's regular expressions against topic names, which can take
//! several turns of the shard.

use std::collections::{BTreeMap, BTreeSet};

use super::regex;
use super::step::Context;

/// What it takes to compile one byte of an expression, in steps.
const COMPILE_STEPS_PER_BYTE: usize = 1_000;

/// Expressions on their way to topics.
#[derive(Clone, Debug)]
pub(super) struct Resolving {
    /// When it was asked for.
    pub since_ms: i64,
    pub todo: BTreeSet<String>,
    pub current: Option<Current>,
    pub done: BTreeMap<String, BTreeSet<String>>,
    /// The topics' version, and the time, when the first was resolved.
    pub begun: Option<(i64, i64)>,
}

/// The expression whose turn it is.
#[derive(Clone, Debug)]
pub(super) struct Current {
    pub pattern: String,
    /// `None` stands for no topic.
    regex: Option<regex::Expression>,
    pub topics: BTreeSet<String>,
    /// How many topics have been held against it.
    position: usize,
}

impl Current {
    pub fn new(pattern: String, steps: &mut usize) -> Current {
        *steps = steps.saturating_sub(pattern.len() * COMPILE_STEPS_PER_BYTE);
        // It was compiled when its member subscribed; a log of Kafka's may have another one.
        let regex = regex::compile(&pattern).ok();
        Current { pattern, regex, topics: BTreeSet::new(), position: 0 }
    }

    /// Goes through the topics while there are steps left; whether that was all of them.
    pub fn advance(&mut self, at: &Context<'_>, steps: &mut usize) -> bool {
        let Some(regex) = &self.regex else { return true };
        for name in at.topics.names().skip(self.position) {
            if *steps == 0 {
                return false;
            }
            self.position += 1;
            *steps = steps.saturating_sub(regex.steps(name));
            if regex.is_match(name) {
                self.topics.insert(name.to_string());
            }
        }
        true
    }
}
