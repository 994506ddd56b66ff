//! The journals of real processes. `sim/stories/journal.rs` has the faults of the disk.

use std::fs;

use ringlog_shard::fs::{File, FileOpenMode};
use ringlog_storage::journal::{DIR, LIST};

use crate::common::process::{Launch, Signal};
use crate::common::records::{batch, values};
use crate::common::{Dir, eventually};
use crate::log_tool::{assert_sound, tool};

fn launch(flags: &'static str, dir: &Dir) -> Launch {
    Launch { flags, data: Some(dir.path().into()), ..Launch::default() }
}

#[test]
#[ignore = "takes seconds"]
fn other_shards_replay_many_laps_and_leave_deleted_topics_out() {
    const PARTITIONS: i32 = 20;
    for flags in [
        "--shards 2 --memory 128M --journal-size 256K",
        "--shards 2 --memory 128M --journal-size 256K --durability synced",
    ] {
        let dir = Dir::fresh();
        let mut broker = launch(flags, &dir).start();
        let mut client = broker.client();
        let kept = client.create("kept", PARTITIONS);
        let old = client.create("again", 1);
        let written: Vec<_> = (0..100).map(|number| vec![number; 900]).collect();
        for value in &written {
            client.append_to_all(&kept, 0..PARTITIONS, &batch(&[value]));
            client.append(&old, 0, batch(&[b"old"]));
        }
        client.delete("again");
        let new = client.create("again", 1);
        client.append(&new, 0, batch(&[b"new"]));
        broker.stop(Signal::KILL);
        assert_sound(dir.path());

        let mut broker = launch("--shards 1 --memory 64M", &dir).start();
        assert!(!broker.lines_with("replayed a journal").is_empty());
        let mut client = broker.client();
        for index in 0..PARTITIONS {
            assert!(values(&client.fetch(&kept, index, 0).records.unwrap()) == written);
        }
        assert_eq!(values(&client.fetch(&new, 0, 0).records.unwrap()), [b"new"]);
        broker.stop(Signal::TERM);
        assert!(!dir.path().join(DIR).exists() && !dir.path().join(LIST).exists());
    }
}

#[test]
#[ignore = "needs a file system with direct I/O"]
fn the_replay_waits_for_a_late_write_of_the_killed_broker() {
    let dir = Dir::fresh();
    let mut broker = launch("--shards 1 --memory 64M", &dir).start();
    let mut client = broker.client();
    let topic = client.create("orders", 1);
    client.append(&topic, 0, batch(&[b"first"]));
    client.append(&topic, 0, batch(&[b"second"]));
    broker.stop(Signal::KILL);

    // A write in flight keeps its file open, as this handle does.
    let segment = dir.path().join("orders-0/00000000000000000000.log");
    let in_flight = File::open_direct(&segment, FileOpenMode::Write).unwrap();
    assert!(in_flight.is_direct());
    let broker = launch("--shards 1 --memory 64M", &dir).start_unready();
    eventually("the wait", || broker.lines_with("waiting for the last writes").pop());
    let late = File::open_buffered(&segment, FileOpenMode::Write).unwrap();
    late.write_at(batch(&[b"first"]).len() as u64, &[0; 1000]).unwrap();
    drop(in_flight);
    broker.await_ready();
    let records = broker.client().fetch(&topic, 0, 0).records.unwrap();
    assert_eq!(values(&records), [&b"first"[..], b"second"]);
}

#[test]
fn the_log_tool_tells_of_a_journal_and_of_its_loss() {
    let dir = Dir::fresh();
    launch("--shards 1 --memory 64M", &dir).start().stop(Signal::KILL);
    let (code, lines) = tool("dump", dir.path());
    assert!(code == 0 && format!("{lines:?}").contains("only in this journal"), "{lines:?}");
    fs::remove_dir_all(dir.path().join(DIR)).unwrap();
    assert_eq!(tool("verify", dir.path()).0, 1);
}

#[test]
fn the_log_tool_tells_of_a_missing_segment_whose_records_are_in_a_journal() {
    let dir = Dir::fresh();
    let mut broker = launch("--shards 1 --memory 64M", &dir).start();
    let mut client = broker.client();
    let topic = client.create("orders", 1);
    client.append(&topic, 0, batch(&[b"first"]));
    client.append(&topic, 0, batch(&[b"second"]));
    broker.stop(Signal::KILL);
    fs::remove_file(dir.path().join("orders-0/00000000000000000000.log")).unwrap();
    let (code, lines) = tool("verify", dir.path());
    assert!(code == 1 && format!("{lines:?}").contains("records for segment 0"), "{lines:?}");
}
