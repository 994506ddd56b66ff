//! Runs a broker process on a real file system that fills up, turns read-only or corrupts data.
//!
//! Like `disk.rs`, most of these tests need root and a loop device.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use ringlog_client::requests;
use ringlog_client::{Admin, BootstrapServers};
use ringlog_testkit::process::run;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::offset_commit;
use ringlog_wire::api::offset_fetch::{self, OffsetFetchResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use crate::common::cli::Cli;
use crate::common::client::{Client, Topic, produce_request};
use crate::common::process::{Launch, Process, Signal};
use crate::common::records::{self, batch};
use crate::common::{Dir, TIMEOUT, eventually, eventually_within, now_ms};
use crate::deleting::{create_with, delete};
use crate::disk::{
    COMMIT_VERSION, GROUP, Mount, commit_offset, commit_request, committed, fill_up,
};
use crate::log_tool::assert_sound;

const VALUE_BYTES: usize = 500_000;
/// Requests that a producer has in flight: the most that idempotence allows.
const IN_FLIGHT: i64 = 5;
const FLAGS: &str = "--shards 2 --memory 128M --set log.retention.ms=-1 \
                     --set log.cleaner.backoff.ms=100 --set offsets.topic.num.partitions=2";

/// Starts a broker whose data directory is the root of a new file system, including `lost+found`.
fn start(mebibytes: u64) -> (Mount, Process) {
    let mount = Mount::new(mebibytes, &["-b", "4096", "-e", "remount-ro"]);
    let broker = start_in(&mount.at);
    (mount, broker)
}

fn start_in(dir: &Path) -> Process {
    Launch { flags: FLAGS, data: Some(dir.into()), ..Launch::default() }.start()
}

fn value(number: i64) -> Vec<u8> {
    number.to_be_bytes().repeat(VALUE_BYTES / 8)
}

/// An idempotent producer and a consumer of one partition. Each record's sequence number equals its
/// offset, and its value is derived from the offset.
struct Load {
    topic: Topic,
    acknowledged: i64,
    consumed: i64,
}

impl Load {
    fn new(client: &mut Client, name: &str, configs: &[(&str, &str)]) -> Load {
        Load { topic: create_with(client, name, configs), acknowledged: 0, consumed: 0 }
    }

    /// Sends a window of requests; returns the first error.
    fn produce(&mut self, client: &mut Client) -> Result<(), ErrorCode> {
        let send = |number: i64| {
            let producer_id = 7;
            let producer_epoch = 0;
            let base_sequence = number as i32;
            let options = BatchOptions {
                producer_id,
                producer_epoch,
                base_sequence,
                ..BatchOptions::default()
            };
            let records = records::build(options, now_ms(), &[&value(number)]);
            let mut request = produce_request(-1, &self.topic, 0, records);
            request.timeout_ms = 60_000;
            (number, client.send(&produce::API, 10, &request))
        };
        let sent: Vec<_> = (self.acknowledged..self.acknowledged + IN_FLIGHT).map(send).collect();
        let mut result = Ok(());
        for (number, id) in sent {
            let response: ProduceResponse = client.receive(&produce::API, 10, id);
            let outcome = &response.responses[0].partition_responses[0];
            if outcome.error_code.is_none() {
                assert_eq!(outcome.base_offset, number, "no batch is overtaken or written twice");
                self.acknowledged = number + 1;
            } else {
                result = result.and(Err(outcome.error_code));
            }
        }
        result
    }

    /// Reads and checks all acknowledged records.
    fn consume(&mut self, client: &mut Client) {
        while self.consumed < self.acknowledged {
            let bytes = eventually("acknowledged records", || {
                client.fetch(&self.topic, 0, self.consumed).records.filter(|it| !it.is_empty())
            });
            for record in records::read(&bytes) {
                assert!(record.value == value(self.consumed), "record {}", self.consumed);
                self.consumed += 1;
            }
        }
    }

    /// Commits the consumer's position, in a record that needs a new block of the disk.
    fn commit(&self, client: &mut Client) -> ErrorCode {
        let mut request = commit_request(&self.topic, 4096);
        request.topics[0].partitions[0].committed_offset = self.consumed;
        let id = client.send(&offset_commit::API, COMMIT_VERSION, &request);
        committed(client, id)
    }

    fn committed_offset(&self, client: &mut Client) -> i64 {
        let request = requests::offset_fetch(GROUP);
        eventually("a committed offset", || {
            let response: OffsetFetchResponse = client.call(&offset_fetch::API, 7, &request);
            let topic = response.topics.iter().find(|it| it.name == self.topic.name)?;
            Some(topic.partitions[0].committed_offset)
        })
    }

    /// Produces, consumes and commits until the producer is refused; nothing else may fail.
    fn run_until_full(&mut self, client: &mut Client) {
        loop {
            let produced = self.produce(client);
            self.consume(client);
            assert_eq!(self.commit(client), ErrorCode::None);
            if let Err(code) = produced {
                return assert_eq!(code, ErrorCode::KafkaStorageError);
            }
        }
    }

    fn assert_resumes(&mut self, client: &mut Client) {
        eventually("producing", || self.produce(client).ok());
    }
}

fn fill_under_load(is_killed: bool) {
    let (mount, mut broker) = start(256);
    let mut client = broker.client();
    let rolling = [("segment.bytes", "8388608")];
    let mut loads = [
        Load::new(&mut client, "deleted", &[]),
        Load::new(&mut client, "trimmed", &rolling),
        Load::new(&mut client, "kept", &[]),
    ];
    commit_offset(&mut client, &loads[0].topic);
    std::thread::scope(|scope| {
        for load in &mut loads {
            scope.spawn(|| load.run_until_full(&mut broker.client()));
        }
    });
    let written = loads.iter().map(|load| load.acknowledged as usize * VALUE_BYTES).sum::<usize>();
    assert!(written > 170 << 20, "refused after only {written} bytes");
    eventually("the log line", || broker.lines_with("producers are refused").pop());
    assert_eq!(broker.lines_with("ERROR").len(), 1, "no write has failed");

    // Imitate another process that uses up the remaining space.
    let filler = mount.at.join("filler");
    fill_up(&filler);
    // The broker may have refused too early and resumed, so it has to measure once more.
    eventually("a measurement of the full disk", || {
        let page = broker.metrics();
        let is_measured = page.get("ringlog_disk_free_bytes", &[])? < f64::from(12 << 20);
        (is_measured && page.sum("ringlog_disk_full", &[]) == 1.0).then_some(())
    });
    if is_killed {
        broker.stop(Signal::KILL);
        assert_sound(&mount.at);
        fill_up(&filler);
        broker.start_again();
        client = broker.client();
    }
    for load in &mut loads {
        assert_eq!(load.committed_offset(&mut client), load.acknowledged);
        load.consumed = 0;
        load.consume(&mut client);
        eventually("a commit", || load.commit(&mut client).is_none().then_some(()));
        assert_eq!(load.produce(&mut client), Err(ErrorCode::KafkaStorageError));
    }
    assert_eq!(broker.metrics().sum("ringlog_disk_full", &[]), 1.0);

    let [deleted, trimmed, kept] = &mut loads;
    fill_up(&filler);
    client.delete(&deleted.topic.name);
    kept.assert_resumes(&mut client);
    eventually("a commit", || kept.commit(&mut client).is_none().then_some(()));
    kept.run_until_full(&mut client);
    fill_up(&filler);
    assert_eq!(delete(&mut client, &trimmed.topic, 0, trimmed.acknowledged).1, ErrorCode::None);
    trimmed.assert_resumes(&mut client);
    trimmed.consume(&mut client);
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_disk_filled_under_load_loses_nothing_and_needs_no_restart() {
    fill_under_load(false);
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_broker_that_is_killed_on_a_full_disk_starts_on_it() {
    fill_under_load(true);
}

#[test]
#[ignore = "needs root and a loop device"]
fn metadata_changes_go_on_when_a_disk_without_any_reserve_has_space_again() {
    let (mount, broker) = start(64);
    let mut client = broker.client();
    let filler = mount.at.join("filler");
    client.create("t", 1);
    // Each of these changes needs a new block of the disk.
    let change = |client: &mut Client, number: usize| {
        let replicas =
            format!("leader.replication.throttled.replicas={}0:{number}", "0:0,".repeat(2000));
        crate::configs::set(client, crate::compaction::TOPIC, "t", &[&replicas]);
    };
    std::thread::scope(|scope| {
        let is_told = || !broker.lines_with("cannot be written: retrying").is_empty();
        let mut other = broker.client();
        let changes = scope.spawn(move || (1..).find(|at| (change(&mut other, *at), is_told()).1));
        eventually("the end of the reserve", || {
            fill_up(&filler);
            is_told().then_some(())
        });
        fs::remove_file(&filler).unwrap();
        changes.join().unwrap();
    });
    client.create("afterwards", 1);
}

#[test]
#[ignore = "needs root and a loop device"]
fn retention_frees_a_full_disk_without_its_usual_delays() {
    let (_mount, broker) = start(64);
    let mut client = broker.client();
    let configs = [("segment.bytes", "8388608"), ("retention.bytes", "8388608")];
    let mut load = Load::new(&mut client, "retained", &configs);
    while load.produce(&mut client).is_ok() {}
    load.assert_resumes(&mut client);
}

#[test]
#[ignore = "needs root and a loop device"]
fn compaction_frees_a_full_disk() {
    let (mount, mut broker) = start(64);
    let mut client = broker.client();
    // The compaction lag lets the disk fill before the cleaner starts.
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "4194304"),
        ("min.compaction.lag.ms", "3000"),
    ];
    let topic = create_with(&mut client, "compacted", &configs);
    let mut update = || {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.push(now_ms(), Some(b"key"), Some(&value(0)), &[]);
        client.produce(&topic, 0, builder.finish()).error_code.is_none().then_some(())
    };
    assert!((0..2000).any(|_| update().is_none()), "the disk fills");
    // The cleaner has the lowest priority, and other tests keep the cores busy.
    let deadline = Instant::now() + 2 * TIMEOUT;
    while update().is_none() {
        assert!(Instant::now() < deadline, "compaction frees nothing");
        std::thread::sleep(Duration::from_millis(200));
    }
    broker.stop(Signal::TERM);
    assert_sound(&mount.at);
}

/// The cleaner's copies need the space that the original segments still occupy as `.deleted` files.
#[test]
#[ignore = "needs root and a loop device"]
fn compaction_copies_more_live_records_than_the_disk_has_room_for() {
    let (_mount, broker) = start(64);
    let mut client = broker.client();
    let topic = create_with(&mut client, "mixed", &[("segment.bytes", "1048576")]);
    let mut update = |key: i32| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.push(now_ms(), Some(&key.to_be_bytes()), Some(&value(0)[..100_000]), &[]);
        client.produce(&topic, 0, builder.finish()).error_code.is_none().then_some(())
    };
    // Write 25 MB of distinct keys, then keep updating a single key.
    assert!((0..2000).any(|number| update(number.min(250)).is_none()), "the disk fills");
    let policy = ["cleanup.policy=compact"];
    crate::configs::set(&mut broker.client(), crate::compaction::TOPIC, "mixed", &policy);
    eventually_within(2 * TIMEOUT, "the updates are dropped", || {
        std::thread::sleep(Duration::from_millis(200));
        let free = broker.metrics().sum("ringlog_disk_available_bytes", &[]);
        (free > 10e6).then_some(())
    });
    assert_eq!(broker.lines_with("compaction failed"), [""; 0]);
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_cleaned_segment_that_does_not_fit_leaves_room_for_offsets() {
    let (_mount, broker) = start(64);
    let mut client = broker.client();
    let load = Load::new(&mut client, "live", &[("segment.bytes", "16777216")]);
    commit_offset(&mut client, &load.topic);
    let is_refused = |key: i32| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.push(now_ms(), Some(&key.to_be_bytes()), Some(&value(0)[..100_000]), &[]);
        !client.produce(&load.topic, 0, builder.finish()).error_code.is_none()
    };
    assert!((0..2000).any(is_refused), "the disk fills");
    crate::configs::set(&mut client, crate::compaction::TOPIC, "live", &["cleanup.policy=compact"]);
    let line = eventually_within(2 * TIMEOUT, "an abandoned round", || {
        broker.lines_with("compaction failed").pop()
    });
    assert!(!line.contains("os error"), "it gives up before the disk refuses it: {line}");
    assert_eq!(load.commit(&mut client), ErrorCode::None);
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_full_disk_allows_metadata_changes_and_a_clean_stop_and_keeps_producers_in_order() {
    let (mount, mut broker) = start(96);
    let mut client = broker.client();
    let filler = mount.at.join("filler");
    let topic = client.create("kept", 1);
    client.create("deleted", 1);
    // After a restart, the metadata log has no preallocated space.
    broker.restart(Signal::TERM);
    fill_up(&filler);
    broker.client().delete("deleted");
    fill_up(&filler);
    broker.stop(Signal::TERM);
    assert_eq!(broker.lines_with("stopped cleanly").len(), 1);
    broker.start_again();

    let mut client = broker.client();
    let mut send = |producer, sequence| {
        client.produce(&topic, 0, records::idempotent(producer, 0, sequence, 1)).error_code
    };
    assert_eq!(send(1, 0), ErrorCode::KafkaStorageError);
    fs::remove_file(filler).expect("the filler");
    eventually("another producer", || send(2, 0).is_none().then_some(()));
    // If the refusal is less than 10 seconds old, the next batch gets the same error once.
    let code = send(1, 1);
    assert!(matches!(code, ErrorCode::KafkaStorageError | ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(send(1, 1), ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!([send(1, 0), send(1, 1)], [ErrorCode::None; 2]);
}

fn names_with(dir: &Path, prefix: &str) -> Vec<String> {
    let names = fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with(prefix)).collect()
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_deleted_directory_that_could_not_be_renamed_goes_later_or_at_the_next_start() {
    let (mount, mut broker) = start(64);
    let chattr =
        |flag, dir: &str| run("chattr", [flag, mount.at.join(dir).to_str().unwrap()]).unwrap();
    let mut client = broker.client();
    for name in ["retried", "restarted"] {
        client.create(name, 1);
        chattr("+i", &format!("{name}-0"));
        client.delete(name);
    }
    chattr("-i", "retried-0");
    eventually("the retry", || names_with(&mount.at, "retried").is_empty().then_some(()));
    broker.stop(Signal::KILL);
    chattr("-i", "restarted-0");
    broker.start_again();
    eventually("the removal", || names_with(&mount.at, "restarted").is_empty().then_some(()));
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_file_system_that_turns_read_only_is_reported_and_still_read() {
    let (mount, mut broker) = start(64);
    let mut client = broker.client();
    let at = mount.at.to_str().unwrap();
    let mut loads = ["idle", "busy"].map(|name| Load::new(&mut client, name, &[]));
    for load in &mut loads {
        load.produce(&mut client).expect("a sound disk");
    }
    run("sync", ["-f", at]).unwrap();
    // Inject an error, which ext4 handles like a device error: it remounts read-only.
    let device = run("findmnt", ["-no", "SOURCE", at]).unwrap().trim().replace("/dev/", "");
    fs::write(format!("/sys/fs/ext4/{device}/trigger_fs_error"), "test").expect("a writable /sys");
    let [idle, busy] = &mut loads;
    assert_eq!(busy.produce(&mut client), Err(ErrorCode::KafkaStorageError));
    // Poll, because the HTTP server briefly caches the state from the earlier readiness check.
    let unhealthy = || Some(broker.get("/health")).filter(|(status, _)| *status == 503);
    let (_, body) = eventually("bad health", unhealthy);
    assert!(body.contains("busy-0"), "{body}");
    let (_, described, _) = Cli(broker.address.to_string()).run("topic describe", b"");
    assert!(described.contains("1 offline"), "{described}");
    idle.consume(&mut client);

    broker.stop(Signal::TERM);
    assert!(broker.lines_with("panicked").is_empty());
    mount.remount();
    broker.start_again();
    busy.assert_resumes(&mut broker.client());
    busy.consume(&mut broker.client());
}

#[test]
fn a_rotten_batch_is_refused_to_its_reader_and_logged_once() {
    let dir = Dir::fresh();
    let mut broker = start_in(dir.path());
    let mut client = broker.client();
    let topic = client.create("rotten", 1);
    let records = batch(&[&[b'x'; 5000]]);
    for _ in 0..10 {
        client.append(&topic, 0, records.clone());
    }
    broker.restart(Signal::TERM);
    let path = dir.path().join("rotten-0/00000000000000000000.log");
    let mut bytes = fs::read(&path).unwrap();
    let third = 2 * records.len()..3 * records.len();
    bytes[third.start + 1000] ^= 1;
    fs::write(&path, bytes).unwrap();

    let mut client = broker.client();
    let mut fetch = |offset| {
        let data = client.fetch(&topic, 0, offset);
        (data.error_code, records::read(&data.records.unwrap_or_default()).len())
    };
    assert_eq!(fetch(0), (ErrorCode::None, 2), "the batches before it");
    assert_eq!([fetch(2), fetch(2)], [(ErrorCode::CorruptMessage, 0); 2]);
    assert_eq!(fetch(3), (ErrorCode::None, 7), "the batches behind it");
    eventually("the metric", || {
        (broker.metrics().sum("ringlog_corrupt_reads_total", &[]) >= 2.0).then_some(())
    });
    let lines = broker.lines_with("corrupt segment");
    let [line] = &lines[..] else { panic!("{lines:?}") };
    assert!(
        line.contains(path.to_str().unwrap()) && line.contains(&format!("{third:?}")),
        "{line}"
    );
}

#[test]
#[ignore = "needs root and a loop device"]
fn the_status_of_the_cluster_names_a_full_broker() {
    let (mount, broker) = start(64);
    let mut admin = Admin::connect(&BootstrapServers::new(&broker.address.to_string())).unwrap();
    let mut problem = || admin.confirmed_cluster_status().unwrap().problems.into_iter().next();
    fill_up(&mount.at.join("filler"));
    eventually("the problem", || problem().filter(|it| it.contains("cannot write")));
    fs::remove_file(mount.at.join("filler")).unwrap();
    eventually("a healthy cluster", || problem().is_none().then_some(()));
}
