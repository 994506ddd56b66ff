//! Nobody starves while a resource is exhausted. [`ringlog_testkit::contest`] has the contests.
//! Those for the volume are in `backlog.rs`, and those for the network in `links.rs`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use ringlog_console::health;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_shard::sim::{self, Stream};
use ringlog_testkit::contest::{CONTESTS, Contest, Transport, UNCONTESTED, least_share};

use super::health::{assert_logged, broker_snapshot, tell_with_log};
use super::{Setup, Story, seconds, tell_with_own};

const ALONE: Setup = Setup { brokers: 1, shards: 1, ..Setup::DEFAULT };

struct SimulatedTransport(Stream);

impl Transport for SimulatedTransport {
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.send(bytes.to_vec());
        Ok(())
    }

    async fn receive(&mut self) -> io::Result<Vec<u8>> {
        self.0.receive(seconds(600)).await
    }

    async fn sleep(span: Duration) {
        sim::sleep(span).await;
    }

    fn now(&self) -> Duration {
        sim::elapsed()
    }
}

fn connect(story: &Story) -> SimulatedTransport {
    SimulatedTransport(Stream::connect(story.broker(1).address))
}

/// Starts the parties. Returns the bytes that each has been served, and an older connection.
async fn begin(
    story: &Story,
    contest: &'static Contest,
) -> (Rc<RefCell<Vec<usize>>>, SimulatedTransport) {
    story.stop(1).await;
    story.broker(1).flags.borrow_mut().set =
        contest.settings().into_iter().map(String::from).collect();
    story.broker(1).flags.borrow_mut().memory = Some(contest.memory.into());
    story.start(1).await;
    sim::set_network(Duration::from_micros(100), 64 << 10);
    contest.prepare(connect(story)).await.unwrap();
    for restart in 0..contest.restarts {
        contest.fill(connect(story), restart).await.unwrap();
        story.stop(1).await;
        story.start(1).await;
        contest.await_restart(connect(story)).await.unwrap();
    }
    if contest.has_slow_disk {
        story.broker(1).machine.disk(0).slow_down(Duration::from_millis(10), contest.span);
    }
    let older = connect(story);
    sim::sleep(seconds(1)).await;
    let served = Rc::new(RefCell::new(vec![0; contest.parties as usize]));
    for party in 0..contest.parties {
        let story = story.clone();
        let served = served.clone();
        let answered = move |bytes| served.borrow_mut()[party as usize] += bytes;
        sim::spawn(async move {
            contest.run_party(|| Ok(connect(&story)), party, contest.pause, answered).await.unwrap()
        });
    }
    (served, older)
}

/// Keeps adding the labels of the resources that requests wait for or are refused for.
async fn watch(story: Story, exhausted: Rc<RefCell<BTreeSet<&'static str>>>) {
    loop {
        let shards = broker_snapshot(&story, 1).await;
        let awaited = shards.snapshots.iter().flat_map(|it| &it.waits).map(|it| it.reason);
        let refused = ringlog_metrics::snapshot::shortages(&shards.snapshots, &shards.status);
        let all = awaited.chain(refused.map(|it| it.resource));
        exhausted.borrow_mut().extend(all.map(|it| it.description().label));
        sim::sleep(seconds(1) / 5).await;
    }
}

fn assert_fair(contest: &'static Contest) {
    tell_with_own(ALONE, async move |story| {
        let (served, ordinary) = begin(&story, contest).await;
        let exhausted = Rc::default();
        sim::spawn(watch(story.clone(), Rc::clone(&exhausted)));
        let longest = contest.run_ordinary(ordinary).await.expect(contest.name);
        let least = least_share(&served.borrow());
        println!("{}: {longest:?}, {least:.2}, {:?}", contest.name, exhausted.borrow());
        assert!(longest < seconds(1), "the ordinary client has waited");
        assert!(least >= 0.5, "a party has starved");
        assert!(
            contest.exhausts.iter().all(|it| exhausted.borrow().contains(it)),
            "nothing was scarce"
        );
    });
}

/// `RINGLOG_CONTEST` selects the contests whose names begin with its value.
#[test]
#[ignore = "takes seconds"]
fn nobody_starves_in_any_contest() {
    let fails = |contest: &&'static Contest| {
        let contest = *contest;
        std::thread::spawn(move || assert_fair(contest)).join().is_err()
    };
    let start = std::env::var("RINGLOG_CONTEST").unwrap_or_default();
    let selected = CONTESTS.iter().filter(|it| it.name.starts_with(&start));
    assert_eq!(Vec::from_iter(selected.filter(fails).map(|it| it.name)), [""; 0]);
}

#[test]
fn each_resource_has_a_contest_or_a_reason_for_none() {
    let contested = CONTESTS.iter().flat_map(|it| it.exhausts);
    let covered =
        BTreeSet::from_iter(contested.chain(UNCONTESTED.iter().flat_map(|it| it.0)).copied());
    let all = ExhaustedResource::REFUSING.iter().chain(&ExhaustedResource::AWAITED);
    assert_eq!(covered, all.map(|it| it.description().label).collect());
}

#[test]
fn a_request_without_room_does_not_wait_for_much_larger_ones() {
    tell_with_own(ALONE, async |story| {
        story.stop(1).await;
        story.broker(1).flags.borrow_mut().memory = Some("128M".into());
        story.start(1).await;
        story.create_topic("t", 1, &[1], &[("max.message.bytes", "4000000")]).await;
        for _ in 0..8 {
            let stream = connect(&story).0;
            stream.send([&12_000_000_i32.to_be_bytes()[..], &[0; 4_000_000]].concat());
            sim::spawn(async move {
                loop {
                    stream.send(vec![0; 20_000]);
                    sim::sleep(seconds(1)).await;
                }
            });
        }
        sim::sleep(seconds(3)).await;
        let waits = &broker_snapshot(&story, 1).await.snapshots[0].waits;
        assert!(waits.iter().any(|it| it.reason == ExhaustedResource::RequestMemory));
        let took = story.produce("t", &"x".repeat(3_000_000)).await;
        assert!(took < seconds(1), "{took:?}");
    });
}

#[test]
fn a_long_wait_names_its_resource_and_the_holder() {
    tell_with_log(ALONE, async |story, log| {
        let streams = [connect(&story).0, connect(&story).0];
        streams.iter().for_each(|it| it.send(40_000_000_i32.to_be_bytes().into()));
        for _ in 0..16 {
            streams.iter().for_each(|it| it.send(vec![0; 500_000]));
            sim::sleep(seconds(1) / 2).await;
        }
        let words = ["for the end of another very large request", "holder is User:ANONYMOUS at"];
        assert_logged(&log.take(), &words);
        assert_logged(&health::findings(&broker_snapshot(&story, 1).await).warnings, &words);
    });
}
