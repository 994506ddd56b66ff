//! Evaluates each performance goal against the measurements.

use std::fmt::Write;

use super::figures;
use super::results::Results;
use super::spec::{Goal, Kind, OURS};
use crate::table::{Spread, significant};

/// What became of a goal on one workload.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum GoalStatus {
    /// The median meets it, and so do most pairs.
    Met,
    /// The median meets it or not, and the rounds disagree so far that it may be chance.
    Inconclusive(bool),
    /// The median does not meet it.
    Missed,
    /// Neither does that of a bare program with the same limit, which is this.
    Beyond(f64),
    /// Something of it was not measured.
    Unmeasured,
}

impl GoalStatus {
    /// For tables.
    pub fn text(self) -> String {
        match self {
            GoalStatus::Met => "met".into(),
            GoalStatus::Inconclusive(true) => "met, rounds differ".into(),
            GoalStatus::Inconclusive(false) => "MISSED, rounds differ".into(),
            GoalStatus::Missed => "MISSED".into(),
            GoalStatus::Beyond(limit) => {
                format!("beyond this machine: a bare program {} ×", significant(limit))
            }
            GoalStatus::Unmeasured => "not measured".into(),
        }
    }

    /// Whether the median meets it.
    pub fn is_met(self) -> bool {
        matches!(self, GoalStatus::Met | GoalStatus::Inconclusive(true))
    }

    fn is_missed(self) -> bool {
        matches!(self, GoalStatus::Missed | GoalStatus::Inconclusive(false))
    }
}

/// A goal on one workload.
#[derive(Clone, Debug)]
pub struct Judged<'a> {
    /// Which.
    pub goal: &'a Goal,
    /// On what.
    pub workload: &'a str,
    /// The ratio of medians (or the median), and the range of the rounds.
    pub found: Option<Spread>,
    /// What that means.
    pub status: GoalStatus,
}

impl Judged<'_> {
    /// What was measured, for tables.
    pub fn measured(&self) -> String {
        let Some(found) = self.found else { return String::new() };
        let is_ratio = self.goal.against.is_some() || self.goal.against_workload.is_some();
        match figures::find(&self.goal.figure) {
            Some(figure) if !is_ratio => {
                format!("{} {}", found.scaled(figure.scale).text(), figure.title)
            }
            _ => format!("{} ×", found.text()),
        }
    }

    /// The bound, for tables.
    pub fn wanted(&self) -> String {
        let is_ratio = self.goal.against.is_some() || self.goal.against_workload.is_some();
        let figure = figures::find(&self.goal.figure).filter(|_| !is_ratio);
        let scale = figure.map_or(1.0, |figure| figure.scale);
        match (self.goal.at_least, self.goal.at_most) {
            (Some(least), _) => format!("≥ {}", significant(least * scale)),
            (_, Some(most)) => format!("≤ {}", significant(most * scale)),
            _ => String::new(),
        }
    }
}

/// How many are met, in a sentence.
pub fn tally(judged: &[Judged<'_>]) -> String {
    let met = judged.iter().filter(|one| one.status.is_met()).count();
    let unknown = judged.iter().filter(|one| one.status == GoalStatus::Unmeasured).count();
    let beyond = judged.iter().filter(|one| matches!(one.status, GoalStatus::Beyond(_))).count();
    let mut text = format!("{met} of {} met", judged.len());
    if beyond > 0 {
        let _ = write!(text, ", {beyond} beyond what a bare program reaches on this machine");
    }
    if unknown > 0 {
        let _ = write!(text, ", {unknown} not measured");
    }
    text + "."
}

/// Every goal on each of its workloads.
pub fn judge(results: &Results) -> Vec<Judged<'_>> {
    let mut all = Vec::new();
    for goal in &results.head.experiment.goals {
        for workload in &goal.workloads {
            let found = found(results, goal, workload);
            let status = found.map_or(GoalStatus::Unmeasured, |found| status(goal, found));
            let status = match limit(results, goal, workload) {
                Some(limit) if status.is_missed() && !is_within(goal, limit) => {
                    GoalStatus::Beyond(limit)
                }
                _ => status,
            };
            all.push(Judged { goal, workload, found, status });
        }
    }
    all
}

fn found(results: &Results, goal: &Goal, workload: &str) -> Option<Spread> {
    let ours = results.values(workload, &goal.broker, &goal.figure);
    if goal.against.is_none() && goal.against_workload.is_none() {
        return Spread::of(ours);
    }
    let base_workload = goal.against_workload.as_deref().unwrap_or(workload);
    let base_broker = goal.against.as_deref().unwrap_or(&goal.broker);
    let theirs = results.values(base_workload, base_broker, &goal.figure);
    // The range of the pairs, and the ratio of the medians, which pairs of a bad minute spoil less.
    let pairs = ours.iter().zip(&theirs).filter(|(_, base)| **base > 0.0);
    let pairs = Spread::of(pairs.map(|(value, base)| value / base))?;
    let ours_at = (workload, goal.broker.as_str());
    let median = results.ratio(&goal.figure, ours_at, (base_workload, base_broker))?;
    Some(Spread { median, low: pairs.low.min(median), high: pairs.high.max(median) })
}

/// What a bare program reaches of what is asked of ours.
fn limit(results: &Results, goal: &Goal, workload: &str) -> Option<f64> {
    let experiment = &results.head.experiment;
    let is_bare = |name: &&String| {
        let kind = experiment.broker(name).map(|broker| broker.kind);
        matches!(kind, Ok(Kind::Ceiling | Kind::BareBroker | Kind::Disk))
    };
    let name = match (&goal.limit, &goal.against) {
        (Some(limit), _) => limit,
        (None, Some(against)) if goal.broker == OURS && !is_bare(&against) => workload,
        // Ours is compared with a bare server already, or promises less than that does, which waits
        // for the disk.
        _ => return None,
    };
    let bare = experiment.workloads.iter().find(|workload| workload.name == name)?;
    let bare = bare.brokers.iter().find(is_bare)?;
    let base_workload = goal.against_workload.as_deref().unwrap_or(workload);
    let base_broker = goal.against.as_deref().unwrap_or(&goal.broker);
    results.ratio(&goal.figure, (name, bare), (base_workload, base_broker))
}

fn is_within(goal: &Goal, value: f64) -> bool {
    goal.at_least.is_none_or(|least| value >= least)
        && goal.at_most.is_none_or(|most| value <= most)
}

fn status(goal: &Goal, found: Spread) -> GoalStatus {
    let is_met = is_within(goal, found.median);
    let is_split = is_within(goal, found.low) != is_within(goal, found.high);
    match (is_met, is_split) {
        (_, true) => GoalStatus::Inconclusive(is_met),
        (true, false) => GoalStatus::Met,
        (false, false) => GoalStatus::Missed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::results::tests::{TWO, nothing_of, push, results};

    fn judged(goal: &str, ours: &[f64], theirs: &[f64]) -> (GoalStatus, String, String) {
        let text = format!("{TWO}[[goal]]\ntext = 'a goal'\nworkloads = ['work']\n{goal}");
        let values = [("ringlog", ours), ("kafka", theirs)];
        let results = results(&text, "p99_us", &values);
        let all = judge(&results);
        assert_eq!(all.len(), 1);
        (all[0].status, all[0].measured(), all[0].wanted())
    }

    #[test]
    fn goals_are_met_missed_or_in_doubt() {
        let ratio = "figure = 'p99_us'\nagainst = 'kafka'\nat-most = 0.5\n";
        let theirs = [100.0, 100.0, 100.0];
        for (ours, status) in [
            (&[40.0, 45.0, 49.0][..], GoalStatus::Met),
            (&[60.0, 61.0, 62.0][..], GoalStatus::Missed),
            (&[40.0, 45.0, 60.0][..], GoalStatus::Inconclusive(true)),
            (&[40.0, 55.0, 60.0][..], GoalStatus::Inconclusive(false)),
            (&[][..], GoalStatus::Unmeasured),
        ] {
            assert_eq!(judged(ratio, ours, &theirs).0, status, "{ours:?}");
        }
    }

    #[test]
    fn what_a_bare_server_misses_too_is_beyond_the_machine() {
        let text = format!(
            "{}[[goal]]\ntext = 'a goal'\nworkloads = ['work']\nfigure = 'p99_us'\n\
             against = 'kafka'\nat-most = 0.5\n",
            TWO.replace("'kafka']", "'kafka', 'ceiling']")
        );
        let of = |ours: f64, bare: f64| {
            let values = [("ringlog", &[ours][..]), ("kafka", &[100.0]), ("ceiling", &[bare])];
            let results = results(&text, "p99_us", &values);
            let all = judge(&results);
            (all[0].status, tally(&all))
        };
        assert_eq!(of(40.0, 90.0).0, GoalStatus::Met, "whatever the bare server does");
        assert_eq!(of(60.0, 30.0).0, GoalStatus::Missed);
        let (status, tally) = of(95.0, 90.0);
        assert_eq!(status, GoalStatus::Beyond(0.9));
        assert_eq!(tally, "0 of 1 met, 1 beyond what a bare program reaches on this machine.");
    }

    #[test]
    fn a_bare_server_with_the_same_beside_it_shows_what_that_does() {
        let text = "[[workload]]\nname = 'alone'\ncommand = 'produce'\nbrokers = ['ringlog']\n\
                    [[workload]]\nname = 'beside'\ncommand = 'produce'\nbrokers = ['ringlog']\n\
                    [[workload]]\nname = 'bare'\ncommand = 'produce'\nbrokers = ['echo']\n\
                    beside-disk = { operation = 'read', block-bytes = 4096, depth = 2 }\n\
                    [[goal]]\ntext = 'calm'\nworkloads = ['beside']\nfigure = 'p99_us'\n\
                    against-workload = 'alone'\nlimit = 'bare'\nat-most = 1.5\n";
        let status = |bare: f64| {
            let mut results = nothing_of(text);
            push(&mut results, ("alone", "ringlog"), "p99_us", &[10.0, 10.0, 10.0]);
            push(&mut results, ("beside", "ringlog"), "p99_us", &[12.0, 30.0, 31.0]);
            push(&mut results, ("bare", "echo"), "p99_us", &[bare]);
            judge(&results)[0].status
        };
        assert_eq!(status(25.0), GoalStatus::Beyond(2.5));
        assert_eq!(status(14.0), GoalStatus::Inconclusive(false));
    }

    #[test]
    fn goals_are_counted() {
        let goal = "[[goal]]\ntext = 'a'\nworkloads = ['work']\nfigure = 'p99_us'\n";
        let text = format!(
            "{TWO}{goal}at-most = 5.0\n{goal}at-most = 1.0\n{goal}\
                            broker = 'ceiling'\nat-most = 1.0\n"
        );
        let results = results(&text, "p99_us", &[("ringlog", &[3.0])]);
        assert_eq!(tally(&judge(&results)), "1 of 3 met, 1 not measured.");
    }

    #[test]
    fn absolute_goals_have_units() {
        let goal = "figure = 'p99_us'\nat-least = 1500.0\n";
        let (status, measured, wanted) = judged(goal, &[2000.0], &[]);
        assert_eq!(status, GoalStatus::Met);
        assert_eq!((measured.as_str(), wanted.as_str()), ("2.00 p99 ms", "≥ 1.50"));
    }
}
