//! Metadata changes on a real broker: the controller runs ahead of the shards.

use std::fs;
use std::path::PathBuf;

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{
    self, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::delete_topics::{self, DeleteTopicsRequest};
use ringlog_wire::api::describe_quorum::{self, DescribeQuorumResponse};

use crate::common::client::Topic;
use crate::common::process::{Launch, Process};
use crate::common::records::batch;
use crate::common::{Client, Dir, eventually};

const PARTITIONS: i32 = 4;

fn create_request(name: &str) -> CreateTopicsRequest {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: PARTITIONS,
        replication_factor: -1,
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], ..Default::default() }
}

fn metadata_high_watermark(client: &mut Client) -> i64 {
    let request = requests::describe_quorum();
    let response: DescribeQuorumResponse = client.call(&describe_quorum::API, 0, &request);
    response.topics[0].partitions[0].high_watermark
}

/// A broker whose controller has committed the deletion of topic `t` and the creation of a new `t`,
/// while the shards are stuck in the deletion because the checkpoint files cannot be written. Those
/// files still say that partition 0 starts at offset 8.
struct StalledRecreation {
    broker: Process,
    /// A directory at the path of a checkpoint's temporary file, which makes the writes fail.
    obstacle: PathBuf,
    creator: Client,
    correlation_id: i32,
}

fn stall_recreation(dir: &Dir) -> StalledRecreation {
    let data = Some(dir.path().to_owned());
    let broker = Launch { flags: "--shards 2 --memory 128M", data, ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("t", PARTITIONS);
    client.append_to_all(&topic, 0..PARTITIONS, &batch(&[b"old".as_slice(); 10]));
    client.delete_records(&topic, 0, 8);
    eventually("the log start is checkpointed", || {
        let text = fs::read_to_string(dir.path().join("log-start-offset-checkpoint")).ok()?;
        text.contains("t 0 8").then_some(())
    });
    let obstacle = dir.path().join("replication-offset-checkpoint.tmp");
    eventually("no checkpoint is being written", || fs::create_dir(&obstacle).ok());

    let mut committed = metadata_high_watermark(&mut client);
    let mut await_commit = |what| {
        committed = eventually(what, || {
            Some(metadata_high_watermark(&mut client)).filter(|now| *now > committed)
        });
    };
    let mut deleter = broker.client();
    let mut creator = broker.client();
    let request = DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
    deleter.send(&delete_topics::API, 5, &request);
    await_commit("the deletion is committed");
    let correlation_id = creator.send(&create_topics::API, 7, &create_request("t"));
    await_commit("the creation is committed");
    StalledRecreation { broker, obstacle, creator, correlation_id }
}

fn assert_topic_is_empty_and_writable(broker: &Process) {
    let topic = Topic { name: "t".into(), id: Default::default() };
    for index in 0..PARTITIONS {
        assert_eq!(broker.client().append(&topic, index, batch(&[b"new"])), 0);
    }
}

#[test]
fn the_controller_runs_ahead_of_the_shards_but_its_answer_waits_for_them() {
    let dir = Dir::fresh();
    let mut stalled = stall_recreation(&dir);
    fs::remove_dir(&stalled.obstacle).expect("it is empty");
    let response: CreateTopicsResponse =
        stalled.creator.receive(&create_topics::API, 7, stalled.correlation_id);
    assert_eq!(response.topics[0].error_code, ErrorCode::None);
    assert_topic_is_empty_and_writable(&stalled.broker);
    assert_eq!(stalled.broker.lines_with("-stray"), [""; 0]);
}

#[test]
fn checkpoint_lines_of_a_deleted_topic_do_not_apply_to_its_successor_after_a_crash() {
    let dir = Dir::fresh();
    let StalledRecreation { broker, obstacle, .. } = stall_recreation(&dir);
    drop(broker);
    // If the broker cannot remove the stale checkpoint lines, it must refuse to start. Otherwise it
    // would create logs to which the next start applies those lines.
    eventually("the killed broker releases the directory", || {
        crate::common::Broker::refusal(dir.path()).contains("offset-checkpoint").then_some(())
    });
    fs::remove_dir(obstacle).expect("it is empty");
    let data = Some(dir.path().to_owned());
    let broker = Launch { flags: "--shards 2 --memory 128M", data, ..Launch::default() }.start();
    assert_topic_is_empty_and_writable(&broker);
    assert_eq!(broker.lines_with("ERROR"), [""; 0]);
}
