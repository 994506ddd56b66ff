//! One release of Kafka is mirrored, compared, and left behind by a running application.

use std::collections::BTreeSet;
use std::fs;

use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::process::{self, Subprocess};
use ringlog_testkit::{Failure, eventually, http, kafka};

use super::source::{PASSWORD, Source, SourcePlan};
use super::{PROMOTE, Tools, Trial, await_more, compare, numbers};
use crate::cluster::harness::{Kind, require, words};
use crate::cluster::replicas;
use crate::connection::Connection;
use crate::promises::Promises;

/// The topics that `Shop fill` writes.
const TOPICS: &str = "orders,ledger,table";
const ISOLATION_LEVELS: [&str; 2] = ["read_uncommitted", "read_committed"];

pub fn run(tools: &Tools<'_>, release: &str, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "releases";
    println!("The source is Apache Kafka {release}.");
    let source = Source::start(tools, SourcePlan { release, ..SourcePlan::SINGLE })?;
    let mut trial = Trial { tools, source, cluster: tools.start_cluster()?, promises };
    trial.fill_source()?;
    trial.at_target(&format!("mirror create old --topics .* {}", trial.source.flags()?))?;
    trial.at_target("mirror status old --wait")?;
    trial.follow_changes()?;
    trial.compare_records()?;
    if release.starts_with("2.") {
        trial.skip_old_format()?;
    }
    trial.cut_over()?;
    trial.find_no_password()?;
    if release == kafka::VERSION {
        trial.go_back_to_kafka()?;
    }
    replicas::finish(trial.cluster, trial.promises)
}

impl Trial<'_> {
    fn compare(&mut self, what: &str, original: &str, copy: &str) {
        compare(self.promises, &format!("{}: {what}", self.source.release()), original, copy);
    }

    /// Writes with librdkafka, with a codec of its own.
    fn write_with_kcat(&self, topic: &str) -> Result<(), Failure> {
        let file = self.source.folder().join("lines.txt");
        fs::write(&file, String::from_iter((0..3000).map(|number| format!("k{number}:kcat\n"))))?;
        let line = format!("-P -b {} -t {topic} -K: -z lz4 -l", self.source.bootstrap());
        process::run("kcat", [words(&line), vec![&file.display().to_string()]].concat()).map(drop)
    }

    fn fill_source(&self) -> Result<(), Failure> {
        self.at_source("topic create orders --partitions 3")?;
        self.at_source("topic create ledger --partitions 2")?;
        self.at_source(
            "topic create table --partitions 1 --config cleanup.policy=compact \
             --config segment.bytes=1048576 --config min.cleanable.dirty.ratio=0.01",
        )?;
        self.tools.shop("fill", &self.source.bootstrap(), "")?;
        self.write_with_kcat("orders")?;
        // The start then lies inside a batch.
        Connection::open(self.source.first_address())?.delete_records("orders", 5)?;
        eventually(|| {
            let records = self.at_source("consume table --print offset")?.lines().count();
            require(records < 10_000, "the source does not compact")
        })?;
        // From now on neither cluster compacts, so that they can be compared.
        self.at_source("topic alter table --config min.compaction.lag.ms=86400000").map(drop)
    }

    /// A new topic, new partitions and a new setting.
    fn follow_changes(&mut self) -> Result<(), Failure> {
        self.at_source("topic create sales --partitions 3")?;
        self.at_source("topic alter orders --partitions 5 --config retention.ms=123456789")?;
        self.write_with_kcat("orders")?;
        self.await_copy(&format!("{TOPICS},sales"))?;
        eventually(|| {
            let settings = self.at_target("settings list --topic orders")?;
            require(settings.contains("123456789"), "the new retention has not arrived")
        })?;
        let status = self.tools.status(&self.cluster.bootstrap())?;
        let found = format!("{} {}", status["problems"], status["warnings"]);
        let what = format!("{}: problems and warnings", self.source.release());
        self.promises.row(&what, found.clone(), "none".into(), found == "[] []");
        Ok(())
    }

    fn compare_records(&mut self) -> Result<(), Failure> {
        let clusters = [self.source.bootstrap(), self.cluster.bootstrap()];
        for isolation in ISOLATION_LEVELS {
            let [original, copy] =
                clusters.each_ref().map(|at| self.tools.dump(at, isolation, TOPICS));
            self.compare(&format!("Java, {isolation}"), &original?, &copy?);
            let [original, copy] = clusters.each_ref().map(|at| dump_with_kcat(at, isolation));
            self.compare(&format!("librdkafka, {isolation}"), &original?, &copy?);
        }
        for topic in TOPICS.split(',') {
            let original = batches(Connection::open(self.source.first_address())?, topic)?;
            let partitions = self.cluster.await_full_isrs()?;
            let first = partitions.iter().find(|found| found.topic == topic && found.index == 0);
            let leader = first.and_then(|first| first.leader).ok_or("the copy has no leader")?;
            let copy = batches(Connection::open(self.cluster.address(leader))?, topic)?;
            let what = format!("{}: the bytes of {topic}-0", self.source.release());
            self.promises.row(&what, copy.len().to_string(), "equal".into(), original == copy);
        }
        Ok(())
    }

    /// A topic from before Kafka 0.11 stops, and goes on with its newer records on request.
    fn skip_old_format(&mut self) -> Result<(), Failure> {
        let [source, target] = [self.source.bootstrap(), self.cluster.bootstrap()];
        self.at_source(
            "topic create ancient --partitions 1 --config message.format.version=0.10.2",
        )?;
        self.tools.shop("write-plain", &source, "ancient 10")?;
        self.at_source("topic alter ancient --config message.format.version=2.8")?;
        self.tools.shop("write-plain", &source, "ancient 20")?;
        self.tools.await_problem(&target, "message format 0 or 1")?;
        self.at_target("mirror skip-lost old --topics ancient --yes")?;
        self.await_copy("ancient")?;
        let copied = self.at_target("consume ancient")?.lines().count();
        self.promises.exactly("records after the old message format", copied as u64, 20);
        Ok(())
    }

    fn start_client(&self, action: &str, at: &str, more: &str) -> Result<Subprocess, Failure> {
        let words = self.tools.shop_words(action, at, more);
        Subprocess::start(action, &words, self.source.folder())
    }

    /// The steps of the guide, with a transactional producer and a group that is behind.
    fn cut_over(&mut self) -> Result<(), Failure> {
        let [source, target] = [self.source.bootstrap(), self.cluster.bootstrap()];
        let mut written = Vec::new();
        let mut read = Vec::new();
        let mut producer = self.start_client("produce", &source, "sales 0")?;
        let mut consumer = self.start_client("consume", &source, "sales billing")?;
        await_more(&mut consumer, 50)?;
        consumer.terminate()?;
        read.extend(numbers(&consumer)?);
        await_more(&mut producer, 30)?;
        producer.terminate()?;
        written.extend(numbers(&producer)?);

        self.at_target(&format!("{PROMOTE} --leave-out old-records:ancient"))?;
        let mut producer = self.start_client("produce", &target, "sales 1000000")?;
        let mut consumer = self.start_client("consume", &target, "sales billing")?;
        await_more(&mut producer, 50)?;
        producer.terminate()?;
        written.extend(numbers(&producer)?);
        let has_all = || require(read.len() + numbers(&consumer)?.len() >= written.len(), "");
        // If the consumer stays behind, the promises below say what it lacks.
        drop(eventually(has_all));
        consumer.terminate()?;
        read.extend(numbers(&consumer)?);

        let distinct = BTreeSet::from_iter(read.iter().copied());
        let differing = distinct.symmetric_difference(&written.into_iter().collect()).count();
        let what = |text| format!("{}: cut-over, records {text}", self.source.release());
        self.promises.exactly(&what("missed or read although aborted"), differing as u64, 0);
        self.promises.exactly(&what("read twice"), (read.len() - distinct.len()) as u64, 0);

        // After a restart, the logs know less about their producers. Ours must not look copied.
        for id in self.cluster.ids() {
            self.cluster.stop_broker(id)?;
            self.cluster.start_broker(id, Kind::Ringlog)?;
            self.cluster.await_full_isrs()?;
        }
        let mut producer = self.start_client("produce", &target, "sales 3000000")?;
        await_more(&mut producer, 20)?;
        producer.terminate().map(drop)
    }

    fn find_no_password(&mut self) -> Result<(), Failure> {
        let mut printed = self.at_target("mirror status old --json")?;
        printed += &self.at_target("settings list --cluster")?;
        for page in ["/health", "/metrics"] {
            printed += &http::get(self.cluster.http_address(1), page)?.1;
        }
        let mut grep = std::process::Command::new("grep");
        grep.args(["--recursive", "--files-with-matches", PASSWORD]).arg(self.cluster.folder());
        let files = process::everything_of(&mut grep)?.1.lines().count();
        let found = files + printed.matches(PASSWORD).count();
        let what = format!("{}: files and outputs with the password", self.source.release());
        self.promises.exactly(&what, found as u64, 0);
        Ok(())
    }

    /// Apache Kafka replaces all nodes, and serves the promoted topics from the same files.
    fn go_back_to_kafka(&mut self) -> Result<(), Failure> {
        let topics = format!("{TOPICS},sales");
        let before = self.tools.dump(&self.cluster.bootstrap(), "read_committed", &topics)?;
        self.at_target("mirror delete old")?;
        for id in self.cluster.ids() {
            self.cluster.stop_broker(id)?;
            self.cluster.start_broker(id, Kind::Kafka)?;
            self.cluster.await_full_isrs()?;
        }
        let target = self.cluster.bootstrap();
        let after = self.tools.dump(&target, "read_committed", &topics)?;
        self.compare("after Kafka has replaced all nodes", &before, &after);
        await_more(&mut self.start_client("produce", &target, "sales 2000000")?, 10)
    }
}

/// What librdkafka reads from the [`TOPICS`], one sorted line for each record.
fn dump_with_kcat(at: &str, isolation: &str) -> Result<String, Failure> {
    let mut lines = Vec::new();
    for topic in TOPICS.split(',') {
        let options = format!("-C -b {at} -t {topic} -e -q -Z -X check.crcs=true");
        let line = format!("{options} -X isolation.level={isolation} -f %t,%p,%o,%T,%k,%h,%s\\n");
        lines.extend(process::run("kcat", words(&line))?.lines().map(String::from));
    }
    lines.sort();
    Ok(lines.join("\n"))
}

/// The bytes of a topic's first partition.
fn batches(mut leader: Connection, topic: &str) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    leader.read(topic, IsolationLevel::ReadUncommitted, 1 << 20, |batches, _| {
        for batch in batches {
            bytes.extend(batch.header().encode());
            bytes.extend(batch.body());
        }
        Ok(())
    })?;
    Ok(bytes)
}
