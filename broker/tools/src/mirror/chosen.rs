//! The topics that a command is about.

use clap::Args;
use ringlog_metadata::mirror::TopicPhase;
use ringlog_mirror::status::MirrorStatus;

/// A mirror, and some or all of its topics.
#[derive(Args, Clone, Debug)]
pub(super) struct ChosenTopics {
    /// The mirror's name
    pub name: String,
    /// A regular expression for the whole names of the topics [default: the whole mirror]
    #[arg(long, value_name = "REGEX")]
    pub topics: Option<String>,
    /// Do not ask
    #[arg(long)]
    pub yes: bool,
}

/// The names of a mirror's topics that take no writes yet.
pub(super) fn unpromoted(status: &MirrorStatus) -> Vec<String> {
    let copies = status.topics.iter().filter(|(_, topic)| topic.phase() != TopicPhase::Promoted);
    copies.map(|(name, _)| name.clone()).collect()
}
