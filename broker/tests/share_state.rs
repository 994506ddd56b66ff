//! The share coordinator's APIs (KIP-932), with the requests that another broker would send.

use ringlog_api::share_state::{Delete, Initialize, Read, ShareStateApi, Summary, Write};
use ringlog_client::requests;
use ringlog_coordinators::share::state::{
    ACKNOWLEDGED, AVAILABLE, StateBatch, StateRequest, StoredState,
};
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorResponse, KEY_SHARE};
use ringlog_wire::error::ErrorCode;

use crate::common::client::Topic;
use crate::common::exposition::scrape_fresh;
use crate::common::{Broker, Client, Options, eventually};

const STATE_TOPIC: &str = "__share_group_state";
const GROUP: &str = "a:g";

type Response = Result<StoredState, ErrorCode>;

fn find(client: &mut Client, key: &str) -> ErrorCode {
    let request = requests::find_coordinator(KEY_SHARE, key);
    let response: FindCoordinatorResponse = client.call(&find_coordinator::API, 6, &request);
    response.coordinators[0].error_code
}

/// Starts a broker with the state topic, and a topic of three partitions.
fn start(set: Vec<&'static str>) -> (Broker, Topic) {
    let broker = Broker::start_with(Options { set, http: "127.0.0.1:0", ..Options::two_shards() });
    let mut client = broker.client();
    let topic = client.create("jobs", 3);
    let key = format!("{GROUP}:{}:0", topic.id);
    eventually("the coordinator", || find(&mut client, &key).is_none().then_some(()));
    (broker, topic)
}

/// Sends one request for some partitions, and repeats it while a coordinator is loading.
fn ask_all<A: ShareStateApi>(
    group: &str,
    client: &mut Client,
    topic: &Topic,
    asked: &[(i32, StateRequest)],
) -> Vec<Response> {
    let entries = asked.iter().map(|(index, request)| (topic.id, *index, request.clone()));
    let request = A::of(group, entries.collect());
    eventually("the load", || {
        let results = A::results(client.call(A::API, A::API.max, &request)).into_iter();
        let results: Vec<_> = results.map(|it| it.2.map_err(|error| error.code)).collect();
        let early = [ErrorCode::CoordinatorLoadInProgress, ErrorCode::NotCoordinator];
        early.iter().all(|code| !results.contains(&Err(*code))).then_some(results)
    })
}

fn ask(client: &mut Client, topic: &Topic, index: i32, request: StateRequest) -> Response {
    ask_of(GROUP, client, topic, index, request)
}

pub fn ask_of(
    group: &str,
    client: &mut Client,
    topic: &Topic,
    index: i32,
    request: StateRequest,
) -> Response {
    let call = match request {
        StateRequest::Initialize { .. } => ask_all::<Initialize>,
        StateRequest::Read { .. } => ask_all::<Read>,
        StateRequest::Write(_) => ask_all::<Write>,
        StateRequest::Summary => ask_all::<Summary>,
        StateRequest::Delete => ask_all::<Delete>,
    };
    call(group, client, topic, &[(index, request)]).remove(0)
}

pub fn batch(first_offset: i64, last_offset: i64, delivery_state: i8) -> StateBatch {
    StateBatch { first_offset, last_offset, delivery_state, delivery_count: 1 }
}

fn state(leader_epoch: i32, start_offset: i64, batches: Vec<StateBatch>) -> StoredState {
    StoredState { state_epoch: 4, leader_epoch, start_offset, delivery_complete_count: 2, batches }
}

const INITIALIZE: StateRequest = StateRequest::Initialize { state_epoch: 4, start_offset: 10 };

#[test]
fn states_and_fences_survive_a_restart() {
    let (broker, topic) = start(vec!["share.coordinator.state.topic.num.partitions=4"]);
    let client = &mut broker.client();
    assert_eq!(find(client, "g:0"), ErrorCode::InvalidRequest);
    let asked = [0, 1, 2, 3].map(|index| (index, INITIALIZE));
    let codes = ask_all::<Initialize>(GROUP, client, &topic, &asked).into_iter().map(Result::err);
    assert_eq!(Vec::from_iter(codes), [None, None, None, Some(ErrorCode::UnknownTopicOrPartition)]);
    ask(client, &topic, 0, StateRequest::Read { leader_epoch: 7 }).unwrap();
    for (start, new) in [(10, batch(10, 19, AVAILABLE)), (12, batch(14, 15, ACKNOWLEDGED))] {
        ask(client, &topic, 0, StateRequest::Write(state(7, start, vec![new]))).unwrap();
    }
    ask(client, &topic, 1, StateRequest::Delete).unwrap();

    let broker = broker.restart();
    let client = &mut broker.client();
    let read = ask(client, &topic, 0, StateRequest::Read { leader_epoch: 7 }).unwrap();
    assert_eq!((read.state_epoch, read.start_offset), (4, 12));
    let expected = [(12, 13, AVAILABLE), (14, 15, ACKNOWLEDGED), (16, 19, AVAILABLE)];
    assert_eq!(read.batches, expected.map(|(first, last, state)| batch(first, last, state)));
    assert_eq!(ask(client, &topic, 0, StateRequest::Summary), Ok(state(7, 12, vec![])));
    let stale = StateRequest::Write(state(6, 99, vec![]));
    assert_eq!(ask(client, &topic, 0, stale), Err(ErrorCode::FencedLeaderEpoch));
    let read = StateRequest::Read { leader_epoch: 0 };
    assert_eq!(ask(client, &topic, 1, read.clone()), Err(ErrorCode::InvalidRequest));
    assert_eq!(ask(client, &topic, 2, read.clone()).unwrap().start_offset, 10);

    client.delete("jobs");
    assert_eq!(ask(client, &topic, 2, read), Err(ErrorCode::InvalidRequest), "it has no state");
}

#[test]
fn a_pruned_log_keeps_the_states_of_idle_and_of_busy_share_partitions() {
    let (broker, topic) = start(vec![
        "share.coordinator.state.topic.num.partitions=1",
        "share.coordinator.state.topic.segment.bytes=1048576",
        "share.coordinator.state.topic.prune.interval.ms=20",
        "share.coordinator.cold.partition.snapshot.interval.ms=50",
        "share.coordinator.snapshot.update.records.per.snapshot=3",
    ]);
    let client = &mut broker.client();
    ask_all::<Initialize>(GROUP, client, &topic, &[(0, INITIALIZE), (1, INITIALIZE)]);
    let idle = state(0, 11, vec![batch(12, 12, ACKNOWLEDGED)]);
    ask(client, &topic, 0, StateRequest::Write(idle.clone())).unwrap();
    // Each write has 100 kB, so the log gets a second segment.
    let many: Vec<_> = (50..5050).map(|at| batch(2 * at, 2 * at, ACKNOWLEDGED)).collect();
    for start in 20..33 {
        ask(client, &topic, 1, StateRequest::Write(state(0, start, many.clone()))).unwrap();
    }
    let first_segment = format!("{STATE_TOPIC}-0/00000000000000000000.log");
    eventually("the pruning", || {
        (!broker.dir().path().join(&first_segment).exists()).then_some(())
    });
    assert!(scrape_fresh(&broker).sum("ringlog_share_state_pruned_records_total", &[]) >= 10.0);

    let broker = broker.restart();
    let read = [0, 1].map(|index| (index, StateRequest::Read { leader_epoch: 0 }));
    let states = ask_all::<Read>(GROUP, &mut broker.client(), &topic, &read).into_iter().flatten();
    let states: Vec<_> = states.map(|it| (it.start_offset, it.batches)).collect();
    assert!(states == [(11, idle.batches), (32, many)]);
}

#[test]
fn writes_that_repeat_a_partition_are_all_applied_and_leave_turns_for_other_clients() {
    let (broker, topic) = start(vec!["share.coordinator.state.topic.num.partitions=1"]);
    let client = &mut broker.client();
    ask(client, &topic, 0, INITIALIZE).unwrap();
    let batches = Vec::from_iter((5..4805).map(|at| batch(2 * at, 2 * at, ACKNOWLEDGED)));
    let write = |batch: &StateBatch| (0, StateRequest::Write(state(0, 10, vec![*batch])));
    let writes = Vec::from_iter(batches.iter().map(write));

    let turns = || scrape_fresh(&broker).sum("ringlog_shard_turns_busy_total", &[]);
    let before = turns();
    assert!(ask_all::<Write>(GROUP, client, &topic, &writes).iter().all(Result::is_ok));
    let writes_per_turn = writes.len() as f64 / (turns() - before);
    assert!(writes_per_turn < 20.0, "{writes_per_turn}");
    let read = ask(client, &topic, 0, StateRequest::Read { leader_epoch: 0 });
    assert!(read.unwrap().batches == batches);
}

#[test]
fn large_reads_of_several_connections_are_all_answered_in_full() {
    let (broker, topic) = start(vec!["share.coordinator.state.topic.num.partitions=1"]);
    let client = &mut broker.client();
    ask(client, &topic, 0, INITIALIZE).unwrap();
    let batches = Vec::from_iter((5..5005).map(|at| batch(2 * at, 2 * at, ACKNOWLEDGED)));
    ask(client, &topic, 0, StateRequest::Write(state(0, 10, batches.clone()))).unwrap();

    // Each response has about 3 MB, so the requests of a shard wait for each other.
    let reads = vec![(0, StateRequest::Read { leader_epoch: 0 }); 24];
    std::thread::scope(|scope| {
        for mut client in [(); 6].map(|()| broker.client()) {
            let topic = &topic;
            let reads = &reads;
            let batches = &batches;
            scope.spawn(move || {
                let states = ask_all::<Read>(GROUP, &mut client, topic, reads);
                assert_eq!(states.iter().flatten().filter(|it| it.batches == *batches).count(), 24);
            });
        }
    });
}
