//! Which client passed which checks: `broker/tests/clients/results.json`, and the table in
//! [`README`].
//!
//! `cargo acceptance clients --write-readme` writes both from a full run. Every other run is
//! compared with these results: a check that is recorded as passed must pass again.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use ringlog_testkit::table::Table;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};
use serde::{Deserialize, Serialize};

use super::program::{CheckResults, Outcome, Program, Suite, TOOLS, family_of};

/// The file that contains the table.
const README: &str = "broker/tests/clients/README.md";

/// The results of a full run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    #[serde(skip)]
    suite: Suite,
    /// The Ringlog configurations that were tested. Each check's result is the worst among them.
    combinations: Vec<String>,
    clients: Vec<ClientResults>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ClientResults {
    name: String,
    version: String,
    checks: BTreeMap<String, CheckResult>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct CheckResult {
    result: Outcome,
    /// The feature that the client lacks, if the result is `Absent`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    detail: String,
}

impl Results {
    /// Combines the runs, keeping the worst result for each client and check.
    pub fn of(
        suite: Suite,
        programs: &[Program],
        combinations: Vec<String>,
        runs: &[BTreeMap<String, CheckResults>],
    ) -> Self {
        let mut clients = Vec::new();
        for program in programs {
            let mut checks = BTreeMap::<String, CheckResult>::new();
            for line in
                runs.iter().filter_map(|run| run.get(program.name)).flat_map(CheckResults::values)
            {
                let is_absent = line.result == Outcome::Absent;
                let detail = if is_absent { line.detail.clone() } else { String::new() };
                let found = CheckResult { result: line.result, detail };
                let kept = checks.entry(line.check.clone()).or_insert_with(|| found.clone());
                if found.result > kept.result {
                    *kept = found;
                }
            }
            let name = program.name.to_string();
            let version = program.version.clone();
            clients.push(ClientResults { name, version, checks });
        }
        Self { suite, combinations, clients }
    }

    /// Loads the results that are checked in. They are empty if the file does not exist yet.
    pub fn listed(workspace: &Workspace, suite: Suite) -> Result<Self, Failure> {
        let path = path_of(workspace, suite);
        if !path.exists() {
            return Ok(Self::default());
        }
        Ok(Self { suite, ..serde_json::from_str(&fs::read_to_string(path)?)? })
    }

    /// Returns a message for each check that is worse than in `listed`, or is new and has failed.
    pub fn regressions(&self, listed: &Self) -> Vec<String> {
        let mut problems = Vec::new();
        for client in &self.clients {
            let before = listed.clients.iter().find(|other| other.name == client.name);
            for (check, found) in &client.checks {
                let was = before.and_then(|client| client.checks.get(check)).map(|one| one.result);
                let is_worse = match was {
                    Some(was) => found.result > was,
                    None => found.result == Outcome::Fail,
                };
                if is_worse {
                    let was = was.map_or("not listed".to_string(), |was| format!("{was:?}"));
                    let now = found.result;
                    problems.push(format!("{} {check}: {now:?}, listed: {was}", client.name));
                }
            }
        }
        problems
    }

    /// Writes the results and the table.
    pub fn write(&self, workspace: &Workspace) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        process::write_file(&path_of(workspace, self.suite), text.as_bytes())?;
        let path = workspace.root().join(README);
        let readme = fs::read_to_string(&path)?;
        process::write_file(&path, self.within(&readme)?.as_bytes())
    }

    /// The text of [`README`], with these results as the table of their suite.
    fn within(&self, readme: &str) -> Result<String, Failure> {
        let mark = |word| format!("<!-- clients{}:{word} -->", self.suite.suffix());
        let [begin, end] = ["begin", "end"].map(mark);
        let missing = || format!("{README} lacks {begin}...{end}");
        let (before, rest) = readme.split_once(&begin).ok_or_else(missing)?;
        let (_, after) = rest.split_once(&end).ok_or_else(missing)?;
        Ok(format!("{before}{begin}\n{}{end}{after}", self.markdown()))
    }

    /// A table with a column per family of checks, followed by a list of absent and failed checks.
    pub fn markdown(&self) -> String {
        let mut families: Vec<&str> = Vec::new();
        for check in self.suite.checks() {
            if !families.contains(&family_of(check)) {
                families.push(family_of(check));
            }
        }
        families.extend((self.suite == Suite::Open).then(|| family_of(TOOLS)));
        let mut heading = vec!["client"];
        heading.extend(&families);
        let mut table = Table::new(&heading);
        for client in &self.clients {
            let mut row = vec![format!("{} {}", client.name, client.version)];
            row.extend(families.iter().map(|family| client.cell(family)));
            table.push(row);
        }
        let mut text = table.text();
        text.push_str(match self.suite {
            Suite::Open => {
                "\nEach cell shows the checks that passed and the checks that ran. A dash means \
                 that the client lacks the feature.\nThe list names the checks that a client \
                 cannot run, and the results for each of Kafka's command line tools.\n\n"
            }
            Suite::Secure => "\n",
        });
        for client in &self.clients {
            for (what, checks) in client.remarks(self.suite) {
                text.push_str(&format!("- {}: {what}: {}.\n", client.name, checks.join(", ")));
            }
            let tools = client.tools();
            if !tools.is_empty() {
                text.push_str(&format!("- {}: {}.\n", client.name, tools.join(", ")));
            }
        }
        text
    }
}

impl ClientResults {
    fn cell(&self, family: &str) -> String {
        self.counted(|check| family_of(check) == family)
    }

    /// Formats the selected checks as `passed/run`.
    fn counted(&self, is_meant: impl Fn(&str) -> bool) -> String {
        let meant = self.checks.iter().filter(|(check, _)| is_meant(check));
        let results: Vec<Outcome> = meant.map(|(_, one)| one.result).collect();
        let count = |outcome| results.iter().filter(|one| **one == outcome).count();
        match (count(Outcome::Pass), count(Outcome::Fail)) {
            (0, 0) => "–".to_string(),
            (passed, 0) => format!("{passed}/{passed}"),
            (passed, failed) => format!("**{passed}/{}**", passed + failed),
        }
    }

    /// The `passed/run` counts of each command line tool.
    fn tools(&self) -> Vec<String> {
        let mut tools: Vec<&str> = self.checks.keys().filter_map(|check| tool_of(check)).collect();
        tools.dedup();
        let told =
            |tool: &str| format!("{tool} {}", self.counted(|one| tool_of(one) == Some(tool)));
        tools.into_iter().map(told).collect()
    }

    /// The absent checks, grouped by reason, and the failed checks.
    fn remarks(&self, suite: Suite) -> Vec<(String, Vec<&str>)> {
        let mut remarks = Vec::<(String, Vec<&str>)>::new();
        let order = |check: &str| suite.checks().iter().position(|one| *one == check);
        let mut checks: Vec<_> = self.checks.iter().collect();
        checks.sort_by_key(|(check, _)| order(check).unwrap_or(usize::MAX));
        for (check, one) in checks {
            let what = match one.result {
                Outcome::Absent => one.detail.clone(),
                Outcome::Fail => "fails".to_string(),
                Outcome::Pass => continue,
            };
            match remarks.iter_mut().find(|(other, _)| *other == what) {
                Some((_, checks)) => checks.push(check),
                None => remarks.push((what, vec![check])),
            }
        }
        remarks
    }
}

/// The command line tool that a check belongs to.
fn tool_of(check: &str) -> Option<&str> {
    check.strip_prefix(TOOLS)?.split('/').next()
}

fn path_of(workspace: &Workspace, suite: Suite) -> PathBuf {
    workspace.root().join(format!("broker/tests/clients/results{}.json", suite.suffix()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::program::Line;

    fn results(outcomes: &[(&str, Outcome)]) -> Results {
        let line = |(check, result): &(&str, Outcome)| Line {
            check: check.to_string(),
            result: *result,
            detail: "no such thing".into(),
            answer: String::new(),
        };
        let reported = outcomes.iter().map(line).map(|line| (line.check.clone(), line)).collect();
        let command = Vec::new();
        let has_scenario = true;
        let is_alone = false;
        let program =
            Program { name: "kcat", version: "1".into(), command, has_scenario, is_alone };
        let run = BTreeMap::from([("kcat".to_string(), reported)]);
        Results::of(Suite::Open, &[program], vec!["1 shard".into()], &[run])
    }

    #[test]
    fn worse_than_listed_is_a_regression() {
        use Outcome::{Absent, Fail, Pass};
        for (listed, found, count) in [
            (Some(Pass), Pass, 0),
            (Some(Pass), Absent, 1),
            (Some(Pass), Fail, 1),
            (Some(Fail), Fail, 0),
            (Some(Fail), Pass, 0),
            (None, Fail, 1),
            (None, Absent, 0),
        ] {
            let listed = match listed {
                Some(outcome) => results(&[("nulls", outcome)]),
                None => Results::default(),
            };
            let problems = results(&[("nulls", found)]).regressions(&listed);
            assert_eq!(problems.len(), count, "{problems:?}");
        }
    }

    #[test]
    fn the_table_counts_and_names_what_is_missing() {
        use Outcome::{Absent, Fail, Pass};
        let text = results(&[
            ("codec/none", Pass),
            ("codec/gzip", Fail),
            ("seek/offset", Absent),
            ("nulls", Pass),
            ("cli/kafka-topics/create", Pass),
            ("cli/kafka-topics/delete", Fail),
            ("cli/kafka-log-dirs/describe", Pass),
        ])
        .markdown();
        let row = text.lines().nth(2).unwrap().replace(' ', "");
        assert!(row.starts_with("|kcat1|**1/2**|–|–|–|1/1|"), "{row}");
        assert!(row.ends_with("|**2/3**|"), "{row}");
        assert!(text.contains("\n- kcat: fails: codec/gzip, cli/kafka-topics/delete.\n"), "{text}");
        assert!(text.contains("\n- kcat: no such thing: seek/offset.\n"), "{text}");
        assert!(text.contains("\n- kcat: kafka-log-dirs 1/1, kafka-topics **1/2**.\n"), "{text}");
    }

    #[test]
    fn the_readme_shows_the_results_that_are_checked_in() {
        let folder = std::env::temp_dir();
        let workspace = Workspace::find(Some(folder.clone()), Some(folder)).unwrap();
        let readme = fs::read_to_string(workspace.root().join(README)).unwrap();
        for suite in [Suite::Open, Suite::Secure] {
            let expected = Results::listed(&workspace, suite).unwrap().within(&readme).unwrap();
            assert!(expected == readme, "run perf clients --write-readme for {suite:?}");
        }
    }
}
