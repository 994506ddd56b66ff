//! A source of three nodes elects, is truncated, compacts and disappears. Ringlog's nodes, which
//! are also its controllers, are killed during the copy and at each step of a promotion.

use std::fs::OpenOptions;
use std::thread::sleep;
use std::time::Duration;

use ringlog_testkit::load::Running;
use ringlog_testkit::{Failure, eventually, http};

use super::source::{Source, SourcePlan};
use super::{PROMOTE, Tools, Trial, compare};
use crate::cluster::harness::{Kind, require, words};
use crate::cluster::replicas;
use crate::promises::Promises;

/// How long after the command a promotion is hit. It drains for at least 6 s, and is then sealed
/// and finished within two more.
const PROMOTION_KILLS_MS: [u64; 6] = [300, 4000, 6500, 7200, 7800, 8400];
/// The same for a failover, which is sealed at once.
const FAILOVER_KILLS_MS: [u64; 3] = [100, 600, 1200];

pub fn run(tools: &Tools<'_>, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "faults";
    let source = Source::start(tools, SourcePlan { nodes: 3, ..SourcePlan::SINGLE })?;
    let mut trial = Trial { tools, source, cluster: tools.start_cluster()?, promises };
    trial.at_target(&format!("mirror create old --topics .* {}", trial.source.flags()?))?;
    trial.elections()?;
    trial.lost_records()?;
    trial.promotions()?;
    trial.failovers()?;
    replicas::finish(trial.cluster, trial.promises)
}

impl Trial<'_> {
    /// Creates a topic in the source, writes to it, and waits for the copy.
    fn add_topic(&self, topic: &str, options: &str) -> Result<(), Failure> {
        self.at_source(&format!("topic create {topic} {options}"))?;
        self.tools.shop("write-plain", &self.source.bootstrap(), &format!("{topic} 100"))?;
        self.await_copy(topic)
    }

    fn copy_of(&self, topics: &str) -> Result<String, Failure> {
        self.tools.dump(&self.cluster.bootstrap(), "read_committed", topics)
    }

    fn original(&self, topics: &str) -> Result<String, Failure> {
        self.tools.dump(&self.source.bootstrap(), "read_committed", topics)
    }

    /// Kills these nodes of Ringlog, and starts them again.
    fn crash(&mut self, ids: &[u8]) -> Result<(), Failure> {
        ids.iter().try_for_each(|id| self.cluster.kill_broker(*id))?;
        // The kernel closes a ring's sockets a moment after its process has ended.
        sleep(Duration::from_secs(1));
        ids.iter().try_for_each(|id| self.cluster.spawn_broker(*id, Kind::Ringlog))?;
        ids.iter().try_for_each(|id| self.cluster.await_serving(*id).map(drop))?;
        self.cluster.await_full_isrs().map(drop)
    }

    /// Leaders die on both sides, while a producer writes.
    fn elections(&mut self) -> Result<(), Failure> {
        self.add_topic("busy", "--partitions 6 --config min.insync.replicas=2")?;
        let load = "--topic busy --partitions 6 --acks all --rate 500 --batch-messages 10 \
                    --duration 600 --timeout 120";
        let mut command =
            self.cluster.loadgen.command("produce", self.source.bootstrap(), &words(load));
        let producer = Running::start(&mut command)?;
        for id in 1..=2 {
            self.source.kill(id)?;
            self.crash(&[id as u8])?;
            self.source.await_brokers()?;
            self.source.spawn(id)?;
            self.source.await_brokers()?;
        }
        producer.stop()?;
        self.await_copy("busy")?;
        let [original, copy] = [self.original("busy")?, self.copy_of("busy")?];
        compare(self.promises, "after elections on both sides", &original, &copy);
        Ok(())
    }

    /// While the mirror is paused, the source loses records in each possible way.
    fn lost_records(&mut self) -> Result<(), Failure> {
        let source = &self.source.bootstrap();
        let single = "--partitions 1 --replication-factor 1";
        for topic in ["truncated", "recreated", "expired"] {
            self.add_topic(topic, single)?;
        }
        let compacted = "--config cleanup.policy=compact --config segment.ms=100 \
                         --config min.cleanable.dirty.ratio=0.01 --config delete.retention.ms=1000 \
                         --config min.compaction.lag.ms=86400000";
        self.add_topic("compacted", &format!("{single} {compacted}"))?;
        let topics = "truncated,recreated,expired";
        let before = self.copy_of(topics)?;
        self.at_target("mirror pause old")?;

        self.at_source("topic delete recreated")?;
        eventually(|| self.at_source(&format!("topic create recreated {single}")))?;
        self.at_source("topic alter compacted --config min.compaction.lag.ms=0")?;
        self.truncate("truncated")?;
        for topic in ["truncated", "recreated", "expired", "compacted", "compacted"] {
            self.tools.shop("write-plain", source, &format!("{topic} 200"))?;
        }
        self.at_source("topic delete-records expired --before-offset 150 --yes")?;
        eventually(|| {
            let offsets = self.at_source("consume compacted --print offset")?;
            require(!offsets.lines().any(|offset| offset == "100"), "the source does not compact")
        })?;
        self.at_target("mirror resume old")?;

        let target = &self.cluster.bootstrap();
        for text in ["has lost records", "created again", "before they were copied"] {
            self.tools.await_problem(target, text)?;
        }
        let mut health = String::new();
        for id in self.cluster.ids() {
            health += &http::get(self.cluster.http_address(id), "/health")?.1;
        }
        let named =
            topics.split(',').filter(|topic| health.contains(&format!("{topic}-0"))).count();
        self.promises.exactly("stopped partitions that /health names", named as u64, 3);
        let after = self.copy_of(topics)?;
        compare(self.promises, "the copy after the source has lost records", &before, &after);

        // The two remedies that the messages name.
        self.at_target("mirror skip-lost old --topics expired --yes")?;
        for topic in ["truncated", "recreated"] {
            self.at_target(&format!("topic delete {topic}"))?;
        }
        self.await_copy(&format!("{topics},compacted"))?;
        let [original, copy] = [self.original(topics)?, self.copy_of(topics)?];
        compare(self.promises, "after the remedies", &original, &copy);
        // The source has compacted records that the copy never had, but no key has changed by that.
        eventually(|| self.at_target("mirror check old --topics compacted --leave-out acls"))
            .map(drop)
    }

    /// Cuts a topic's only replica in half, as a power cut could.
    fn truncate(&mut self, topic: &str) -> Result<(), Failure> {
        let segment = |id| self.source.data(id).join(format!("{topic}-0/{:020}.log", 0));
        let id = (1..=3).find(|id| segment(*id).exists()).ok_or("the topic has no replica")?;
        let file = OpenOptions::new().write(true).open(segment(id))?;
        self.source.kill(id)?;
        file.set_len(file.metadata()?.len() / 2)?;
        self.source.spawn(id)?;
        self.source.await_brokers()
    }

    /// Starts `command` for a topic, kills nodes after `delay_ms`, and repeats the command.
    fn interrupt(&mut self, command: &str, round: usize, delay_ms: u64) -> Result<(), Failure> {
        let mut first = self.tools.ringlog_command(&self.cluster.bootstrap(), command);
        let first = Running::start(&mut first)?;
        sleep(Duration::from_millis(delay_ms));
        // Node 1 runs the agent.
        self.crash(if round.is_multiple_of(2) { &[1, 2, 3] } else { &[1] })?;
        drop(first);
        self.at_target(command).map(drop)
    }

    /// Writes ten records to a promoted topic. Returns the records before them.
    fn write_after(&mut self, topic: &str) -> Result<String, Failure> {
        let copy = self.copy_of(topic)?;
        self.tools.shop("write-plain", &self.cluster.bootstrap(), &format!("{topic} 10"))?;
        let added = self.copy_of(topic)?.lines().count() - copy.lines().count();
        self.promises.exactly(&format!("new records that {topic} shows"), added as u64, 10);
        Ok(copy)
    }

    fn promotions(&mut self) -> Result<(), Failure> {
        for (round, delay_ms) in PROMOTION_KILLS_MS.into_iter().enumerate() {
            let topic = format!("planned-{round}");
            self.add_topic(&topic, "--partitions 3")?;
            self.interrupt(&format!("{PROMOTE} --topics {topic}"), round, delay_ms)?;
            let [original, copy] = [self.original(&topic)?, self.write_after(&topic)?];
            compare(self.promises, &format!("killed {delay_ms} ms into promote"), &original, &copy);
        }
        Ok(())
    }

    /// The source disappears with a transaction open in each topic.
    fn failovers(&mut self) -> Result<(), Failure> {
        let mut originals = Vec::new();
        for round in 0..FAILOVER_KILLS_MS.len() {
            let topic = format!("sudden-{round}");
            self.add_topic(&topic, "--partitions 3")?;
            originals.push(self.original(&topic)?);
            self.tools.shop("leave-open", &self.source.bootstrap(), &topic)?;
            self.await_copy(&topic)?;
        }
        (1..=3).try_for_each(|id| self.source.kill(id))?;
        self.tools.await_problem(&self.cluster.bootstrap(), "cannot be reached")?;
        for (round, delay_ms) in FAILOVER_KILLS_MS.into_iter().enumerate() {
            let topic = format!("sudden-{round}");
            self.interrupt(
                &format!("mirror failover old --topics {topic} --yes"),
                round,
                delay_ms,
            )?;
            let copy = self.write_after(&topic)?;
            let what = format!("killed {delay_ms} ms into failover");
            compare(self.promises, &what, &originals[round], &copy);
        }
        self.at_target("mirror failover old --yes")?;
        for id in self.cluster.ids() {
            let address = self.cluster.http_address(id);
            eventually(|| {
                let (code, text) = http::get(address, "/health")?;
                require(code == 200, text)
            })?;
        }
        Ok(())
    }
}
