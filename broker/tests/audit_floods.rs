//! Ordinary commits are no resets, and cannot hide the audit line of a reset.

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::find_coordinator::KEY_GROUP;
use ringlog_wire::api::leave_group::{self, LeaveGroupRequest, LeaveGroupResponse};
use ringlog_wire::api::offset_commit::{self, OffsetCommitResponse};
use ringlog_wire::message::Message;

use crate::common::cli::Cli;
use crate::common::process::{Launch, Process};
use crate::common::records::batch;
use crate::common::{Client, wait_until};
use crate::groups::{committed, join_new, sync};

const PARTITIONS: i32 = 200;
const ROUNDS: i64 = 90;

/// A node with the topic `t`, and a connection to the coordinator of all groups.
struct Fixture {
    node: Process,
    client: Client,
}

impl Fixture {
    fn start() -> Fixture {
        let flags = "--shards 1 --memory 128M --set offsets.topic.num.partitions=1 \
            --set group.initial.rebalance.delay.ms=0";
        let node = Launch { flags, ..Launch::default() }.start();
        let mut client = node.client().coordinator(KEY_GROUP, "job");
        let topic = client.create("t", PARTITIONS);
        client.append(&topic, 0, batch(&[b"a", b"b", b"c"]));
        // This returns only when the coordinator has loaded its log.
        committed(&mut client, "job");
        Fixture { node, client }
    }

    /// Commits without being a member.
    fn commit(&mut self, group: &str, partitions: impl IntoIterator<Item = i32>, offset: i64) {
        let request = requests::offset_commit(group, "t", partitions, offset, "");
        let told: OffsetCommitResponse = self.client.call(&offset_commit::API, 8, &request);
        assert_eq!(told.errors(), []);
    }

    /// A member joins the group `job` and leaves. A job then commits its progress in that group.
    fn run_job(&mut self) {
        let joined = join_new(&mut self.client, "job");
        assert_eq!(sync(&mut self.client, "job", &joined).error_code, ErrorCode::None);
        let member_id = joined.member_id;
        let leave = LeaveGroupRequest { group_id: "job".into(), member_id, ..Default::default() };
        let _: LeaveGroupResponse = self.client.call(&leave_group::API, 2, &leave);
        for offset in 1..=ROUNDS {
            self.commit("job", 0..PARTITIONS, offset);
        }
    }

    /// How many lines about resets of the group the node has written so far.
    fn reset_lines(&mut self, group: &str) -> usize {
        // The log is written in order, so the line of a later change proves that it is complete.
        let marker = format!("marker-{}", self.node.log_text().len());
        self.client.create(&marker, 1);
        wait_until("the marker", || self.node.log_text().contains(&format!("Topic:{marker}")));
        self.node.lines_with(&format!("action=reset-offset resource=\"Group:{group}\"")).len()
    }

    /// Moves the offsets of the group back, and asserts that each request has a line.
    #[track_caller]
    fn assert_resets_have_lines(&mut self, group: &str) {
        let before = self.reset_lines(group);
        // A budget that is used up grows back meanwhile, so a single reset could be lucky.
        for partition in 0..PARTITIONS {
            self.commit(group, [partition], 0);
        }
        assert_eq!(self.reset_lines(group) - before, PARTITIONS as usize, "group {group}");
    }
}

#[test]
fn the_commits_of_a_job_write_few_lines() {
    let mut fixture = Fixture::start();
    fixture.run_job();
    let lines = fixture.reset_lines("job");
    assert!(lines < 500, "{lines} lines");
}

#[test]
fn the_commits_of_a_job_hide_no_reset() {
    let mut fixture = Fixture::start();
    fixture.commit("other", 0..PARTITIONS, ROUNDS);
    fixture.run_job();
    fixture.assert_resets_have_lines("job");
    fixture.assert_resets_have_lines("other");
}

#[test]
fn a_flood_of_resets_in_one_group_hides_no_reset_in_another() {
    let mut fixture = Fixture::start();
    fixture.commit("other", 0..PARTITIONS, ROUNDS);
    for offset in (1..=ROUNDS).rev() {
        fixture.commit("job", 0..PARTITIONS, offset);
    }
    fixture.assert_resets_have_lines("other");
}

#[test]
fn a_reset_of_a_group_that_never_had_members_has_a_line() {
    let mut fixture = Fixture::start();
    fixture.commit("plain", 0..PARTITIONS, 1);
    fixture.assert_resets_have_lines("plain");

    let cli = Cli(fixture.node.address.to_string());
    for (group, target) in [("back", "--to-earliest"), ("forward", "--to-latest")] {
        fixture.commit(group, [0], 1);
        let before = fixture.reset_lines(group);
        cli.out(&format!("group reset --group {group} --topic t:0 {target} --yes"));
        assert_eq!(fixture.reset_lines(group) - before, 1, "group {group}");
    }
}
