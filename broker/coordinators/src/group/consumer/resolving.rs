//! The progress of matching a group's regular expressions against topic names, which can take
//! several turns of the shard.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_metadata::access::RightsSnapshot;

use super::regex;
use super::step::ConsumerGroupContext;
use crate::group::rules;

/// The cost of compiling 1 byte of a regular expression, in matching steps.
const COMPILE_STEPS_PER_BYTE: usize = 1_000;

/// A resolution in progress: the regular expressions that are waiting, being matched, and done.
#[derive(Clone, Debug)]
pub(super) struct RegexResolution {
    /// When the resolution was requested.
    pub since_ms: i64,
    /// The rights of the member who requested it, if the broker has an authorizer.
    pub rights: Option<Arc<RightsSnapshot>>,
    pub todo: BTreeSet<String>,
    pub current: Option<CurrentRegex>,
    pub done: BTreeMap<String, BTreeSet<String>>,
    pub begun: Option<RegexResolutionStart>,
}

/// The version of the topic metadata and the time at which matching began.
#[derive(Clone, Debug)]
pub(super) struct RegexResolutionStart {
    pub version: i64,
    pub at_ms: i64,
}

/// The regular expression that is being matched.
#[derive(Clone, Debug)]
pub(super) struct CurrentRegex {
    pub pattern: String,
    /// `None` if the pattern does not compile. Such a pattern matches no topic.
    regex: Option<regex::CompiledRegex>,
    pub topics: BTreeSet<String>,
    /// The number of topic names that have been tested so far.
    position: usize,
}

impl CurrentRegex {
    pub fn new(pattern: String, steps: &mut usize) -> CurrentRegex {
        *steps = steps.saturating_sub(pattern.len() * COMPILE_STEPS_PER_BYTE);
        // Ringlog validates a pattern on subscription, but one from Kafka's log may not compile.
        let regex = regex::compile_for_topics(&pattern).ok();
        CurrentRegex { pattern, regex, topics: BTreeSet::new(), position: 0 }
    }

    /// Tests topic names until `steps` is used up. Returns true if all names have been tested.
    pub fn advance(
        &mut self,
        at: &ConsumerGroupContext<'_>,
        rights: Option<&RightsSnapshot>,
        steps: &mut usize,
    ) -> bool {
        let Some(regex) = &self.regex else { return true };
        for name in at.topics.names().skip(self.position) {
            if *steps == 0 {
                return false;
            }
            self.position += 1;
            *steps = steps.saturating_sub(regex.steps(name));
            // The rights come first, or the time of the match would tell about a hidden name.
            if rules::may_see(rights, name) && regex.is_match(name) {
                self.topics.insert(name.to_string());
            }
        }
        true
    }
}
