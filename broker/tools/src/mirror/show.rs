//! Prints the status of mirrors.

use std::io::IsTerminal;

use ringlog_client::{Admin, Result, counted};
use ringlog_mirror::cluster;
use ringlog_mirror::status::{CopyState, MirrorStatus, Summary};

use super::poller::StatusPoller;
use crate::output::{self, json_line, or_dash, printable, say};
use crate::table;

/// The width of the progress bar, in characters.
const BAR_WIDTH: usize = 30;

/// The columns that a mirror and a topic have in common.
const COLUMNS: [&str; 5] = ["STATE", "PARTITIONS", "COPIED", "LAG", "SECONDS BEHIND"];

fn cells(summary: &Summary) -> Vec<String> {
    let is_copy = summary.state != CopyState::Promoted;
    vec![
        summary.state.word().into(),
        summary.partitions.to_string(),
        or_dash(summary.percent().filter(|_| is_copy).map(|percent| format!("{percent} %"))),
        or_dash(summary.lag.filter(|_| is_copy)),
        or_dash(summary.lag_ms.filter(|_| is_copy).map(|lag_ms| lag_ms / 1000)),
    ]
}

/// For example "3 topics and 12 partitions".
pub(super) fn size(status: &MirrorStatus) -> String {
    let partitions = status.summary().partitions;
    format!(
        "{} and {}",
        counted(status.topics.len(), "topic", "topics"),
        counted(partitions, "partition", "partitions")
    )
}

/// A table of the topics that `is_chosen` names.
pub(super) fn topics(status: &MirrorStatus, is_chosen: impl Fn(&str) -> bool) -> String {
    let mut rows = Vec::new();
    for (name, topic) in status.topics.iter().filter(|(name, _)| is_chosen(name)) {
        rows.push([vec![name.clone()], cells(&topic.summary(status.mirror.is_paused))].concat());
    }
    table::render(&[&["TOPIC"][..], &COLUMNS].concat(), &rows).trim_end().into()
}

/// Prints what the mirror leaves out.
pub(super) fn warnings(status: &MirrorStatus) {
    for warning in status.agent.iter().flat_map(|agent| &agent.warnings) {
        say(&format!("warning: {}", printable(warning)));
    }
}

pub(super) fn list(admin: &mut Admin, is_json: bool) -> Result<()> {
    let mirrors = cluster::list(admin)?;
    if is_json {
        say(json_line(&Vec::from_iter(mirrors.iter().map(MirrorStatus::overview))).trim_end());
        return Ok(());
    }
    let mut rows = Vec::new();
    for status in &mirrors {
        let head = vec![
            status.name.clone(),
            status.mirror.source.clone(),
            status.topics.len().to_string(),
        ];
        rows.push([head, cells(&status.summary())].concat());
    }
    say(table::render(&[&["MIRROR", "SOURCE", "TOPICS"][..], &COLUMNS].concat(), &rows).trim_end());
    Ok(())
}

pub(super) fn status(admin: &mut Admin, name: &str, waits: bool, is_json: bool) -> Result<()> {
    let status = if waits { await_first_copy(admin, name)? } else { cluster::status(admin, name)? };
    let mut problems = status.problems();
    if waits && status.summary().state == CopyState::Paused {
        problems.push("the mirror is paused, so it cannot catch up. Resume it".into());
    } else if waits && status.topics.is_empty() {
        problems.push("the mirror has no topic. Check --topics, and the login's rights".into());
    }
    if is_json {
        let mut json =
            serde_json::to_value(status.overview()).expect("its maps have strings as keys");
        let reports = status.topics.values().flat_map(|topic| topic.reports());
        json["partition_reports"] = serde_json::json!(Vec::from_iter(reports));
        say(json_line(&json).trim_end());
    } else {
        let mirror = &status.mirror;
        let rate =
            mirror.rate.map(|rate| format!(", at up to {}/s for each broker", output::size(rate)));
        let state = status.summary().state.word();
        let what = format!("{name}: {state}, {} from {}", mirror.topics, mirror.source);
        say(&printable(&(what + &rate.unwrap_or_default())));
        say(&topics(&status, |_| true));
        let agent = status.agent.clone().unwrap_or_default();
        if !super::chosen::unpromoted(&status).is_empty() && !mirror.is_paused {
            say(&format!(
                "The offsets of {} follow the source.",
                counted(agent.groups, "group", "groups")
            ));
        }
        if status.is_draining() && !agent.waits_for.is_empty() {
            say(&printable(&format!("The promotion waits: {}.", agent.waits_for.join("; "))));
        }
        warnings(&status);
    }
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n").into()) }
}

/// Draws a progress bar on standard error until the mirror has caught up, or cannot.
fn await_first_copy(admin: &mut Admin, name: &str) -> Result<MirrorStatus> {
    let mut bar = ProgressBar::default();
    let mut poller = StatusPoller::new(name);
    let mut status = cluster::status(admin, name)?;
    loop {
        let summary = status.summary();
        bar.draw(&summary);
        if !matches!(summary.state, CopyState::Connecting | CopyState::CatchingUp) {
            return Ok(status);
        }
        status = poller.try_next(admin)?;
    }
}

/// A terminal shows one line that changes. A file gets a line for each further tenth.
#[derive(Default)]
struct ProgressBar {
    tenths_shown: Option<u8>,
}

impl ProgressBar {
    fn draw(&mut self, summary: &Summary) {
        let percent = summary.percent().unwrap_or(0);
        let done = BAR_WIDTH * usize::from(percent) / 100;
        let left = summary.lag.map_or("connecting".into(), |lag| format!("{lag} offsets to go"));
        let line = format!(
            "[{}{}] {percent:>3} %  {left}",
            "#".repeat(done),
            "-".repeat(BAR_WIDTH - done)
        );
        if std::io::stderr().is_terminal() {
            eprint!("\r{line}\x1b[K");
        } else if self.tenths_shown.replace(percent / 10) != Some(percent / 10) {
            eprintln!("{line}");
        }
    }
}

impl Drop for ProgressBar {
    fn drop(&mut self) {
        if std::io::stderr().is_terminal() {
            eprintln!();
        }
    }
}
