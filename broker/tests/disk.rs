//! Disk faults. On a full disk the partition returns errors, other partitions are served,
//! acknowledged data survives, and writes resume when there is space. After a failed write-back the
//! partition goes offline, and later serves only what is on disk. While the disk stalls, pending
//! writes hold a bounded share of memory.
//!
//! These tests need root and a loop device to create their own small file systems.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ringlog_client::requests;
use ringlog_testkit::http;
use ringlog_testkit::process::{Signal, run};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorResponse, KEY_GROUP};
use ringlog_wire::api::offset_commit::{self, OffsetCommitRequest, OffsetCommitResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::batch::Batch;

use crate::common::client::{Client, Topic, fetch_request, produce_request};
use crate::common::cluster::Cluster;
use crate::common::exposition::scrape_fresh;
use crate::common::process::Launch;
use crate::common::records::{self, batch};
use crate::common::{Broker, Dir, Options, eventually, wait_until};

/// The disk stays full for this long.
const FULL_FOR: Duration = Duration::from_secs(3);
/// The size of the first topic's record values. It is large so that few requests fill the disk.
const VALUE_BYTES: usize = 200_000;

/// Disables retention. The records have timestamps in 1970, and a full disk triggers retention.
const KEEP: &str = "log.retention.ms=-1";

/// A small file system, which is unmounted on drop.
pub struct Mount {
    image: PathBuf,
    pub at: PathBuf,
}

impl Mount {
    /// Creates and mounts an ext4 file system. `options` are further options of `mkfs.ext4`.
    pub fn new(mebibytes: u64, options: &[&str]) -> Mount {
        let image = Dir::fresh().path().into();
        Mount::backed_by(image, mebibytes, options)
    }

    /// Like [`Mount::new`], with the sparse file of the loop device at `image`.
    fn backed_by(image: PathBuf, mebibytes: u64, options: &[&str]) -> Mount {
        let mount = Mount { image, at: Dir::fresh().path().into() };
        std::fs::create_dir(&mount.at).unwrap();
        std::fs::File::create(&mount.image).unwrap().set_len(mebibytes << 20).unwrap();
        let image = mount.image.display().to_string();
        let at = mount.at.display().to_string();
        run("mkfs.ext4", [&["-q", "-F", "-m", "0"], options, &[&image]].concat()).unwrap();
        run("mount", ["-o", "loop", &image, &at]).expect("root and a loop device");
        mount
    }

    /// Shuts the file system down, so that it answers EIO.
    fn shut_down(&self) {
        ringlog_testkit::process::shut_down_file_system(&self.at).expect("it is ours");
    }

    pub fn remount(&self) {
        let image = self.image.display().to_string();
        let at = self.at.display().to_string();
        eventually("the last file's end", || run("umount", [&at]).ok());
        run("mount", ["-o", "loop", &image, &at]).expect("it was mounted before");
    }
}

/// Freezes a file system, so that all writes to it block until this value is dropped.
struct Frozen<'a>(&'a Mount);

impl Frozen<'_> {
    fn new(mount: &Mount) -> Frozen<'_> {
        run("fsfreeze", ["-f", &mount.at.display().to_string()]).expect("it is ours");
        Frozen(mount)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        run("fsfreeze", ["-u", &self.0.at.display().to_string()]).expect("it was frozen");
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Unmount lazily: the kernel holds a killed broker's files until its io_uring is torn down.
        let _ = run("umount", ["--lazy", &self.at.display().to_string()]);
        let _ = std::fs::remove_dir(&self.at);
        let _ = std::fs::remove_file(&self.image);
    }
}

/// Fills the disk with a file at `path`, leaving about `left` bytes free.
fn fill(path: &Path, left: u64) {
    let target = path.display().to_string();
    let mut bytes = 256 << 20;
    // fallocate fails if the whole size does not fit, so reduce the size until it does.
    while run("fallocate", ["-l", &bytes.to_string(), &target]).is_err() {
        let _ = std::fs::remove_file(path);
        bytes -= 1 << 20;
    }
    std::fs::remove_file(path).expect("it was made");
    run("fallocate", ["-l", &(bytes - left).to_string(), &target]).expect("it fitted before");
}

/// Appends to `path` until the disk has no free block left.
pub fn fill_up(path: &Path) {
    let mut file = std::fs::File::options().create(true).append(true).open(path).expect("an inode");
    for bytes in [1 << 20, 4096] {
        while file.write_all(&vec![0; bytes]).is_ok() {}
    }
}

fn value(n: i64) -> Vec<u8> {
    let mut value = vec![b'x'; VALUE_BYTES];
    value[..8].copy_from_slice(&n.to_be_bytes());
    value
}

/// Produces from offset `first` until the disk is full. Returns the first unacknowledged offset.
fn produce_until_full(client: &mut Client, topic: &Topic, first: i64) -> i64 {
    for n in first..1000 {
        let response = client.produce(topic, 0, batch(&[&value(n)]));
        if !response.error_code.is_none() {
            assert_eq!(response.error_code, ErrorCode::KafkaStorageError, "{response:?}");
            return n;
        }
        assert_eq!(response.base_offset, n);
    }
    panic!("the disk is never full");
}

/// Asserts that all acknowledged records can be read, in order.
fn check_all(client: &mut Client, topic: &Topic, acknowledged: i64) {
    let mut next = 0;
    while next < acknowledged {
        let data = client.fetch_as(12, &fetch_request(topic, &[(0, next)]));
        assert_eq!(data.error_code, ErrorCode::None, "offset {next} of {acknowledged}");
        let read = records::read(&data.records.unwrap());
        assert!(!read.is_empty(), "offset {next} of {acknowledged} is lost");
        for record in read {
            assert_eq!(record.offset, next);
            // Offsets from `acknowledged` on hold later writes, whose values are not checked.
            let is_acknowledged = next < acknowledged;
            assert!(!is_acknowledged || record.value[..8] == next.to_be_bytes(), "at {next}");
            next += 1;
        }
    }
}

/// Retries a produce until it succeeds, and returns its offset. Fails once
/// [`crate::common::TIMEOUT`] has passed since `begun`.
fn resumed(client: &mut Client, topic: &Topic, begun: Instant) -> i64 {
    loop {
        let response = client.produce(topic, 0, batch(&[&value(-1)]));
        if response.error_code.is_none() {
            return response.base_offset;
        }
        assert!(begun.elapsed() < crate::common::TIMEOUT, "{}: {response:?}", topic.name);
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Tries to create a topic. Returns `None` if the broker refuses, as it may on a full disk.
fn create(client: &mut Client, name: &str) -> Option<Topic> {
    client.try_create(name, 1).inspect_err(|told| println!("creating {name}: {told:?}")).ok()
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_dead_disk_makes_an_idle_single_node_unhealthy() {
    let mount = Mount::new(512, &[]);
    let data = Some(mount.at.join("data"));
    let broker = Launch { flags: "--shards 1 --memory 64M", data, ..Launch::default() }.start();
    wait_until("health", || broker.get("/health").0 == 200);
    mount.shut_down();
    wait_until("the problem", || broker.get("/health").1.contains("disk answers with errors"));
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_log_that_is_linked_to_another_volume_survives_a_power_cut_after_a_stop_or_a_recovery() {
    let own = Mount::new(4096, &[]);
    let other = Mount::new(256, &[]);
    let flags = "--shards 1 --memory 64M --durability synced --set log.retention.ms=-1";
    let data = own.at.join("data");
    let mut broker = Launch { flags, data: Some(data.clone()), ..Launch::default() }.start();
    let topic = broker.client().create("linked", 1);
    broker.client().append(&topic, 0, batch(&[&small(0)]));
    broker.stop(Signal::TERM);
    let link = data.join("linked-0");
    run("mv", [&link.display().to_string(), &other.at.display().to_string()]).unwrap();
    std::os::unix::fs::symlink(other.at.join("linked-0"), link).unwrap();
    other.remount();
    broker.start_again();
    for (signal, end) in [(Signal::TERM, 11), (Signal::KILL, 21)] {
        for n in end - 10..end {
            assert_eq!(broker.client().append(&topic, 0, batch(&[&small(n)])), n);
        }
        if signal == Signal::KILL {
            // The recovery removes the journal.
            broker.restart(signal);
        }
        broker.stop(signal);
        other.shut_down();
        other.remount();
        broker.start_again();
        assert_eq!(check_prefix(&mut broker.client(), &topic), end, "{signal:?}");
    }
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_volume_counts_the_writes_of_its_device() {
    let mount = Mount::new(64, &[]);
    let data = ringlog_shard::fs::DataDir::create(&mount.at).unwrap();
    let volume = data.volume().unwrap();
    let before = volume.completed_writes().expect("it has a block device");
    data.replace("file", b"flushed").unwrap();
    assert!(volume.completed_writes() > Some(before));
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_dead_disk_costs_a_node_its_quiet_partitions_and_new_topics() {
    let mount = Mount::new(1024, &[]);
    let mut cluster = Cluster::new();
    std::os::unix::fs::symlink(&mount.at, cluster.data(1)).unwrap();
    for id in 1..=3 {
        cluster.start(id, &[1, 2, 3]);
    }
    cluster.await_healthy(3);
    let cli = cluster.cli(2);
    let quiet = cluster.client(2).create("quiet", 3);
    cli.out("topic create --topic alone --partitions 3 --replication-factor 1");
    let write = |topic: &str, index: i32| {
        cli.feed(&format!("produce --topic {topic} --partition {index}"), b"first\n");
    };
    for index in 0..3 {
        write("quiet", index);
    }

    mount.shut_down();
    let begun = Instant::now();
    for index in 0..3 {
        let leads = |id| cluster.client(id).offset_as(7, &quiet, index, -1).offset == 1;
        wait_until("another leader", || leads(2) || leads(3));
    }
    println!("the other nodes lead after {:?}", begun.elapsed());
    let (status, text) = http::get(cluster.http_address(1), "/health").unwrap();
    assert!(status == 503 && text.contains("disk answers with errors"), "{text}");
    wait_until("the fence", || cluster.tool("status").1.contains("fenced"));
    cli.out("topic create --topic new --partitions 3 --replication-factor 1");
    for index in 0..3 {
        write("new", index);
    }
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_full_disk_stops_producers_and_nothing_else() {
    let mount = Mount::new(192, &[]);
    let filler = mount.at.join("filler");
    let options = Options { set: vec!["log.segment.bytes=4194304", KEEP], ..Options::default() };
    let broker = Broker::start_on(Dir::at(mount.at.join("data")), options);
    let mut client = broker.client();
    let other = client.create("other", 1);
    let topic = client.create("full", 1);
    client.append(&other, 0, batch(&[b"kept"]));
    client.append(&topic, 0, batch(&[&value(0)]));
    fill(&filler, 12 << 20);
    let mut acknowledged = produce_until_full(&mut client, &topic, 1);
    fill_up(&mount.at.join("last"));
    // The disk stays full for a while. Existing records can still be read.
    let begun = Instant::now();
    let mut refused = 0;
    while begun.elapsed() < FULL_FOR {
        let response = client.produce(&topic, 0, batch(&[&value(acknowledged)]));
        if response.error_code.is_none() {
            acknowledged = response.base_offset + 1;
        } else {
            refused += 1;
        }
        let data = client.fetch(&other, 0, 0);
        assert_eq!(records::values(&data.records.unwrap()), [b"kept"]);
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(refused > 10, "there is room for {acknowledged}");
    let late = create(&mut client, "late");
    // Once there is free space again, writes resume without a restart.
    std::fs::remove_file(&filler).expect("the filler");
    std::fs::remove_file(mount.at.join("last")).expect("the rest");
    let begun = Instant::now();
    let next = resumed(&mut client, &topic, begun);
    println!("{acknowledged} acknowledged, writing again after {:?}", begun.elapsed());
    assert!(next >= acknowledged, "nothing acknowledged is overwritten: {next}");
    check_all(&mut client, &topic, acknowledged);
    client.append(&other, 0, batch(&[b"and more"]));
    // The topic is usable now, whether its creation on the full disk succeeded or not.
    let late = late.unwrap_or_else(|| create(&mut client, "late").expect("there is room"));
    resumed(&mut client, &late, begun);
    let broker = broker.restart();
    check_all(&mut broker.client(), &topic, acknowledged);
    // Remove the data directory before unmounting the file system.
    drop(broker);
    drop(mount);
}

/// Consumers can read records that are only in the journal. No other record may take the place of
/// such a record when its segment cannot be written.
#[test]
#[ignore = "needs root and a loop device"]
fn a_full_disk_gives_no_offset_out_twice_in_one_epoch() {
    let mount = Mount::new(192, &[]);
    let filler = mount.at.join("filler");
    let set = vec!["log.segment.bytes=4194304", KEEP];
    let broker =
        Broker::start_on(Dir::at(mount.at.join("data")), Options { set, ..Options::default() });
    let mut client = broker.client();
    let mut reader = broker.client();
    let topic = client.create("full", 1);
    let mut seen = std::collections::BTreeMap::new();
    let mut next = 0;
    let mut read = |from: &mut i64| {
        let data = reader.fetch_as(12, &fetch_request(&topic, &[(0, *from)]));
        let bytes = data.records.unwrap_or_default();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (batch, more) = Batch::parse(rest).expect("whole batches");
            let head = batch.header();
            let value = records::values(&rest[..rest.len() - more.len()]).remove(0);
            let before =
                seen.insert((head.partition_leader_epoch, head.base_offset), value.clone());
            assert!(before.is_none_or(|before| before == value), "two records at {head:?}");
            *from = head.next_offset();
            rest = more;
        }
        data.error_code
    };
    // Fill the disk in one step. If it fills slowly, producers are refused before any write fails.
    fill_up(&filler);
    let mut number = 0;
    let mut append = |client: &mut Client| {
        number += 1;
        client.produce(&topic, 0, batch(&[&value(number)]))
    };
    let mut acknowledged = 0;
    while acknowledged < 1000 {
        let response = append(&mut client);
        if !response.error_code.is_none() {
            break;
        }
        acknowledged = response.base_offset + 1;
        read(&mut next);
    }
    std::fs::remove_file(&filler).expect("the filler");
    let resumed = eventually("writing to go on", || {
        let response = append(&mut client);
        response.error_code.is_none().then_some(response.base_offset)
    });
    println!("{acknowledged} acknowledged, {next} read, it goes on at {resumed}");
    let mut again = 0;
    for _ in 0..50 {
        assert!(append(&mut client).error_code.is_none());
    }
    while again < resumed + 50 {
        assert_eq!(read(&mut again), ErrorCode::None);
    }
    // Remove the data directory before unmounting the file system.
    drop(broker);
    drop(mount);
}

/// A record size that keeps the broker's load low, so that its writes use the page cache.
const SMALL_BYTES: usize = 4000;
/// The most bytes that the broker may acknowledge after the disk has started to fail.
const UNNOTICED_BYTES: usize = 8 << 20;

fn small(n: i64) -> Vec<u8> {
    let mut value: Vec<u8> = (0..SMALL_BYTES).map(|at| (at as i64 * 13 + n) as u8).collect();
    value[..8].copy_from_slice(&n.to_be_bytes());
    value
}

/// Appends until the log fails or has `count_max` records. Returns the number acknowledged.
fn append_until_it_stops(client: &mut Client, topic: &Topic, count_max: i64) -> i64 {
    for n in 0..count_max {
        let response = client.produce(topic, 0, batch(&[&small(n)]));
        if !response.error_code.is_none() {
            assert_eq!(response.error_code, ErrorCode::KafkaStorageError, "{response:?}");
            return n;
        }
        assert_eq!(response.base_offset, n);
    }
    count_max
}

/// Asserts that every record served equals the one that was sent. Returns the number of records.
fn check_prefix(client: &mut Client, topic: &Topic) -> i64 {
    let mut next = 0;
    loop {
        let data = client.fetch_as(12, &fetch_request(topic, &[(0, next)]));
        assert_eq!(data.error_code, ErrorCode::None, "offset {next}");
        let read = records::read(&data.records.unwrap_or_default());
        if read.is_empty() {
            assert_eq!(next, data.high_watermark, "everything below the high watermark is there");
            return next;
        }
        for record in read {
            assert_eq!(record.offset, next);
            assert!(record.value == small(next), "record {next} is not as it was sent");
            next += 1;
        }
    }
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_disk_that_fails_late_stops_the_partition_and_nobody_believes_the_page_cache() {
    // The inner file system claims 400 MiB but lives on one of 64 MiB, so writes fail only at
    // write-back. The options make mkfs write the file system's own metadata up front.
    let bare = ["-O", "^has_journal", "-E", "lazy_itable_init=0"];
    let outer = Mount::new(64, &bare);
    let inner = Mount::backed_by(outer.at.join("image"), 400, &bare);
    let filler = outer.at.join("filler");
    fill(&filler, 16 << 20);
    let broker = Broker::start_on(Dir::at(inner.at.join("data")), Options::default());
    let mut client = broker.client();
    let topic = client.create("late", 1);
    let acknowledged = append_until_it_stops(&mut client, &topic, 16_000);
    println!("{acknowledged} acknowledged");
    let bytes = acknowledged as usize * SMALL_BYTES;
    assert!(bytes < (16 << 20) + UNNOTICED_BYTES, "noticed late: after {bytes} bytes");
    let stopped = client.produce(&topic, 0, batch(&[&small(-1)]));
    assert_eq!(stopped.error_code, ErrorCode::KafkaStorageError, "it stays stopped: {stopped:?}");
    std::fs::remove_file(&filler).expect("the filler");
    let mut broker = broker.restart();
    // Some kernels (7.3) fail every read of data whose write-back failed, until the next mount.
    if std::fs::read(broker.dir().path().join("late-0/00000000000000000000.log")).is_err() {
        let refused = broker.client().fetch(&topic, 0, 0);
        assert_eq!(refused.error_code, ErrorCode::KafkaStorageError, "nothing unread is cut off");
        let dir = broker.stop();
        inner.remount();
        broker = Broker::start_on(dir, Options::default());
    }
    let mut end = check_prefix(&mut broker.client(), &topic);
    println!("{end} on the disk");
    assert!(end <= acknowledged);
    for _ in 0..2 {
        let mut client = broker.client();
        for n in end..end + 100 {
            assert_eq!(client.append(&topic, 0, batch(&[&small(n)])), n);
        }
        broker = broker.restart();
        assert_eq!(check_prefix(&mut broker.client(), &topic), end + 100);
        end += 100;
    }
    // Remove the data directory before unmounting the file systems.
    drop(broker);
    drop(inner);
    drop(outer);
}

/// Builds a request that commits an offset for partition 0, with `metadata_bytes` of metadata.
pub fn commit_request(topic: &Topic, metadata_bytes: usize) -> OffsetCommitRequest {
    requests::offset_commit(GROUP, &topic.name, [0], 1, &"m".repeat(metadata_bytes))
}

pub const GROUP: &str = "readers";
pub const COMMIT_VERSION: i16 = 8;

pub fn committed(client: &mut Client, id: i32) -> ErrorCode {
    let told: OffsetCommitResponse = client.receive(&offset_commit::API, COMMIT_VERSION, id);
    told.topics[0].partitions[0].error_code
}

/// Commits an offset for [`GROUP`], as soon as its coordinator answers.
pub fn commit_offset(client: &mut Client, topic: &Topic) {
    let request = requests::find_coordinator(KEY_GROUP, GROUP);
    eventually("a coordinator", || {
        let _: FindCoordinatorResponse = client.call(&find_coordinator::API, 4, &request);
        let id = client.send(&offset_commit::API, COMMIT_VERSION, &commit_request(topic, 0));
        committed(client, id).is_none().then_some(())
    });
}

#[test]
#[ignore = "needs root and a loop device"]
fn offsets_that_wait_for_the_disk_hold_a_bounded_share_of_memory() {
    let mount = Mount::new(192, &[]);
    // With a journal, a write to the frozen file system could block the shard's own thread.
    let options = Options { http: "127.0.0.1:0", has_journal: false, ..Options::default() };
    let broker = Broker::start_on(Dir::at(mount.at.join("data")), options);
    let mut clients = [broker.client(), broker.client(), broker.client()];
    let topic = clients[0].create("topic", 1);
    commit_offset(&mut clients[0], &topic);
    let held = || {
        let of = [("use", "calls")];
        let page = scrape_fresh(&broker);
        ["ringlog_memory_used_bytes", "ringlog_memory_budget_bytes"].map(|name| page.sum(name, &of))
    };
    let frozen = Frozen::new(&mount);
    let send = |client: &mut Client, metadata_bytes| {
        let request = commit_request(&topic, metadata_bytes);
        client.send(&offset_commit::API, COMMIT_VERSION, &request)
    };
    // The second commit is invalid, but its error response waits until the first commit is durable.
    let first = send(&mut clients[0], 0);
    eventually("the first to wait", || (held()[0] > 0.0).then_some(()));
    let second = send(&mut clients[1], 30_000);
    let others: Vec<i32> = (0..63).map(|_| send(&mut clients[1], 30_000)).collect();
    eventually("the others to be counted", || (held()[0] > 1e6).then_some(()));
    let third = send(&mut clients[2], 100_000);
    let [used, budget] = held();
    assert!(used <= budget + 1e6, "{used} of {budget}");
    drop(frozen);
    assert_eq!(committed(&mut clients[0], first), ErrorCode::None);
    // No commit is refused for lack of memory.
    for id in [second].into_iter().chain(others) {
        assert_eq!(committed(&mut clients[1], id), ErrorCode::OffsetMetadataTooLarge);
    }
    assert_eq!(committed(&mut clients[2], third), ErrorCode::OffsetMetadataTooLarge);
    assert_eq!(held()[0], 0.0);
    let again = send(&mut clients[2], 0);
    assert_eq!(committed(&mut clients[2], again), ErrorCode::None);
    // Remove the data directory before unmounting the file system.
    drop(broker);
    drop(mount);
}

#[test]
#[ignore = "needs root and a loop device"]
fn the_operator_is_told_of_a_full_disk_once_and_of_a_slow_one() {
    let mount = Mount::new(64, &[]);
    let flags = "--shards 1 --memory 64M --set log.retention.ms=-1";
    let data = Some(mount.at.join("data"));
    let broker = Launch { flags, data, ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("full", 1);
    std::fs::write(mount.at.join("filler"), vec![0; 32 << 20]).expect("there is room");
    let free = || broker.metrics().sum("ringlog_disk_free_bytes", &[]);
    eventually("a measurement", || (free() < 32e6).then_some(()));
    produce_until_full(&mut client, &topic, 0);
    let begun = Instant::now();
    while begun.elapsed() < FULL_FOR {
        std::thread::sleep(Duration::from_millis(200));
        let (status, body) = broker.get("/health");
        assert!(status == 503 && body.contains("disk full"), "{body}");
        client.produce(&topic, 0, batch(&[&value(0)]));
    }
    let errors = broker.lines_with("ERROR");
    assert!(matches!(&errors[..], [one] if one.contains("disk full: free space")), "{errors:?}");

    std::fs::remove_file(mount.at.join("filler")).expect("the filler");
    eventually("health", || (broker.get("/health").0 == 200).then_some(()));

    let before = broker.lines_with("slow disk").len();
    std::thread::scope(|scope| {
        let _frozen = Frozen::new(&mount);
        scope.spawn(|| client.append(&topic, 0, batch(&[&value(0)])));
        std::thread::sleep(Duration::from_millis(1500));
    });
    let line = eventually("a line", || broker.lines_with("slow disk").into_iter().nth(before));
    assert!(line.contains("took_ms"), "{line}");
}

#[test]
#[ignore = "needs root and a loop device"]
fn producers_wait_for_the_memory_of_another_shard() {
    // Together these requests need more memory than one shard has.
    const CONNECTIONS: usize = 5;
    const REQUESTS: usize = 15;
    let mount = Mount::new(256, &[]);
    let flags = "--shards 2 --memory 64M --journal-size 0";
    let data = Some(mount.at.join("data"));
    let broker = Launch { flags, data, ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("flooded", 2);
    // For one of the two partitions, most connections are on the other shard.
    for index in 0..2 {
        let mut request = produce_request(-1, &topic, index, records::batch_of_size(900_000));
        request.timeout_ms = 60_000;
        let flood = |mut client: Client| {
            for id in [(); REQUESTS].map(|()| client.send(&produce::API, 10, &request)) {
                let response: ProduceResponse = client.receive(&produce::API, 10, id);
                let result = &response.responses[0].partition_responses[0];
                assert_eq!(result.error_code, ErrorCode::None);
            }
        };
        std::thread::scope(|scope| {
            let clients = [(); CONNECTIONS].map(|()| broker.client());
            let _frozen = Frozen::new(&mount);
            for client in clients {
                scope.spawn(move || flood(client));
            }
            std::thread::sleep(Duration::from_secs(1));
        });
    }
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_first_batch_that_the_disk_refused_is_not_overtaken_by_the_second() {
    let mount = Mount::new(64, &[]);
    let flags = "--shards 1 --memory 64M --set log.retention.ms=-1";
    let data = Some(mount.at.join("data"));
    let broker = Launch { flags, data, ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("full", 1);
    let send = |client: &mut Client, producer, sequence| {
        client.produce(&topic, 0, records::idempotent(producer, 0, sequence, 20_000)).error_code
    };
    fill_up(&mount.at.join("filler"));
    // The first producer's write fails. The second producer finds the log already failed.
    for producer in [1, 2] {
        assert_eq!(send(&mut client, producer, 0), ErrorCode::KafkaStorageError);
    }
    std::fs::remove_file(mount.at.join("filler")).expect("the filler");
    resumed(&mut client, &topic, Instant::now());
    // If the refusal is less than 10 seconds old, the next batch gets the same error once.
    let code = send(&mut client, 2, 20_000);
    assert!(matches!(code, ErrorCode::KafkaStorageError | ErrorCode::OutOfOrderSequenceNumber));
    for producer in [1, 2] {
        assert_eq!(send(&mut client, producer, 20_000), ErrorCode::OutOfOrderSequenceNumber);
        assert_eq!(send(&mut client, producer, 0), ErrorCode::None);
        assert_eq!(send(&mut client, producer, 20_000), ErrorCode::None);
    }
}
