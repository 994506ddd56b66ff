//! An experiment's measurements, their limits, and whether each limit was met.

use std::fs;

use ringlog_testkit::machine::Machine;
use ringlog_testkit::results_folder::results_folder;
use ringlog_testkit::table::{Table, significant};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, process};
use serde::Serialize;

/// One line of a result.
#[derive(Clone, Debug, Serialize)]
struct Row {
    part: &'static str,
    what: String,
    found: String,
    /// The limit, as text. Empty if the value is only reported.
    promise: String,
    is_kept: bool,
}

/// The rows of an experiment's result. A promise is a limit that a measured value must meet. Each
/// row is printed as soon as it is added.
#[derive(Debug, Default)]
pub struct Promises {
    /// The part of the experiment that rows belong to from now on.
    pub part: &'static str,
    rows: Vec<Row>,
    /// True during [`Promises::of_speed`].
    is_timing: bool,
}

impl Promises {
    /// Adds a row for which the caller has already decided whether the limit was met.
    pub fn row(&mut self, what: &str, found: String, promise: String, is_kept: bool) {
        if self.is_timing && !is_kept {
            return self.note(what, format!("{found}, which misses the goal {promise}"));
        }
        let mark = if is_kept { "" } else { "   BROKEN" };
        println!("  {what}: {found} {promise}{mark}");
        if !is_kept {
            TemporaryFolder::keep_as_evidence();
        }
        self.rows.push(Row { part: self.part, what: what.into(), found, promise, is_kept });
    }

    /// Adds lines whose limits only a fast and quiet machine can meet. A miss is reported, and does
    /// not fail the suite.
    pub fn of_speed(&mut self, add: impl FnOnce(&mut Promises)) {
        self.is_timing = true;
        add(self);
        self.is_timing = false;
    }

    /// Adds a value that is only reported and has no limit.
    pub fn note(&mut self, what: &str, found: String) {
        self.row(what, found, String::new(), true);
    }

    /// A measurement with an upper limit.
    pub fn at_most(&mut self, what: &str, value: f64, limit: f64, unit: &str) {
        let found = format!("{} {unit}", significant(value));
        self.row(what, found, format!("≤ {} {unit}", significant(limit)), value <= limit);
    }

    /// A measurement with a lower limit.
    pub fn at_least(&mut self, what: &str, value: f64, limit: f64, unit: &str) {
        let found = format!("{} {unit}", significant(value));
        self.row(what, found, format!("≥ {} {unit}", significant(limit)), value >= limit);
    }

    /// Adds a count that must equal `wanted`.
    pub fn exactly(&mut self, what: &str, found: u64, wanted: u64) {
        self.row(what, found.to_string(), format!("= {wanted}"), found == wanted);
    }

    /// Prints the table and saves it in a results folder.
    ///
    /// # Errors
    /// Fails if a limit was not met. The results are saved first.
    pub fn report(
        self,
        workspace: &Workspace,
        machine: &Machine,
        experiment: &str,
    ) -> Result<(), Failure> {
        let mut table = Table::new(&["part", "what", "found", "promise", "kept"]);
        for row in &self.rows {
            let kept = match (row.promise.is_empty(), row.is_kept) {
                (true, _) => "",
                (_, true) => "yes",
                (_, false) => "NO",
            };
            table.push(vec![
                row.part.into(),
                row.what.clone(),
                row.found.clone(),
                row.promise.clone(),
                kept.into(),
            ]);
        }
        let text = format!("{}\n\n{}", machine.line(), table.text());
        println!("\n{text}");
        let folder = results_folder(workspace, experiment)?;
        fs::create_dir_all(&folder)?;
        let mut lines = String::new();
        for row in &self.rows {
            lines.push_str(&serde_json::to_string(row)?);
            lines.push('\n');
        }
        process::write_file(&folder.join("rows.jsonl"), lines.as_bytes())?;
        process::write_file(&folder.join("README.md"), text.as_bytes())?;
        println!("rows: {}", folder.display());
        match self.rows.iter().filter(|row| !row.is_kept).count() {
            0 => Ok(()),
            broken => Err(format!("{broken} checks failed").into()),
        }
    }
}
