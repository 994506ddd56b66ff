//! Tests Ringlog with an Apache broker that has two log directories and a retention of two weeks.
//! Ringlog must refuse to take over just one of the directories. When Ringlog joins the cluster, it
//! must notice the longer retention.

use std::process::Command;

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, http, process};

use super::harness::{Cluster, Kind, Options, RETENTION, Topology, require};
use crate::promises::Promises;

const LONGER_RETENTION: &str = "log.retention.hours=336";
const APACHE_ID: u8 = 1;
const RINGLOG_ID: u8 = 2;

/// Runs this part of `bad-input`.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "takeover";
    let apache_settings = vec![LONGER_RETENTION];
    let options = Options { apache_settings, further_log_dirs: 1, ..Options::default() };
    let mut cluster = Cluster::start(workspace, &Topology::of(&[Kind::Kafka]), options)?;
    cluster.create_topic("spread", "--partitions 4 --replication-factor 1")?;
    cluster.stop_broker(APACHE_ID)?;
    let command = without_retention(cluster.ringlog_command(APACHE_ID));
    expect_refusal("unknown retention", &command, "--config server.properties", promises)?;
    let mut command = cluster.ringlog_command(APACHE_ID);
    let dirs = cluster.log_dirs(APACHE_ID);
    let both = command.iter_mut().find(|word| **word == dirs.join(","));
    both.expect("it names its directories").clone_from(&dirs[0]);
    expect_refusal("one of two log.dirs", &command, "all log.dirs that the broker had", promises)?;
    // Kafka does not start if it finds a partition in both of its directories.
    cluster.start_broker(APACHE_ID, Kind::Kafka)?;

    let command = without_retention(cluster.ringlog_command(RINGLOG_ID));
    let server = cluster.spawn(RINGLOG_ID, command)?;
    let took = cluster.wait_until("/health tells of the longer retention", |it| {
        let (_, page) = http::get(it.http_address(RINGLOG_ID), "/health")?;
        require(page.contains(LONGER_RETENTION), page)
    })?;
    promises.note("/health tells of the longer retention after", format!("{took:.1?}"));
    server.stop()
}

fn without_retention(mut command: Vec<String>) -> Vec<String> {
    let value_at = command.iter().position(|word| word == RETENTION).expect("all nodes have it");
    command.drain(value_at - 1..=value_at);
    command
}

/// Runs `command` as `ringlog check` and as a normal start. Both must fail and print `words`.
fn expect_refusal(
    name: &str,
    command: &[String],
    words: &str,
    promises: &mut Promises,
) -> Result<(), Failure> {
    for subcommand in [Some("check"), None] {
        let mut ringlog = Command::new("timeout");
        ringlog.args(["60", &command[0]]).args(subcommand).args(&command[1..]);
        let (has_succeeded, text) = process::everything_of(&mut ringlog)?;
        let line = text.lines().find(|line| line.contains(words));
        promises.row(
            &format!("{name}: {}", subcommand.unwrap_or("start")),
            line.map_or_else(|| process::tail(&text), String::from),
            format!("fails and says {words:?}"),
            !has_succeeded && line.is_some(),
        );
    }
    Ok(())
}
