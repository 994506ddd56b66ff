//! Presents the searches of a comparison: each configuration's highest rate with and without the
//! latency goal.

use super::caveats::{Caveats, MetricKind};
use super::metrics::{ComparisonVerdict, number};
use super::results::{ComparisonResults, SearchRow};
use crate::report::{grouped, table};
use crate::search::{RateMissReason, RateSearch, SearchState};

/// One highest rate is better than another if it is this many times as high, which takes four
/// levels of the search. A search is not repeated, so its spread is unknown.
const LEAD_MIN: f64 = 1.2;

/// The search of the first configuration in the same workload, unless that is `row` itself.
fn baseline<'a>(results: &'a ComparisonResults, row: &SearchRow) -> Option<&'a SearchRow> {
    results
        .searches
        .iter()
        .find(|it| it.workload == row.workload)
        .filter(|it| it.label != row.label)
}

fn caveats(results: &ComparisonResults, row: &SearchRow) -> Caveats {
    let first = baseline(results, row).and_then(|first| results.full_load_of(first));
    let rows = first.zip(results.full_load_of(row));
    rows.map(|rows| Caveats::of_search(rows.into())).unwrap_or_default()
}

/// How a configuration's highest rate compares with the first one's.
pub fn verdict(results: &ComparisonResults, row: &SearchRow) -> ComparisonVerdict {
    let Some(first) = baseline(results, row) else { return ComparisonVerdict::Unjudged };
    let has_result =
        |it: &RateSearch| matches!(it.state(), SearchState::Found(_) | SearchState::NoRate(_));
    let [own, base] = [row, first].map(|it| it.search.rate().unwrap_or(0) as f64);
    let is_fair = !caveats(results, row).withheld.contains(&MetricKind::Rate);
    if !is_fair || !has_result(&first.search) || !has_result(&row.search) {
        ComparisonVerdict::Withheld
    } else if own > LEAD_MIN * base {
        ComparisonVerdict::Better
    } else if base > LEAD_MIN * own {
        ComparisonVerdict::Worse
    } else if own.max(base) > MetricKind::Rate.level_max() * own.min(base) {
        ComparisonVerdict::Undecided
    } else {
        ComparisonVerdict::Level
    }
}

/// The result of one search, and how it compares, in whole sentences.
pub fn conclusion(results: &ComparisonResults, row: &SearchRow) -> String {
    let comparison = || {
        let first = baseline(results, row)?;
        let ratio = number(row.search.rate()? as f64 / first.search.rate()? as f64);
        let doubt = match verdict(results, row) {
            ComparisonVerdict::Better | ComparisonVerdict::Worse => "",
            ComparisonVerdict::Level | ComparisonVerdict::Undecided => ", which may be noise",
            ComparisonVerdict::Unjudged | ComparisonVerdict::Withheld => ", but that is no verdict",
        };
        Some(format!("So {} has {ratio} times the rate of {}{doubt}.", row.label, first.label))
    };
    let mut sentences = vec![row.search.statement(&row.label)];
    sentences.extend(comparison());
    sentences.extend(caveats(results, row).sentences);
    sentences.join(" ")
}

/// The sustained rate at full load, or what has limited most of its rounds.
pub fn without_goal(results: &ComparisonResults, row: &SearchRow) -> String {
    let rounds = results.full_load_of(row).map_or(&[][..], |it| &it.rounds);
    let limits: Vec<RateMissReason> = rounds
        .iter()
        .filter_map(|round| RateMissReason::outside_broker(&round.reports[0]))
        .collect();
    if 2 * limits.len() > rounds.len() {
        return limits[0].to_string();
    }
    // A broker can do worse under overload than just below it.
    grouped(row.search.full_load_rate.max(row.search.rate().unwrap_or(0)))
}

/// The highest rate under the goal, or why there is none.
pub fn with_goal(search: &RateSearch) -> String {
    match search.state() {
        SearchState::Found(rate) => grouped(rate),
        SearchState::NoRate(_) => "no rate meets it".into(),
        SearchState::Limited(miss) => miss.to_string(),
        SearchState::Trying(_) | SearchState::OutOfTime => "unfinished".into(),
        SearchState::Failed(_) => "failed".into(),
    }
}

/// One table of all searches and their conclusions, as Markdown. It is empty without searches.
pub fn overview(results: &ComparisonResults) -> String {
    if results.searches.is_empty() {
        return String::new();
    }
    let mut table =
        table(["workload", "configuration", "p99 goal", "msg/s with it", "msg/s without it"]);
    let mut conclusions = String::new();
    for row @ SearchRow { workload, label, search } in &results.searches {
        let goal = format!("{} ms", search.goal_ms);
        table.add_row([workload, label, &goal, &with_goal(search), &without_goal(results, row)]);
        conclusions += &format!("- {workload}: {}\n", conclusion(results, row));
    }
    format!("{table}\n\n{conclusions}\n")
}

/// The runs of each search, as Markdown.
pub fn details(results: &ComparisonResults) -> String {
    let table = |SearchRow { workload, label, search }: &SearchRow| {
        format!("\n{}\n", search.table(&format!("{workload}, {label}: msg/s")))
    };
    results.searches.iter().map(table).collect()
}
