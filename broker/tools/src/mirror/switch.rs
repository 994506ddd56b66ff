//! The commands that change what a mirror's topics are: `promote`, `failover`, `skip-lost` and
//! `retry`. Each shows its plan and asks.

use std::time::Duration;

use ringlog_client::{Admin, Error, Result, counted, now};
use ringlog_metadata::mirror::{Difference, MirrorChange, TopicPhase};
use ringlog_mirror::cluster;
use ringlog_mirror::status::MirrorStatus;

use super::check::{self, Scope};
use super::chosen::{ChosenTopics, unpromoted};
use super::poller::StatusPoller;
use super::{defaults, show};
use crate::output::{confirm, printable, say};

/// After this time, every broker that answers knows of a change.
const METADATA_DELAY_MAX: Duration = Duration::from_secs(30);

/// The topics that a command is about.
struct Choice<'a> {
    status: MirrorStatus,
    scope: Scope<'a>,
    /// The chosen topics that are not promoted yet.
    names: Vec<String>,
    is_whole_mirror: bool,
}

impl<'a> Choice<'a> {
    fn new(
        admin: &mut Admin,
        chosen: &'a ChosenTopics,
        left_out: &'a [String],
    ) -> Result<Choice<'a>> {
        let scope = Scope::new(chosen.topics.as_deref(), left_out)?;
        let status = cluster::status(admin, &chosen.name)?;
        scope.check_topics(&status)?;
        let mut names = unpromoted(&status);
        names.retain(|name| scope.has(name));
        Ok(Choice { status, scope, names, is_whole_mirror: chosen.topics.is_none() })
    }

    fn has(&self, topic: &str) -> bool {
        self.names.binary_search_by(|name| name.as_str().cmp(topic)).is_ok()
    }

    /// Whether an earlier command has done all that this one would do.
    fn is_done(&self) -> bool {
        self.names.is_empty() && (!self.is_whole_mirror || self.status.has_ended())
    }

    /// Whether the source still has a say in one of the topics, or in the end of the mirror.
    fn needs_source(&self) -> bool {
        let is_copying = |name: &String| self.status.topics[name].phase().copies();
        self.names.iter().any(is_copying) || (self.is_whole_mirror && !self.status.has_ended())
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

pub(super) fn promote(admin: &mut Admin, chosen: &ChosenTopics, left_out: &[String]) -> Result<()> {
    let choice = Choice::new(admin, chosen, left_out)?;
    if choice.needs_source() {
        let differences = check::compare(admin, &choice.status, &choice.scope)?;
        say(&show::topics(&choice.status, |name| choice.has(name)));
        check::show(
            "These differences are left out:",
            differences.iter().filter(|it| it.is_left_out(left_out)),
        );
        refuse_lasting(admin, &choice, differences)?;
        say("These topics become writable here once the source stands still and nothing \
             differs.\nStop their producers first, and then their consumers. Ringlog cannot keep \
             them from the source,\nso take the right Write away there.");
        confirm("Promote them?", chosen.yes)?;
        let change =
            MirrorChange::Promote { topics: choice.for_change(), left_out: left_out.to_vec() };
        cluster::alter(admin, &chosen.name, &change)?;
        let name = &chosen.name;
        say(&format!(
            "The promotion goes on without this command. `ringlog mirror resume {name}` calls it \
             off."
        ));
    }
    let status = await_promotion(admin, &choice)?;
    // A failover makes a topic writable too, but without a comparison.
    let was_compared = |name: &String| status.topics[name].entry.state.promoted_at.is_some();
    let mut in_scope = status.topics.keys().filter(|name| choice.scope.has(name)).peekable();
    if !choice.names.iter().all(was_compared)
        || (in_scope.peek().is_some() && !in_scope.any(was_compared))
    {
        return Err(Error::refused(
            "the topics take writes, but after a failover. So they may lack what the source has",
        ));
    }
    announce(&status);
    Ok(())
}

fn announce(status: &MirrorStatus) {
    say("The topics are promoted, and take writes. Point their applications at this cluster.");
    defaults::mention(status);
}

/// Fails if one of the `differences` needs the operator. A promotion of these topics that waits is
/// then called off, or it would happen unattended at some later time.
fn refuse_lasting(
    admin: &mut Admin,
    choice: &Choice<'_>,
    differences: Vec<Difference>,
) -> Result<()> {
    let mut lasting = choice.scope.blocking(differences);
    lasting.retain(|difference| !difference.is_passing);
    if lasting.is_empty() {
        return Ok(());
    }
    check::show_lasting(&lasting);
    let status = cluster::status(admin, &choice.status.name)?;
    let mut draining = status.topics_in(TopicPhase::Draining);
    let is_waiting = status.mirror.is_draining || draining.any(|(name, _)| choice.scope.has(name));
    let outcome = if is_waiting && !status.mirror.is_paused {
        cluster::alter(admin, &status.name, &MirrorChange::Resume)?;
        "the promotion was called off"
    } else {
        "nothing was promoted"
    };
    let count = counted(lasting.len(), "difference", "differences");
    Err(Error::refused(format!("{outcome}, because of {count}")))
}

pub(super) fn fail_over(admin: &mut Admin, chosen: &ChosenTopics) -> Result<()> {
    let choice = Choice::new(admin, chosen, &[])?;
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
    await_promotion(admin, &choice).map(|status| announce(&status))
}

/// Waits until the chosen topics take writes, and prints each new reason for the wait.
fn await_promotion(admin: &mut Admin, choice: &Choice<'_>) -> Result<MirrorStatus> {
    let mut poller = StatusPoller::new(&choice.status.name);
    let mut shown = Vec::new();
    // At first, a broker may answer that does not know of the promotion yet.
    let mut has_begun = false;
    let begins_by = now() + METADATA_DELAY_MAX;
    loop {
        let status = poller.next(admin)?;
        let mut waiting = unpromoted(&status);
        waiting.retain(|topic| choice.is_whole_mirror || choice.has(topic));
        let is_copying = |topic: &String| status.topics[topic].phase() == TopicPhase::Copying;
        let is_off =
            waiting.iter().any(is_copying) || (choice.is_whole_mirror && !status.mirror.is_ending);
        if is_off && (has_begun || now() > begins_by) {
            return Err(Error::refused(
                "the promotion was called off, or a topic was deleted here",
            ));
        }
        has_begun |= !is_off;
        // The promotion of the whole mirror copies a deleted topic again.
        let is_open = choice.is_whole_mirror && status.mirror.is_draining;
        if waiting.is_empty() && !is_off && !is_open {
            if let Some(name) = choice.names.iter().find(|name| !status.topics.contains_key(*name))
            {
                return Err(Error::refused(format!(
                    "topic {name} was deleted here, and is not promoted"
                )));
            }
            return Ok(status);
        }
        let is_draining = |topic: &String| status.topics[topic].phase() == TopicPhase::Draining;
        if is_open || waiting.iter().any(is_draining) {
            if status.mirror.is_paused {
                return Err(Error::refused(
                    "the mirror was paused. `ringlog mirror resume` calls the promotion off",
                ));
            }
            let differences = status.agent.as_ref().and_then(|agent| agent.differences.clone());
            refuse_lasting(admin, choice, differences.unwrap_or_default())?;
        }
        for reason in reasons(&status, &waiting) {
            if !shown.contains(&reason) {
                say(&format!("waiting: {}", printable(&reason)));
                shown.push(reason);
            }
        }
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
    let mut choice = Choice::new(admin, chosen, &[])?;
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

pub(super) fn retry(admin: &mut Admin, chosen: &ChosenTopics) -> Result<()> {
    let mut choice = Choice::new(admin, chosen, &[])?;
    choice.names.retain(|name| !choice.status.topics[name].entry.state.diverged.is_empty());
    if choice.names.is_empty() {
        return Err(Error::refused("none of these topics has parted from its source"));
    }
    for problem in choice.status.problems_of(|name| choice.has(name)) {
        say(&printable(&problem));
    }
    say(
        "These partitions test their source again. If that has compacted the evidence, they append \
         its\nnew records, until a comparison stops them.",
    );
    confirm("Try again?", chosen.yes)?;
    cluster::alter(admin, &chosen.name, &MirrorChange::Retry(choice.names))?;
    say(&format!("`ringlog mirror check {}` shows whether both sides are equal", chosen.name));
    Ok(())
}
