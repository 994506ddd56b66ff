//! `ringlog mirror check`, with which `promote` begins too. The mirror's agent compares, because
//! only the brokers need to reach the source.

use std::time::Duration;

use clap::Args;
use regex::Regex;
use ringlog_client::{Admin, Error, ErrorKind, Result, counted, now};
use ringlog_metadata::mirror::{Difference, DifferenceKind, MirrorChange};
use ringlog_mirror::status::MirrorStatus;
use ringlog_mirror::{cluster, source};
use serde_json::json;

use super::poller::StatusPoller;
use crate::output::{json_line, printable, say, warn};

/// For how long the agent may show no sign of the comparison. One round of a large mirror takes
/// seconds, and a broker may have to take over from one that has died.
const SILENCE_MAX: Duration = Duration::from_mins(5);
/// After this time, a comparison that has ended without a report is asked for again.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(5);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args, Clone, Debug)]
pub(super) struct CheckArgs {
    /// The mirror's name
    name: String,
    /// A regular expression for the whole names of the topics [default: the whole mirror]
    #[arg(long, value_name = "REGEX")]
    topics: Option<String>,
    #[command(flatten)]
    left_out: LeftOut,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args, Clone, Debug)]
pub(super) struct LeftOut {
    /// Accept the difference with this name, such as group:trial, or all of a kind, such as acls.
    /// `check` prints the names. You can repeat this flag
    #[arg(long = "leave-out", value_name = "NAME", value_parser = difference_name)]
    pub names: Vec<String>,
}

fn difference_name(text: &str) -> Result<String> {
    let why = "expected a name that `ringlog mirror check` prints, such as group:trial or acls";
    DifferenceKind::of(text).map(|_| text.into()).ok_or_else(|| Error::invalid(why))
}

/// The part of a mirror that a command is about.
pub(super) struct Scope<'a> {
    /// The text of `--topics`, and its compiled form.
    topics: Option<(&'a str, Regex)>,
    pub left_out: &'a [String],
}

impl<'a> Scope<'a> {
    pub fn new(topics: Option<&'a str>, left_out: &'a [String]) -> Result<Scope<'a>> {
        let topics = topics.map(|text| source::pattern(text).map(|it| (text, it))).transpose()?;
        Ok(Scope { topics, left_out })
    }

    pub fn has(&self, topic: &str) -> bool {
        self.topics.as_ref().is_none_or(|(_, pattern)| pattern.is_match(topic))
    }

    /// Fails if `--topics` matches none of the mirror's topics.
    pub fn check_topics(&self, status: &MirrorStatus) -> Result<()> {
        match &self.topics {
            Some((text, _)) if !status.topics.keys().any(|topic| self.has(topic)) => {
                let why = format!("mirror {} has no topic that matches {text}", status.name);
                Err(Error::not_found(why))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Those of the `differences` that a promotion would not accept.
    pub fn blocking(&self, mut differences: Vec<Difference>) -> Vec<Difference> {
        differences.retain(|difference| difference.blocks(|topic| self.has(topic), self.left_out));
        differences
    }
}

/// Has the agent compare both clusters now, and returns all that it finds.
pub(super) fn compare(
    admin: &mut Admin,
    status: &MirrorStatus,
    scope: &Scope<'_>,
) -> Result<Vec<Difference>> {
    let ask = |admin: &mut Admin, number| {
        let topics = scope.topics.as_ref().map(|(text, _)| text.to_string());
        cluster::alter(admin, &status.name, &MirrorChange::Check { number, topics })
    };
    let mut number = status.mirror.check_asked + 1;
    ask(admin, number)?;
    let mut poller = StatusPoller::new(&status.name);
    let mut heard_at = now();
    let mut shown_at = now();
    let mut ended_at = None;
    loop {
        let status = poller.next(admin)?;
        let has_stopped = status.mirror.is_paused || status.has_ended();
        let agent = status.agent.unwrap_or_default();
        if let Some(differences) = agent.differences.filter(|_| agent.check_done >= number) {
            for name in scope.left_out {
                if !differences.iter().any(|it| it.is_left_out(std::slice::from_ref(name))) {
                    warn(&format!("--leave-out {name} matches no difference now"));
                }
            }
            return Ok(differences);
        }
        if has_stopped {
            return Err(Error::refused("the mirror was paused or has ended meanwhile"));
        }
        // The agent has moved to another broker.
        if status.mirror.check_done >= number
            && now() - *ended_at.get_or_insert(now()) > REPORT_DELAY_MAX
        {
            number = status.mirror.check_asked + 1;
            ask(admin, number)?;
            ended_at = None;
        }
        if agent.partitions_to_compare > 0 {
            heard_at = now();
            if now() - shown_at >= PROGRESS_INTERVAL {
                shown_at = now();
                let left = counted(agent.partitions_to_compare, "partition", "partitions");
                warn(&format!("comparing records: {left} to go"));
            }
        }
        if now() - heard_at > SILENCE_MAX {
            let why =
                "the mirror's agent does not compare. Check that all brokers run this version";
            return Err(Error::new(ErrorKind::Unavailable, why));
        }
    }
}

/// Prints differences under a heading, unless there are none.
pub(super) fn show<'a>(heading: &str, differences: impl IntoIterator<Item = &'a Difference>) {
    for (index, difference) in differences.into_iter().enumerate() {
        if index == 0 {
            say(heading);
        }
        let name = difference.name.as_ref().map(|name| format!("[{name}] ")).unwrap_or_default();
        say(&printable(&format!("- {name}{}", difference.text)));
    }
}

/// Prints the differences that need the operator.
pub(super) fn show_lasting(differences: &[Difference]) {
    let heading = "Resolve these differences, or give --leave-out a name in brackets:";
    show(heading, differences.iter().filter(|difference| !difference.is_passing));
}

pub(super) fn run(admin: &mut Admin, args: &CheckArgs) -> Result<()> {
    let scope = Scope::new(args.topics.as_deref(), &args.left_out.names)?;
    let status = cluster::status(admin, &args.name)?;
    scope.check_topics(&status)?;
    if status.has_ended() {
        return Err(Error::refused("the mirror has ended, so it has no copy to compare"));
    }
    let differences = scope.blocking(compare(admin, &status, &scope)?);
    if args.json {
        say(json_line(&json!({"name": args.name, "differences": differences})).trim_end());
    } else if differences.is_empty() {
        say("There is no difference.");
    } else {
        show_lasting(&differences);
        let heading = "These differences end by themselves, once the applications have stopped:";
        show(heading, differences.iter().filter(|difference| difference.is_passing));
    }
    match differences.len() {
        0 => Ok(()),
        count => Err(format!("found {}", counted(count, "difference", "differences")).into()),
    }
}
