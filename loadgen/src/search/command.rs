//! `run --p99-goal`: one search on a running broker.

use serde_json::json;

use super::{RateMissReason, RateSearch, SearchState};
use crate::error::Error;
use crate::options::RunOptions;
use crate::report::{RunStatus, RunSummary, grouped};

/// Makes a run at full load, and then the search.
///
/// # Errors
/// The options do not suit a search, or the first run has failed.
pub fn run(options: &RunOptions) -> Result<RunSummary, Error> {
    super::check(options)?;
    let mut full_load = RunOptions { json: true, ..options.clone() };
    full_load.producing.rate = 0;
    let name = (!options.json).then_some("search");
    if name.is_some() {
        say!("search: full load for {} s", options.warmup + options.seconds().unwrap_or_default());
    }
    let report = crate::run::run(&full_load)?.into_result()?;
    let mut search = RateSearch::new(options, report.sustained_rate());
    if name.is_some() {
        say!("search: {}", search.disk_space());
    }
    while search.advance(name, options, |options| crate::run::run(&options)) {}

    let status = match search.state() {
        SearchState::Found(_) => RunStatus::Success,
        SearchState::Failed(_) => RunStatus::Failed,
        SearchState::Trying(_)
        | SearchState::NoRate(_)
        | SearchState::Limited(_)
        | SearchState::OutOfTime => RunStatus::Missed,
    };
    let statement = search.statement("the broker");
    if options.json {
        let result = json!({
            "highest_rate": search.rate(),
            "statement": statement,
            "attempts": search.attempts,
            "warnings": search.warnings,
            "full_load": report,
        });
        return Ok(RunSummary { text: result.to_string(), status });
    }
    let without_goal = match RateMissReason::outside_broker(&report) {
        _ if report.stopped => "the run was stopped early".into(),
        Some(miss) => miss.to_string(),
        None => format!("the broker sustains {} msg/s", grouped(search.full_load_rate)),
    };
    let mut text = format!("{}\n\n{}\n\n", report.setup, search.table("msg/s"));
    text.extend(search.warnings.iter().map(|warning| format!("warning: {warning}\n")));
    text += &format!("At full load, {without_goal}.\n{statement}");
    Ok(RunSummary { text, status })
}
