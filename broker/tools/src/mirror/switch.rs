//! The commands that change what a mirror's topics are: `promote`, `failover` and `skip-lost`. Each
//! shows its plan and asks.

use std::time::Duration;

use ringlog_client::{Admin, Error, Result, counted, now};
use ringlog_metadata::mirror::{MirrorChange, TopicPhase};
use ringlog_mirror::status::MirrorStatus;
use ringlog_mirror::{cluster, source};

use super::{ChosenTopics, POLL_INTERVAL, show, unpromoted};
use crate::output::{confirm, printable, say};

/// For how long a command that waits goes on while the cluster does not answer.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// The topics that a command is about.
struct Choice {
    status: MirrorStatus,
    /// The chosen topics that are not promoted yet.
    names: Vec<String>,
    is_whole_mirror: bool,
}

impl Choice {
    fn new(admin: &mut Admin, chosen: &ChosenTopics) -> Result<Choice> {
        let status = cluster::status(admin, &chosen.name)?;
        let mut names = unpromoted(&status);
        if let Some(text) = &chosen.topics {
            let pattern = source::pattern(text)?;
            if !status.topics.keys().any(|name| pattern.is_match(name)) {
                return Err(Error::not_found(format!(
                    "mirror {} has no topic that matches {text}",
                    chosen.name
                )));
            }
            names.retain(|name| pattern.is_match(name));
        }
        Ok(Choice { status, names, is_whole_mirror: chosen.topics.is_none() })
    }

    fn has(&self, topic: &str) -> bool {
        self.names.iter().any(|name| name == topic)
    }

    /// Whether an earlier command has done all that this one would do.
    fn is_done(&self) -> bool {
        self.names.is_empty() && (!self.is_whole_mirror || self.status.mirror.is_ending)
    }

    /// The list of topics for a [`MirrorChange`].
    fn for_change(&self) -> Vec<String> {
        if self.is_whole_mirror { Vec::new() } else { self.names.clone() }
    }

    fn show(&self) {
        say(&show::topics(&self.status, |name| self.has(name)));
        show::warnings(&self.status);
    }
}

pub(super) fn promote(admin: &mut Admin, chosen: &ChosenTopics) -> Result<()> {
    let choice = Choice::new(admin, chosen)?;
    if !choice.is_done() {
        choice.show();
        say("These topics become writable here once the source stands still and nothing is \
             missing.\nStop their producers first, and then their consumers. Ringlog cannot keep \
             them from the source,\nso take the right Write away there.");
        confirm("Promote them?", chosen.yes)?;
        cluster::alter(admin, &chosen.name, &MirrorChange::Promote(choice.for_change()))?;
        let name = &chosen.name;
        say(&format!(
            "The promotion goes on without this command. `ringlog mirror resume {name}` calls it \
             off."
        ));
    }
    await_promotion(admin, &choice)
}

pub(super) fn fail_over(admin: &mut Admin, chosen: &ChosenTopics) -> Result<()> {
    let choice = Choice::new(admin, chosen)?;
    if !choice.is_done() {
        choice.show();
        say("These topics become writable here now. Whatever the source has beyond the copy is \
             never copied,\nand consumers may read some records again.");
        let topics = choice.status.topics.iter().filter(|(name, _)| choice.has(name));
        for report in topics.flat_map(|(_, topic)| topic.reports()) {
            if report.open_transactions > 0 {
                say(&format!(
                    "{}-{} has {} to abort. If the source has committed one, other partitions may \
                     have a part of it.",
                    report.topic,
                    report.partition,
                    counted(report.open_transactions, "open transaction", "open transactions"),
                ));
            }
        }
        confirm("Fail over?", chosen.yes)?;
        cluster::alter(admin, &chosen.name, &MirrorChange::Failover(choice.for_change()))?;
    }
    await_promotion(admin, &choice)
}

/// Waits until the chosen topics take writes, and prints each new reason for the wait.
fn await_promotion(admin: &mut Admin, choice: &Choice) -> Result<()> {
    let name = &choice.status.name;
    let mut shown = Vec::new();
    let mut warnings = choice.status.overview().warnings;
    let mut answered_at = now();
    loop {
        let status = match cluster::status(admin, name) {
            Ok(status) => status,
            Err(error) if error.is_transient() && now() - answered_at < OUTAGE_MAX => {
                std::thread::sleep(POLL_INTERVAL);
                continue;
            }
            Err(error) => return Err(error),
        };
        answered_at = now();
        // The plan may have been made while the source did not answer, and so lack a warning.
        for warning in status.overview().warnings {
            if !warnings.contains(&warning) {
                say(&format!("warning: {}", printable(&warning)));
                warnings.push(warning);
            }
        }
        let mut waiting = unpromoted(&status);
        waiting.retain(|topic| choice.is_whole_mirror || choice.has(topic));
        if waiting.is_empty() {
            say("The topics are promoted, and take writes. Point their applications at this \
                 cluster.");
            return Ok(());
        }
        let is_copying = |topic: &String| status.topics[topic].phase() == TopicPhase::Copying;
        // At first, a broker may answer that does not know of the promotion yet.
        if waiting.iter().any(is_copying) && !shown.is_empty() {
            return Err(Error::refused("the promotion was called off"));
        }
        for reason in reasons(&status, &waiting) {
            if !shown.contains(&reason) {
                say(&format!("waiting: {}", printable(&reason)));
                shown.push(reason);
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Why the `waiting` topics are not promoted yet.
fn reasons(status: &MirrorStatus, waiting: &[String]) -> Vec<String> {
    let mut reasons = status.overview().waits_for;
    reasons.extend(status.problems_of(|name| waiting.contains(name)));
    for name in waiting {
        let topic = &status.topics[name];
        if topic.phase() == TopicPhase::Sealing {
            reasons.push(
                "every partition needs a leader, and its in-sync replicas have to confirm the end"
                    .into(),
            );
        }
    }
    reasons
}

pub(super) fn skip_lost(admin: &mut Admin, chosen: &ChosenTopics) -> Result<()> {
    let mut choice = Choice::new(admin, chosen)?;
    let has_stopped =
        |name: &String| choice.status.topics[name].reports().any(|it| it.problem.is_some());
    choice.names.retain(has_stopped);
    if choice.names.is_empty() {
        return Err(Error::refused("none of these topics has a partition that has stopped"));
    }
    choice.show();
    for problem in choice.status.problems_of(|name| choice.has(name)) {
        say(&printable(&problem));
    }
    say("Where the source no longer has a partition's next records, the partition goes on after \
         them.\nIts older records are deleted here, and the source may not have them either.");
    confirm("Skip the lost records?", chosen.yes)?;
    cluster::alter(admin, &chosen.name, &MirrorChange::SkipLost(choice.names))?;
    say(&format!("`ringlog mirror status {}` shows when the partitions go on", chosen.name));
    Ok(())
}
