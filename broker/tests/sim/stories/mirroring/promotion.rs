//! A copy becomes an ordinary topic, whichever broker crashes on the way.

use std::time::Duration;

use ringlog_metadata::mirror::{MirrorChange, TopicPhase};
use ringlog_shard::sim::{self, Crash};
use ringlog_storage::transaction::TxnMarker;
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::{Batch, BatchBuilder, BatchHeader, BatchOptions};

use super::log::header_of;
use super::source::Release::Modern;
use super::{Mirrored, TOPIC, tell};
use crate::stories::records::{ALL, record};
use crate::stories::{POLL, WAIT_MAX, seconds};

impl Mirrored {
    /// Writes to a promoted partition, and checks all that it has. Returns the copied batches.
    pub(super) async fn check_promoted(&self, index: i32) -> Vec<Vec<u8>> {
        let began = sim::elapsed();
        while self.try_write(index).await != ErrorCode::None {
            assert!(sim::elapsed() < began + WAIT_MAX, "partition {index} takes no write");
            sim::sleep(5 * POLL).await;
        }
        let mut batches = self.stored(index).await;
        let end = header_of(batches.last().expect("it was just written")).next_offset();
        let data = self.fetch(index, end).await.expect("the leader answers");
        assert_eq!(data.last_stable_offset, end, "a transaction of the source is still open");

        let copied = self.source.log(index).check_copy(&batches);
        let own = batches.split_off(copied);
        let is_abort = |bytes: &&Vec<u8>| {
            let (batch, _) = Batch::parse(bytes).expect("a batch");
            TxnMarker::decode(&batch).is_some_and(|marker| !marker.committed)
        };
        let mut written = own.iter().skip_while(is_abort);
        assert!(written.all(|batch| batch.ends_with(b"own\0")), "a batch is from nowhere");
        batches
    }

    /// Sends a partition's leader a record with the value `own`.
    pub(super) async fn try_write(&self, index: i32) -> ErrorCode {
        let leader @ 0.. = self.story.partitions(TOPIC)[index as usize].leader else {
            return ErrorCode::LeaderNotAvailable;
        };
        self.story
            .try_produce(leader, TOPIC, &[index], ALL, &record(Some("own"), Some("own")))
            .await[0]
    }

    /// Crashes these brokers, and starts them again.
    pub(super) async fn crash(&self, brokers: &[i32], how: Crash, downtime: Duration) {
        for id in brokers {
            self.story.broker(*id).crash(how);
        }
        sim::sleep(downtime).await;
        for id in brokers {
            self.story.launch(*id);
        }
        let all_serve = || (1..=3).all(|id| self.story.serves(id));
        sim::sleep(seconds(1)).await;
        self.story.wait_until("all brokers serve", all_serve).await;
        self.story.wait_for_isr(TOPIC, &[1, 2, 3]).await;
    }
}

#[test]
fn a_promotion_waits_for_producers_and_for_open_transactions() {
    tell(Modern, async |mirrored| {
        mirrored.create(&[]).await;
        mirrored.promote().await;
        for _ in 0..5 {
            mirrored.source.log(0).write(1);
            sim::sleep(seconds(4)).await;
        }
        mirrored.source.log(0).write_in_transaction(7);
        sim::sleep(seconds(20)).await;
        assert_eq!(mirrored.phase(), Some(TopicPhase::Draining));
        assert_eq!(mirrored.try_write(0).await, ErrorCode::PolicyViolation);

        mirrored.source.log(0).end_transaction(7, true);
        mirrored.await_promotion().await;
        mirrored.assert_equal().await;
        let copy = mirrored.check_promoted(0).await;

        // Whatever the source gets from now on stays there.
        mirrored.source.log(0).write(3);
        sim::sleep(seconds(3)).await;
        assert_eq!(mirrored.check_promoted(0).await, copy);
    });
}

#[test]
fn a_promotion_does_not_take_a_stopped_copy_of_the_same_length_for_complete() {
    tell(Modern, async |mirrored| {
        mirrored.create(&[]).await;
        mirrored.await_copy().await;
        mirrored.source.log(0).elect_uncleanly(2);
        mirrored.source.log(0).write(2);
        mirrored.promote().await;
        sim::sleep(seconds(20)).await;
        assert_eq!(mirrored.phase(), Some(TopicPhase::Draining));
    });
}

/// The moments at which a crash strikes: so long after the topic has reached this phase.
fn steps(first: TopicPhase) -> impl Iterator<Item = (TopicPhase, Duration)> {
    let phases = [TopicPhase::Draining, TopicPhase::Sealing, TopicPhase::Promoted];
    let delays = [0, 400, 1000].map(Duration::from_millis);
    let phases = phases.into_iter().filter(move |phase| *phase >= first);
    phases.flat_map(move |phase| delays.map(|delay| (phase, delay)))
}

/// Who crashes, and how.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Leader(Crash),
    Follower(Crash),
    Everybody,
}

const VICTIMS: [Victim; 4] = [
    Victim::Leader(Crash::Kill),
    Victim::Leader(Crash::PowerLoss),
    Victim::Follower(Crash::PowerLoss),
    Victim::Everybody,
];

async fn crash_at(mirrored: &Mirrored, (phase, delay): (TopicPhase, Duration), victim: Victim) {
    println!("{victim:?} crashes {delay:?} after the phase {phase:?} has begun.");
    mirrored.story.wait_until("the step", || mirrored.phase() >= Some(phase)).await;
    sim::sleep(delay).await;
    let leader = mirrored.story.leader(TOPIC);
    match victim {
        Victim::Leader(how) => mirrored.crash(&[leader], how, seconds(2)).await,
        Victim::Follower(how) => mirrored.crash(&[leader % 3 + 1], how, seconds(2)).await,
        Victim::Everybody => mirrored.crash(&[1, 2, 3], Crash::Kill, seconds(2)).await,
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_planned_promotion_survives_a_crash_at_each_step() {
    for step in steps(TopicPhase::Draining) {
        for victim in VICTIMS {
            tell(Modern, async move |mirrored| {
                mirrored.create(&[]).await;
                mirrored.source.log(0).write(30);
                mirrored.promote().await;
                crash_at(&mirrored, step, victim).await;
                mirrored.await_promotion().await;
                let copy = mirrored.check_promoted(0).await;
                assert!(copy.iter().eq(mirrored.source.log(0).batches_from(0)));
            });
        }
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_failover_survives_a_crash_at_each_step() {
    for step in steps(TopicPhase::Sealing) {
        for victim in VICTIMS {
            tell(Modern, async move |mirrored| {
                mirrored.source.log(0).write_in_transaction(7);
                mirrored.source.log(0).write_in_transaction(8);
                mirrored.create(&[]).await;
                mirrored.await_copy().await;
                mirrored.source.is_down.set(true);
                mirrored.change(MirrorChange::Failover(Vec::new())).await;
                crash_at(&mirrored, step, victim).await;
                mirrored.await_promotion().await;
                let copy = mirrored.check_promoted(0).await;
                assert!(copy.iter().eq(mirrored.source.log(0).batches_from(0)));
            });
        }
    }
}

#[test]
fn a_failover_waits_until_the_followers_have_the_aborts() {
    tell(Modern, async |mirrored| {
        mirrored.source.log(0).write_in_transaction(7);
        mirrored.create(&[]).await;
        mirrored.await_copy().await;
        let Mirrored { story, .. } = &mirrored;
        let leader = story.leader(TOPIC);
        for id in (1..=3).filter(|id| *id != leader) {
            sim::partition(
                story.broker(leader).machine.ip(),
                story.broker(id).machine.ip(),
                seconds(8),
            );
        }
        mirrored.change(MirrorChange::Failover(Vec::new())).await;
        sim::sleep(seconds(5)).await;
        story.kill(leader);
        mirrored.await_promotion().await;
        story.start(leader).await;
        mirrored.check_promoted(0).await;
    });
}

fn of_producer_7(timestamp: i64, value: &str) -> Vec<u8> {
    let options =
        BatchOptions { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..Default::default() };
    let mut builder = BatchBuilder::new(options);
    builder.push(timestamp, None, Some(value.as_bytes()), &[]);
    builder.finish()
}

#[test]
fn a_producer_of_this_cluster_is_not_taken_for_the_one_with_its_id_in_the_source() {
    tell(Modern, async move |mirrored| {
        let Mirrored { story, source, .. } = &mirrored;
        let original = of_producer_7(sim::wall_ms(), "theirs");
        source.log(0).append(original.clone());
        mirrored.create(&[]).await;
        mirrored.promote().await;
        mirrored.await_promotion().await;
        sim::sleep(seconds(1)).await;

        // The source's producer has moved here, and repeats its last batch.
        story.produce_batch(TOPIC, &original).await;
        assert_eq!(story.consume(TOPIC, 30).await, ["theirs"]);
        // The record of the other producer is written, or it is refused. It is never dropped.
        let ours = of_producer_7(sim::wall_ms(), "ours");
        let codes = story.try_produce(story.leader(TOPIC), TOPIC, &[0], ALL, &ours).await;
        let is_stored = story.consume(TOPIC, 30).await == ["theirs", "ours"];
        assert_eq!(codes[0].is_none(), is_stored, "{codes:?}");
    });
}

#[test]
fn a_retry_is_known_although_the_source_has_stamped_its_batch() {
    tell(Modern, async |mirrored| {
        let Mirrored { story, source, .. } = &mirrored;
        let original = of_producer_7(sim::wall_ms(), "theirs");
        sim::sleep(seconds(1)).await;
        let (batch, _) = Batch::parse(&original).unwrap();
        let mut header = BatchHeader { max_timestamp: sim::wall_ms(), ..*batch.header() };
        header.attributes |= 0x08;
        source.log(0).append([&header.sealed(batch.body()).encode()[..], batch.body()].concat());
        mirrored.create(&[("message.timestamp.type", "LogAppendTime")]).await;
        mirrored.await_copy().await;
        mirrored.command("failover old --yes").await.unwrap();
        sim::sleep(seconds(1)).await;

        let namesake = of_producer_7(sim::wall_ms(), "ours");
        for (batch, expected) in
            [(original, ErrorCode::None), (namesake, ErrorCode::OutOfOrderSequenceNumber)]
        {
            assert_eq!(
                story.try_produce(story.leader(TOPIC), TOPIC, &[0], ALL, &batch).await,
                [expected]
            );
        }
        assert_eq!(story.consume(TOPIC, 30).await, ["theirs"]);
    });
}

#[test]
fn offsets_without_records_at_the_end_are_refused_until_they_are_left_out() {
    tell(Modern, async |mirrored| {
        mirrored.create(&[("cleanup.policy", "compact")]).await;
        mirrored.await_copy().await;
        // So the keys are compared too, which reads the source to its end.
        mirrored.source.log(0).compact(100);
        mirrored.source.log(0).hide(2);
        let refusal = mirrored.command("promote old --yes").await.unwrap_err();
        assert!(refusal.reason.contains("because of 1 difference"), "{refusal}");
        let warnings = mirrored.status().await.unwrap().overview().warnings.concat();
        assert!(warnings.contains("the last 2 offsets of orders-0, from 30 on"), "{warnings}");
        mirrored.command("promote old --yes --leave-out log-end:orders").await.unwrap();
        assert_eq!(mirrored.check_promoted(0).await.len(), 10);
    });
}
