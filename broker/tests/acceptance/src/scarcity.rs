//! `cargo acceptance scarcity`: nobody starves while memory, a link or the logins are exhausted.
//!
//! Errors, closed connections and unfair shares fail the suite. Short waits are only reported.

mod contests;
mod links;
mod logins;

use ringlog_testkit::Failure;
use ringlog_testkit::contest::CONTESTS;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::workspace::Workspace;

use crate::cluster::sandbox;
use crate::promises::Promises;

/// The options of `cargo acceptance scarcity`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Run only the parts whose names begin with one of these, such as `slow` or `link`
    #[arg(long, value_delimiter = ',')]
    parts: Vec<String>,
    /// Run Apache Kafka in place of Ringlog, to compare the figures
    #[arg(long)]
    kafka: bool,
}

/// Runs the parts. Needs root and iproute2.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    Kafka::fetch(workspace)?;
    sandbox::enter(Vec::new())?;
    let mut promises = Promises::default();
    let mut run_part = |name: &'static str, part: &dyn Fn(&mut Promises) -> Result<(), Failure>| {
        if arguments.parts.is_empty() || arguments.parts.iter().any(|start| name.starts_with(start))
        {
            println!("{name}:");
            promises.part = name;
            if let Err(failure) = part(&mut promises) {
                promises.row("failure", failure.to_string(), String::new(), false);
            }
        }
    };
    for contest in CONTESTS {
        run_part(contest.name, &|it| contests::run(workspace, contest, arguments.kafka, it));
    }
    for case in &links::CASES {
        run_part(case.name, &|it| links::run(workspace, case, arguments.kafka, it));
    }
    if !arguments.kafka {
        run_part("logins", &|it| logins::run(workspace, it));
    }
    if promises.part.is_empty() {
        return Err("--parts: no part has such a name".into());
    }
    promises.report(workspace, &Machine::read(workspace)?, "scarcity")
}
