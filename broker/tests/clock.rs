//! The wall clock is wrong when the broker starts, and is corrected later.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_wire::api::describe_transactions::{
    self, DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorResponse, KEY_TRANSACTION};
use ringlog_wire::api::init_producer_id::{self, InitProducerIdResponse};
use ringlog_wire::api::offset_fetch::{self, OffsetFetchRequest, OffsetFetchResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::batch::BatchOptions;

use crate::common::client::produce_request;
use crate::common::process::{Launch, Process, Signal};
use crate::common::{Dir, eventually, now_ms, records};
use crate::disk::{GROUP, commit_offset};

const FLAGS: &str = "--shards 1 --memory 64M --set offsets.topic.num.partitions=1 \
    --set transaction.state.log.num.partitions=1 --set offsets.retention.check.interval.ms=4000 \
    --set transaction.abort.timed.out.transaction.cleanup.interval.ms=200";
/// Longer than `offsets.retention.check.interval.ms`.
const RETENTION_CHECK: Duration = Duration::from_millis(4500);

/// The wall clock of a broker's process.
struct WallClock(Dir);

impl WallClock {
    /// Starts a broker whose clock is off by `offset`, such as `-10d`.
    fn start(offset: &str) -> (WallClock, Process) {
        let arch = std::env::consts::ARCH;
        let library = format!("/usr/lib/{arch}-linux-gnu/faketime/libfaketimeMT.so.1");
        assert!(PathBuf::from(&library).exists(), "{library} is missing");
        let clock = WallClock(Dir::fresh());
        clock.set(offset);
        let environment = vec![
            ("LD_PRELOAD", library),
            ("FAKETIME_TIMESTAMP_FILE", clock.0.path().join("offset").display().to_string()),
            ("FAKETIME_NO_CACHE", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ];
        (clock, Launch { flags: FLAGS, environment, ..Launch::default() }.start())
    }

    fn set(&self, offset: &str) {
        let next = self.0.write("next", offset);
        std::fs::rename(next, self.0.path().join("offset")).expect("renamed");
    }
}

fn has_offsets(broker: &Process) -> bool {
    let request = OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() };
    eventually("the coordinator", || {
        let response: OffsetFetchResponse = broker.client().call(&offset_fetch::API, 7, &request);
        response.error_code.is_none().then_some(!response.topics.is_empty())
    })
}

#[test]
#[ignore = "needs libfaketime"]
fn offsets_committed_after_a_slow_clock_was_set_right_survive_a_restart() {
    let (clock, mut broker) = WallClock::start("-10d");
    let topic = broker.client().create("read", 1);
    clock.set("+0");
    commit_offset(&mut broker.client(), &topic);
    broker.restart(Signal::TERM);
    sleep(RETENTION_CHECK);
    assert!(has_offsets(&broker));
}

#[test]
#[ignore = "needs libfaketime"]
fn offsets_loaded_under_a_fast_clock_stay_once_it_is_set_right() {
    let (clock, mut broker) = WallClock::start("+0");
    let topic = broker.client().create("read", 1);
    commit_offset(&mut broker.client(), &topic);
    clock.set("+10d");
    broker.restart(Signal::TERM);
    assert!(has_offsets(&broker));
    clock.set("+0");
    sleep(RETENTION_CHECK);
    assert!(has_offsets(&broker));
}

#[test]
#[ignore = "needs libfaketime"]
fn a_transaction_begun_under_a_fast_clock_times_out() {
    let (clock, mut broker) = WallClock::start("+1d");
    let mut client = broker.client();
    let topic = client.create("written", 1);
    let id = || "open".to_string();
    let find = requests::find_coordinator(KEY_TRANSACTION, &id());
    let init = requests::init_producer_id(Some(&id()), 3000);
    let InitProducerIdResponse { producer_id, producer_epoch, .. } = eventually("an id", || {
        let _: FindCoordinatorResponse = client.call(&find_coordinator::API, 3, &find);
        let response: InitProducerIdResponse = client.call(&init_producer_id::API, 4, &init);
        response.error_code.is_none().then_some(response)
    });
    let first = BatchOptions { base_sequence: 0, transactional: true, ..Default::default() };
    let options = BatchOptions { producer_id, producer_epoch, ..first };
    let mut request = produce_request(-1, &topic, 0, records::build(options, now_ms(), &[b"x"]));
    request.transactional_id = Some(id());
    let response: ProduceResponse = client.call(&produce::API, 12, &request);
    assert!(response.responses[0].partition_responses[0].error_code.is_none());
    clock.set("+0");
    broker.restart(Signal::TERM);
    let describe = DescribeTransactionsRequest { transactional_ids: vec![id()] };
    eventually("the abort", || {
        let response: DescribeTransactionsResponse =
            broker.client().call(&describe_transactions::API, 0, &describe);
        (response.transaction_states[0].transaction_state == "CompleteAbort").then_some(())
    });
}
