//! Replication between three replicas of one partition, each on its own simulated disk.

use ringlog_ids::WallTime;
use ringlog_simulation::Random;
use ringlog_storage::sim::Crash;

use super::*;

const ALL: [usize; 3] = [0, 1, 2];
const NOT_LEADER: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// Three replicas of one partition. A node's id is its index in `nodes`.
struct Cluster {
    nodes: [Bench; 3],
    metadata: PartitionImage,
    out: PartitionProgress,
    produced: u32,
}

impl Cluster {
    /// Node 0 leads, and all replicas are in sync.
    fn new() -> Cluster {
        let nodes = ALL.map(|_| Bench::open(SimDisk::new(1), Durability::Written, 0));
        let metadata = PartitionImage { replicas: vec![0, 1, 2], ..PartitionImage::default() };
        let mut cluster =
            Cluster { nodes, metadata, out: PartitionProgress::default(), produced: 0 };
        cluster.elect(0, &[0, 1, 2]);
        cluster
    }

    fn elect(&mut self, leader: usize, isr: &[i32]) {
        self.metadata.leader = leader as i32;
        self.metadata.leader_epoch += 1;
        self.set_isr(isr);
    }

    fn set_isr(&mut self, isr: &[i32]) {
        self.metadata.isr = isr.to_vec();
        for (id, node) in (0..).zip(&mut self.nodes) {
            node.partition.apply_metadata(id, &self.metadata, &mut self.out);
        }
    }

    fn write(&mut self, node: usize) {
        self.nodes[node].settle();
        self.nodes[node].partition.advance(&mut self.out);
        for node in &self.nodes {
            node.partition.check_invariants();
        }
    }

    /// Appends one record on the leader. The record's value and its waiter use the next number.
    fn produce(&mut self, acks: Acks) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.push(1000, None, Some(&self.produced.to_be_bytes()), &[]);
        let bytes = builder.finish();
        let leader = self.metadata.leader as usize;
        let Bench { memory, partition, .. } = &mut self.nodes[leader];
        let appended =
            partition.append(WallTime::from_millis(1000), memory, &Batch::parse(&bytes).unwrap().0);
        let base_offset = appended.expect("appended").base_offset;
        partition.wait(acks, base_offset + 1, AckWaiter { base_offset, ..waiter(self.produced) });
        self.produced += 1;
        self.write(leader);
    }

    /// Fetches one batch for `node`, if it has a fetch to send. The batch is not written yet.
    fn fetch(&mut self, node: usize) {
        let Some(position) = self.nodes[node].partition.next_fetch() else { return };
        let [leader, follower] =
            self.nodes.get_disjoint_mut([self.metadata.leader as usize, node]).unwrap();
        let Bench { disk, memory, partition } = follower;
        let diverging = leader.partition.follower_fetched(0, &fetch_of(node as i32, position));
        leader.partition.advance(&mut self.out);
        if let Some((epoch, end_offset)) = diverging.expect("served") {
            let offset = partition
                .log
                .truncation_offset(ringlog_storage::epochs::EpochEnd { epoch, end_offset });
            partition.log.truncate_to(disk, offset).expect("truncated");
            self.crash(node);
            self.nodes[node].partition.apply_metadata(node as i32, &self.metadata, &mut self.out);
            return;
        }
        let plan = leader.partition.read(position.offset, IsolationLevel::Replica, 1, true);
        let batch = leader.one_batch(position.offset, plan.expect("read"));
        partition.leader_answered(position, leader.partition.high_watermark(), 0);
        partition
            .append_as_follower(WallTime::from_millis(1000), memory, position, &batch)
            .expect("appended");
    }

    fn catch_up(&mut self, nodes: &[usize]) {
        for _ in 0..2 * self.produced + 8 {
            for &node in nodes {
                self.fetch(node);
                self.write(node);
            }
        }
    }

    fn crash(&mut self, node: usize) {
        let mut disk = std::mem::replace(&mut self.nodes[node].disk, SimDisk::new(1));
        disk.crash(Crash::Process);
        self.nodes[node] = Bench::open(disk, Durability::Written, self.high_watermarks()[node]);
    }

    fn high_watermarks(&self) -> [i64; 3] {
        self.nodes.each_ref().map(|node| node.partition.high_watermark())
    }

    fn responses(&mut self) -> Vec<ErrorCode> {
        self.out.acknowledged.drain(..).map(|(_, code)| code).collect()
    }

    /// Lets all replicas catch up, compares their files, and returns the records' numbers.
    fn converge(&mut self) -> Vec<u32> {
        self.catch_up(&ALL);
        let mut bytes = self.nodes[0].segment();
        assert!(self.nodes.iter().all(|node| node.segment() == bytes), "the replicas differ");
        let mut numbers = Vec::new();
        while let Ok((batch, rest)) = Batch::parse(bytes) {
            let value = batch.records().next().unwrap().unwrap().value.unwrap();
            numbers.push(u32::from_be_bytes(value.try_into().unwrap()));
            bytes = rest;
        }
        assert_eq!(self.high_watermarks(), [numbers.len() as i64; 3]);
        numbers
    }
}

fn fetch_of(replica_id: i32, position: FetchPosition) -> FollowerFetch<'static> {
    FollowerFetch { replica_id, broker_epoch: -1, broker: None, position }
}

impl Bench {
    fn segment(&self) -> &[u8] {
        let file = self.disk.content("t-0/00000000000000000000.log".as_ref());
        let file = file.unwrap_or_default();
        // The file is shorter than the log while a batch is not written yet.
        &file[..file.len().min(self.partition.log.size_bytes() as usize)]
    }

    fn one_batch(&self, from: i64, plan: ReadPlan<SliceOf<SimMemory>>) -> Vec<u8> {
        match plan {
            ReadPlan::Empty => Vec::new(),
            ReadPlan::Memory { slices, .. } => slices.iter().flat_map(|s| s.to_vec()).collect(),
            ReadPlan::Disk(plan) => {
                let raw = &self.segment()[plan.at as usize..];
                let found = self.partition.log.finish_read(&plan, from, i64::MAX, 1, true, raw);
                raw[found.expect("a batch").range].to_vec()
            }
            ReadPlan::Index(_) => panic!("the only segment's index is in memory"),
        }
    }
}

#[test]
fn acks_all_waits_until_every_in_sync_replica_has_written() {
    let mut cluster = Cluster::new();
    cluster.produce(Acks::All);
    cluster.catch_up(&[1]);
    cluster.fetch(2);
    assert_eq!(cluster.nodes[2].partition.next_fetch(), None, "it could still lose the record");
    assert_eq!((cluster.responses(), cluster.high_watermarks()), (vec![], [0, 0, 0]));
    cluster.write(2);
    cluster.fetch(2);
    assert_eq!(cluster.responses(), [ErrorCode::None]);
    assert_eq!(cluster.converge(), [0]);
}

#[test]
fn acks_1_is_answered_before_consumers_see_the_record() {
    let mut cluster = Cluster::new();
    cluster.produce(Acks::Leader);
    assert_eq!(cluster.responses(), [ErrorCode::None]);
    let read = cluster.nodes[0].partition.read(0, IsolationLevel::Uncommitted, 1000, true);
    assert!(matches!(read, Ok(ReadPlan::Empty)));
}

#[test]
fn a_smaller_isr_raises_the_high_watermark_and_a_larger_one_does_not_lower_it() {
    let mut cluster = Cluster::new();
    cluster.produce(Acks::All);
    cluster.catch_up(&[1]);
    cluster.set_isr(&[0, 1]);
    assert_eq!(cluster.responses(), [ErrorCode::None]);
    cluster.set_isr(&[0, 1, 2]);
    assert_eq!(cluster.high_watermarks()[0], 1);
}

#[test]
fn offsets_reported_in_an_earlier_epoch_do_not_count() {
    let mut cluster = Cluster::new();
    cluster.produce(Acks::All);
    cluster.catch_up(&[1]);
    cluster.elect(0, &[0, 1]);
    assert_eq!(cluster.responses(), []);
    cluster.fetch(1);
    assert_eq!(cluster.responses(), [ErrorCode::None]);
}

#[test]
fn a_deposed_leader_refuses_clients_and_drops_what_only_it_had() {
    let mut cluster = Cluster::new();
    cluster.produce(Acks::None);
    cluster.catch_up(&ALL);
    cluster.produce(Acks::All);
    cluster.elect(1, &[0, 1]);
    assert_eq!(cluster.responses(), [NOT_LEADER]);
    let deposed = &mut cluster.nodes[0];
    assert_eq!(deposed.append(0, 1), Err(NOT_LEADER));
    assert_eq!(deposed.partition.check_epoch(-1), Err(NOT_LEADER));
    assert_eq!(deposed.partition.delete_records(1, &mut cluster.out), Err(NOT_LEADER));
    cluster.produce(Acks::All);
    cluster.fetch(0);
    assert_eq!(cluster.responses(), [], "the offset of a diverged log acknowledges nothing");
    assert_eq!(cluster.converge(), [0, 2]);
}

#[test]
fn offsets_that_a_reopened_leader_has_lost_are_confirmed_again() {
    let mut cluster = Cluster::new();
    cluster.produce(Acks::All);
    cluster.fetch(1);
    cluster.fetch(2);
    cluster.write(2);
    cluster.elect(1, &[1, 2]);
    let confirmation = fetch_of(2, cluster.nodes[2].partition.position());
    assert_eq!(cluster.nodes[1].partition.follower_fetched(0, &confirmation), Ok(None));
    // The new leader's own write of that record fails.
    let reopened = Bench::open(SimDisk::new(1), Durability::Written, 0);
    let failed = std::mem::replace(&mut cluster.nodes[1], reopened);
    cluster.nodes[1].partition.resume(failed.partition.into_parts().1.expect("it led"));
    cluster.set_isr(&[1, 2]);
    cluster.produce(Acks::All);
    assert_eq!(cluster.high_watermarks()[1], 0, "only the leader has the new record");
}

/// The case of KIP-279: neither log has any of the other's epochs.
#[test]
fn alternating_unclean_leaders_converge() {
    let mut cluster = Cluster::new();
    for leader in [0, 1, 0, 1] {
        cluster.elect(leader, &[leader as i32]);
        cluster.produce(Acks::All);
    }
    cluster.fetch(0);
    assert_eq!(cluster.high_watermarks()[0], 1, "it goes back with the log's end");
    assert_eq!(cluster.converge(), [1, 3]);
}

#[test]
fn a_new_leader_knows_the_producers_and_their_open_transactions() {
    let mut cluster = Cluster::new();
    let bytes = transactional(0);
    let (batch, _) = Batch::parse(&bytes).expect("a good batch");
    let Bench { memory, partition, .. } = &mut cluster.nodes[0];
    partition.rules.verifies_transactions = false;
    partition.append(WallTime::from_millis(1), memory, &batch).expect("appended");
    cluster.catch_up(&ALL);
    cluster.elect(1, &[0, 1, 2]);
    let Bench { memory, partition, .. } = &mut cluster.nodes[1];
    assert!(partition.append(WallTime::from_millis(1), memory, &batch).expect("a retry").duplicate);
    assert_eq!((partition.high_watermark(), partition.last_stable_offset()), (1, 0));
    let marker =
        TxnMarker { producer_id: 9, producer_epoch: 1, committed: true, coordinator_epoch: 0 };
    partition
        .append_marker(WallTime::from_millis(1), memory, &marker, 1, &mut cluster.out)
        .expect("appended");
    cluster.catch_up(&ALL);
    assert!(cluster.nodes.iter().all(|node| node.partition.last_stable_offset() == 2));
}

#[test]
fn bad_fetches_acknowledge_nothing() {
    let mut cluster = Cluster::new();
    cluster.set_isr(&[0, 1]);
    cluster.produce(Acks::All);
    let good = FetchPosition { leader_epoch: 1, offset: 1, last_epoch: 1, log_start: 0 };
    let mut error = |replica, position| {
        cluster.nodes[0].partition.follower_fetched(0, &fetch_of(replica, position)).err()
    };
    assert_eq!(error(7, good), Some(ErrorCode::UnknownLeaderEpoch), "no replica");
    let fenced = FetchPosition { leader_epoch: 0, ..good };
    assert_eq!(error(1, fenced), Some(ErrorCode::FencedLeaderEpoch));
    let past_the_end = FetchPosition { offset: 2, last_epoch: -1, ..good };
    assert_eq!(error(1, past_the_end), Some(ErrorCode::OffsetOutOfRange));
    let future_epoch = FetchPosition { last_epoch: 2, ..good };
    assert_eq!(error(1, future_epoch), Some(ErrorCode::OffsetOutOfRange));
    cluster.write(0);
    assert_eq!(cluster.responses(), []);
}

#[test]
fn bad_answers_append_nothing() {
    let mut cluster = Cluster::new();
    cluster.produce(Acks::All);
    let good = cluster.nodes[0].segment().to_vec();
    let Bench { memory, partition, .. } = &mut cluster.nodes[1];
    let position = partition.next_fetch().expect("it follows");
    let mut append = |position, batches: &[u8]| {
        partition.append_as_follower(WallTime::from_millis(1), memory, position, batches)
    };
    let late = FetchPosition { leader_epoch: 0, ..position };
    assert_eq!(append(late, &good), Err(FollowerError::Stale));
    let cut_short = &good[..good.len() - 1];
    assert_eq!(append(position, cut_short), Ok(()));
    let damaged = [cut_short, &[0xff]].concat();
    assert!(matches!(append(position, &damaged), Err(FollowerError::Corrupt(_))));
    let mut newer = good.clone();
    ringlog_wire::batch::encode_offset_and_epoch(newer.first_chunk_mut().unwrap(), 0, 2);
    assert_eq!(append(position, &newer), Err(FollowerError::NewerEpoch(2)));
    assert_eq!(partition.log.end_offset(), 0);
}

#[test]
fn acknowledged_records_survive_random_elections_and_crashes() {
    let mut acknowledged = 0;
    for seed in 0..100 {
        let mut cluster = Cluster::new();
        let mut random = Random::new(seed);
        for _ in 0..200 {
            let node = random.index(3);
            match random.below(40) {
                0 => {
                    cluster.crash(node);
                    cluster.elect(random.index(3), &[0, 1, 2]);
                }
                1 => cluster.elect(node, &[0, 1, 2]),
                2..6 => cluster.produce(Acks::All),
                6..22 => cluster.write(node),
                _ => cluster.fetch(node),
            }
        }
        let log = cluster.converge();
        for (waiter, _) in cluster.out.acknowledged.iter().filter(|(_, code)| code.is_none()) {
            assert_eq!(log.get(waiter.base_offset as usize), Some(&waiter.entry), "seed {seed}");
            acknowledged += 1;
        }
    }
    assert!(acknowledged > 300, "only {acknowledged} records were checked");
}

#[test]
fn a_shrunken_isr_releases_markers_and_the_consumers_of_a_follower() {
    let mut cluster = Cluster::new();
    cluster.nodes[0].partition.rules.min_isr = 2;
    cluster.produce(Acks::All);
    cluster.nodes[0].partition.wait(
        Acks::All,
        1,
        AckWaiter { what: AckRecipient::Marker(PartitionCallKey::default()), ..waiter(1) },
    );
    let consumer =
        SessionWatcher { shard: ShardId(0), session: SessionKey::default(), session_index: 0 };
    cluster.nodes[2].partition.watch_session(consumer);
    cluster.set_isr(&[0, 1]);
    assert_eq!(cluster.out.moved, [consumer]);
    assert_eq!(cluster.responses(), []);
    cluster.set_isr(&[0]);
    assert_eq!(cluster.responses(), [ErrorCode::NotEnoughReplicasAfterAppend]);
}
