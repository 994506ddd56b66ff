//! The questions that both brokers get. The script waits for the brokers' background work by
//! conditions that do not depend on the answers that are compared.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use ringlog_loadgen::is_retriable;
use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, now_ms, process, wait_until};
use ringlog_wire::api::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use serde_json::Value;

use crate::connection::Connection;
use crate::data_dir::DataDir;
use crate::s3::record_objects;
use crate::tier::stream::Stream;

pub const LARGEST_TIMESTAMP: &str = "the largest timestamp is in the bucket: ListOffsets -3";
pub const WITHOUT_STORE: &str = "the store is gone: a fetch";
/// The answer of a fetch without records that does not stop a consumer.
pub const TRY_AGAIN: &str = "try again";

const TIERED: &str = "remote.storage.enable=true";
/// A segment has 10 batches of a stream.
const SMALL: &str = "segment.bytes=1048576 min.insync.replicas=1";
const BATCH_RECORDS: i32 = 100;
/// Only the active segment stays on the disk.
const SPARING: &str = "remote.storage.enable=true local.retention.bytes=1";
/// Long enough for several runs of each background task, to see that they change nothing more.
const SETTLING: Duration = Duration::from_secs(3);

/// Settings that are given to a new tiered topic, and to an existing one.
const CASES: [&str; 14] = [
    "cleanup.policy=compact",
    "cleanup.policy=compact,delete",
    "retention.ms=1000 local.retention.ms=1001",
    "retention.ms=1000 local.retention.ms=1000",
    "retention.ms=1000 local.retention.ms=-1",
    "retention.ms=-1 local.retention.ms=-1",
    "retention.bytes=1000 local.retention.bytes=1001",
    "retention.bytes=1000 local.retention.bytes=-1",
    "retention.bytes=-1 local.retention.bytes=1000",
    "local.retention.bytes=-3",
    "remote.log.copy.disable=true",
    "remote.log.copy.disable=true local.retention.ms=1000",
    "remote.log.copy.disable=true local.retention.bytes=1000",
    "remote.log.copy.disable=true retention.ms=1000 local.retention.ms=1000",
];
/// The settings of a topic, and a change of them. A name alone deletes the setting.
const CHANGES: [(&str, &str); 8] = [
    (TIERED, "remote.storage.enable=false"),
    (TIERED, "remote.storage.enable"),
    (TIERED, "remote.storage.enable=false remote.log.delete.on.disable=true"),
    (TIERED, "remote.storage.enable remote.log.delete.on.disable=true"),
    (TIERED, "remote.storage.enable=maybe"),
    ("cleanup.policy=compact", TIERED),
    ("retention.ms=1000", "local.retention.ms=1001"),
    ("retention.ms=1000 local.retention.ms=1001", TIERED),
];

/// One broker, and its answers so far.
pub struct Script {
    ringlog: PathBuf,
    address: SocketAddr,
    pub connection: Connection,
    data: DataDir,
    /// The folder with the remote store's objects.
    store: PathBuf,
    answers: Vec<(String, String)>,
}

impl Script {
    /// Connects to the broker that has this data directory and this store.
    pub fn new(
        workspace: &Workspace,
        address: SocketAddr,
        data: PathBuf,
        store: PathBuf,
    ) -> Result<Self, Failure> {
        let ringlog = workspace.binaries().join("ringlog");
        let connection = Connection::open(address)?;
        Ok(Self { ringlog, address, connection, data: DataDir(data), store, answers: Vec::new() })
    }

    /// Returns all questions with their answers. `break_store` makes the store unusable.
    pub fn run(
        mut self,
        break_store: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<Vec<(String, String)>, Failure> {
        self.switch_and_delete()?;
        self.both_tiers()?;
        self.open_transaction()?;
        self.retention()?;
        self.settings()?;
        self.mistakes(break_store)?;
        Ok(self.answers)
    }

    fn note(&mut self, question: &str, answer: impl ToString) {
        self.answers.push((question.into(), answer.to_string()));
    }

    fn create(&mut self, topic: &'static str, settings: &str) -> Result<Stream, Failure> {
        self.connection.create(topic, 1, &format!("{SMALL} {settings}"))?;
        Ok(Stream::new(topic, BATCH_RECORDS))
    }

    fn alter(&mut self, topic: &str, settings: &str) -> Result<(), Failure> {
        self.connection.alter(&[(topic, settings.into())])
    }

    fn write_plain(&mut self, stream: &mut Stream, batches: usize) -> Result<(), Failure> {
        (0..batches).try_for_each(|_| stream.write_as(&mut self.connection, None))
    }

    /// Waits until only the active segment is on the disk.
    fn await_upload(&mut self, topic: &str) -> Result<(), Failure> {
        wait_until(&format!("{topic} has one local segment"), || {
            Ok(self.data.segments(topic)?.len() == 1)
        })
    }

    /// Waits until an offset of ListOffsets is above `bound`, and for what follows from that.
    fn await_above(&mut self, topic: &str, timestamp: i64, bound: i64) -> Result<(), Failure> {
        wait_until(&format!("ListOffsets {timestamp} of {topic} is above {bound}"), || {
            Ok(self.connection.offset_at(topic, timestamp)? > bound)
        })?;
        sleep(SETTLING);
        Ok(())
    }

    fn note_offsets(&mut self, when: &str, topic: &str) -> Result<(), Failure> {
        let mut offsets = Vec::new();
        for timestamp in [EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD, LATEST]
        {
            offsets.push(self.connection.offset_at(topic, timestamp)?);
        }
        self.note(&format!("{when}: ListOffsets -2, -4, -5, -6 and -1"), format!("{offsets:?}"));
        Ok(())
    }

    /// Notes the offsets, and checks the records and their times against what was written.
    fn note_log(&mut self, when: &str, stream: &Stream) -> Result<(), Failure> {
        self.note_offsets(when, stream.topic)?;
        let all = stream.check(&mut self.connection, IsolationLevel::ReadUncommitted)?;
        let committed = stream.check(&mut self.connection, IsolationLevel::ReadCommitted)?;
        let times = stream.check_times(&mut self.connection, usize::MAX)?;
        let found = format!("{all} batches, {committed} committed, {times} times");
        self.note(&format!("{when}: verified"), found);
        let oldest = self.connection.offset_at(stream.topic, 0)?;
        let future = self.connection.offset_at(stream.topic, i64::MAX)?;
        self.note(&format!("{when}: a time before and after all"), format!("{oldest}, {future}"));
        Ok(())
    }

    fn note_fetch(&mut self, question: &str, topic: &str, offset: i64) -> Result<(), Failure> {
        let data =
            self.connection.fetch(topic, offset, IsolationLevel::ReadUncommitted, 1, 3000)?;
        let answer = match (data.error_code, data.records.unwrap_or_default().is_empty()) {
            (code, false) if code.is_none() => "records".into(),
            (code, _) if code.is_none() || is_retriable(code) => TRY_AGAIN.into(),
            (code, _) => code.to_string(),
        };
        self.note(question, answer);
        Ok(())
    }

    fn note_empty_store(&mut self, when: &str) -> Result<(), Failure> {
        wait_until("the store is empty", || Ok(record_objects(&self.store).is_empty()))?;
        self.note(&format!("{when}: the objects"), "gone");
        Ok(())
    }

    /// This comes first, so that the store has the objects of no other topic.
    fn switch_and_delete(&mut self) -> Result<(), Failure> {
        let mut stream = self.create("switched", "local.retention.bytes=1")?;
        self.write_plain(&mut stream, 35)?;
        self.note_offsets("not tiered", stream.topic)?;
        self.alter(stream.topic, TIERED)?;
        self.await_upload(stream.topic)?;
        self.note_log("switched on", &stream)?;

        self.alter(stream.topic, "remote.log.copy.disable=true local.retention.bytes=-2")?;
        sleep(SETTLING);
        self.write_plain(&mut stream, 20)?;
        sleep(SETTLING);
        self.note_log("uploads paused", &stream)?;

        let off = "remote.storage.enable=false remote.log.delete.on.disable=true";
        self.alter(stream.topic, &format!("{off} remote.log.copy.disable=false"))?;
        self.note_empty_store("switched off")?;
        self.await_above(stream.topic, EARLIEST, 0)?;
        self.note_log("switched off", &stream)?;
        self.note_fetch("switched off: a fetch at 0", stream.topic, 0)?;

        self.alter(stream.topic, SPARING)?;
        self.await_upload(stream.topic)?;
        self.note_log("switched on again", &stream)?;
        self.connection.delete(stream.topic)?;
        self.note_empty_store("topic deleted")
    }

    /// The last transactions begin in the bucket, and their markers are on the disk.
    fn both_tiers(&mut self) -> Result<(), Failure> {
        let mut stream = self.create("both", SPARING)?;
        self.note_offsets("empty", stream.topic)?;
        stream.write(&mut self.connection, 1)?;
        self.note_offsets("before any upload", stream.topic)?;
        stream.write(&mut self.connection, 54)?;
        stream.finish(&mut self.connection)?;
        self.await_upload(stream.topic)?;
        self.note_log("both tiers", &stream)?;
        let mut describe = Command::new(&self.ringlog);
        describe.args(["topic", "describe", "--json", "--topic", stream.topic, "--bootstrap"]);
        let text = process::output_of(describe.arg(self.address.to_string()))?;
        let partition = &serde_json::from_str::<Value>(&text)?[0]["partitions"][0];
        let found =
            ["size_bytes", "local_start_offset", "remote_end_offset"].map(|it| &partition[it]);
        let found = format!("{} bytes, local from {}, remote to {}", found[0], found[1], found[2]);
        self.note("both tiers: ringlog topic describe", found);

        // The first offset lies inside a batch in the bucket, and the second on the disk.
        for (when, offset) in
            [("DeleteRecords in the bucket", 1250), ("DeleteRecords beyond", 5250)]
        {
            self.connection.delete_records(stream.topic, offset)?;
            sleep(SETTLING);
            self.note_log(when, &stream)?;
            self.note_fetch(&format!("{when}: a fetch below"), stream.topic, offset - 1)?;
        }
        self.note_empty_store("DeleteRecords beyond")
    }

    fn open_transaction(&mut self) -> Result<(), Failure> {
        let mut stream = self.create("held", SPARING)?;
        self.write_plain(&mut stream, 15)?;
        stream.write_as(&mut self.connection, Some(0))?;
        self.write_plain(&mut stream, 20)?;
        self.await_above(stream.topic, EARLIEST_LOCAL, 0)?;
        self.note_offsets("a transaction is open at 1500", stream.topic)?;
        stream.finish(&mut self.connection)?;
        self.await_upload(stream.topic)?;
        self.note_log("it is aborted", &stream)
    }

    fn retention(&mut self) -> Result<(), Failure> {
        let mut stream = self.create("expiring", TIERED)?;
        self.write_plain(&mut stream, 65)?;
        self.await_above(stream.topic, LATEST_TIERED, 5000)?;
        self.note_offsets("all in both tiers", stream.topic)?;
        self.alter(stream.topic, "local.retention.bytes=3000000")?;
        self.await_above(stream.topic, EARLIEST_LOCAL, 0)?;
        self.note_offsets("local.retention.bytes", stream.topic)?;
        self.alter(stream.topic, "retention.bytes=4000000")?;
        self.await_above(stream.topic, EARLIEST, 0)?;
        self.note_log("retention.bytes", &stream)?;
        // The limit on bytes goes first. During the next upload, Kafka may count a segment twice
        // and delete too much (KAFKA-20732).
        self.alter(stream.topic, "retention.bytes")?;
        sleep(SETTLING);
        self.alter(stream.topic, "local.retention.ms=1000")?;
        self.await_above(stream.topic, EARLIEST_LOCAL, 6000)?;
        self.note_log("local.retention.ms", &stream)?;
        self.alter(stream.topic, "retention.ms=1000")?;
        self.await_above(stream.topic, EARLIEST, 6000)?;
        self.note_log("retention.ms", &stream)?;

        self.alter(stream.topic, "retention.ms local.retention.ms local.retention.bytes=1")?;
        sleep(SETTLING);
        self.write_plain(&mut stream, 15)?;
        self.await_upload(stream.topic)?;
        self.note_log("written after all had expired", &stream)
    }

    fn settings(&mut self) -> Result<(), Failure> {
        for (number, case) in CASES.into_iter().enumerate() {
            let settings = format!("{TIERED} {case}");
            let code = self.connection.try_create(&format!("new-{number}"), 1, &settings)?.0;
            self.note(&format!("a new tiered topic with {case}"), code);
        }
        let changes = CASES.into_iter().map(|case| (TIERED, case)).chain(CHANGES);
        for (number, (before, change)) in changes.enumerate() {
            let topic = format!("changed-{number}");
            self.connection.create(&topic, 1, before)?;
            let code = self.connection.try_alter(&[(&topic, change.into())])?.0;
            self.note(&format!("{before}, then {change}"), code);
        }
        Ok(())
    }

    fn mistakes(
        &mut self,
        break_store: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut peak = self.create("peak", SPARING)?;
        let mut unread = self.create("unread", SPARING)?;
        let mut latest = BatchBuilder::new(BatchOptions::default());
        latest.push(now_ms() + 600_000, None, Some(b"from the future"), &[]);
        self.connection.append(peak.topic, latest.finish())?;
        for stream in [&mut peak, &mut unread] {
            self.write_plain(stream, 15)?;
            self.await_upload(stream.topic)?;
        }
        let offset = self.connection.offset_at(peak.topic, MAX_TIMESTAMP)?;
        self.note(LARGEST_TIMESTAMP, offset);
        break_store()?;
        self.note_fetch(WITHOUT_STORE, unread.topic, 0)?;
        self.write_plain(&mut unread, 20)?;
        sleep(SETTLING);
        self.note_fetch("the store is gone: a fetch of new records", unread.topic, 2500)
    }
}
