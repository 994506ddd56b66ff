//! `cargo acceptance oracle`: runs the broker's tests that honour `RINGLOG_ORACLE` against Apache
//! Kafka. That shows that the answers which they expect are really Kafka's.

use ringlog_testkit::workspace::{Workspace, cargo};
use ringlog_testkit::{Failure, TemporaryFolder};

use crate::broker::{Kind, Setup};
use crate::cluster::harness::require;
use crate::connection::Connection;

/// The filters that select the tests for a broker with its default settings.
const OPEN_TESTS: [&str; 5] = [
    "offsets::",
    "producing::",
    "records::",
    "security::",
    "groups::rule_69_sync_group_v5_needs_protocol_type_and_name",
];
const ACL_TEST: &str = "acls::matrix::every_api_refuses_and_allows_as_kafka_does";
const ACL_SETTINGS: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];
/// Most records of the tests have timestamps in 1970, and must not expire.
const NO_RETENTION_CHECK: &str = "log.initial.task.delay.ms=86400000";

/// Runs the tests. Returns an error if one has failed.
pub fn run(workspace: &Workspace) -> Result<(), Failure> {
    let open = run_tests(workspace, &[NO_RETENTION_CHECK], &OPEN_TESTS);
    open.and(run_tests(workspace, &ACL_SETTINGS, &[ACL_TEST]))
}

fn run_tests(workspace: &Workspace, settings: &[&str], filters: &[&str]) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "oracle")?;
    let setup = Setup::new(workspace, Kind::Kafka, folder.path());
    let kafka = Setup { settings, is_measured: false, ..setup }.start()?;
    // Apache Kafka accepts connections before it serves them.
    Connection::open(kafka.address)?;
    let mut tests = cargo(workspace.root());
    tests.args(["test", "--locked", "--test", "broker", "--", "--include-ignored"]).args(filters);
    let status = tests.env("RINGLOG_ORACLE", kafka.address.to_string()).status()?;
    require(status.success(), "tests have failed against Apache Kafka")
}
