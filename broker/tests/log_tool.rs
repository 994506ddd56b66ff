//! Runs `ringlog log dump` and `ringlog log verify` as a user would.
//!
//! `data/kafka-4.3.1` is part of a directory that Apache Kafka wrote, compacted and closed. It has
//! every codec, committed and aborted transactions, tombstones, and groups of both protocols.
//! `data/kafka-4.3.1-compact.txt` is Kafka's `DumpLogSegments --print-data-log` of `compact-0`.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use ringlog_simulation::Random;
use ringlog_testkit::process::run;
use ringlog_wire::batch::{Batch, BatchHeader};
use ringlog_wire::records::GroupRecord;
use serde_json::{Value, json};

use crate::common::Dir;
use crate::common::cli::{outputs, ringlog};
use crate::common::process::{Launch, Signal};
use crate::common::records::{batch, batch_of_size, seal};
use crate::disk::commit_offset;

const KAFKA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/kafka-4.3.1");
const SEGMENT: &str = "compact-0/00000000000000000473.log";
const INDEX: &str = "compact-0/00000000000000000473.index";
const TIMES: &str = "compact-0/00000000000000000473.timeindex";
const ABORTED: &str = "compact-0/00000000000000000473.txnindex";
const PRODUCERS: &str = "compact-0/00000000000000000473.snapshot";
const METADATA: &str = "__cluster_metadata-0/00000000000000000117-0000000002.checkpoint";

fn command(words: &str, path: impl AsRef<Path>) -> Command {
    let mut command = ringlog("log");
    command.args(words.split(' ')).arg(path.as_ref());
    command
}

/// Runs the tool with `--json`. Returns the exit code and the parsed output lines.
pub fn tool(words: &str, path: impl AsRef<Path>) -> (i32, Vec<Value>) {
    let (code, text, errors) = outputs(command(words, path).arg("--json"));
    let lines = text.lines().map(|line| serde_json::from_str(line).expect("JSON"));
    eprint!("{errors}");
    (code, lines.collect())
}

pub fn assert_sound(path: impl AsRef<Path>) {
    let (code, lines) = tool("verify", path);
    assert_eq!(code, 0, "{lines:?}");
}

fn copy_of_kafka() -> Dir {
    let dir = Dir::fresh();
    run("cp", ["-rT", KAFKA, dir.path().to_str().unwrap()]).expect("a copy");
    dir
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).expect("the file");
    change(&mut bytes);
    fs::write(path, bytes).expect("written");
}

fn first_size(segment: &[u8]) -> usize {
    BatchHeader::parse(segment).expect("a batch").size()
}

#[test]
fn a_dump_agrees_with_kafkas() {
    let (code, mut ours) = tool("dump --records", Path::new(KAFKA).join("compact-0"));
    assert_eq!(code, 0);
    ours.retain(|line| line["kind"] != "file");
    let is_entry = |line: &&str| !line.starts_with("Dumping") && !line.starts_with("Log starting");
    let kafkas: Vec<_> =
        include_str!("data/kafka-4.3.1-compact.txt").lines().filter(is_entry).collect();
    assert_eq!(ours.len(), kafkas.len());
    for (our, kafka) in ours.iter().zip(kafkas) {
        // The fields to compare, written as `our_name=kafkaName` where the names differ.
        let names = match our["kind"].as_str().unwrap() {
            "batch" => {
                "base_offset=baseOffset last_offset=lastOffset count position size crc \
                 producer_id=producerId compression=compresscodec max_timestamp=CreateTime"
            }
            "record" if our["type"].is_null() => "offset timestamp=CreateTime key value=payload",
            "record" => "offset type=endTxnMarker",
            "index" => "offset position",
            "timeindex" => "offset timestamp",
            "aborted" => "first_offset=firstOffset last_stable_offset=lastStableOffset",
            _ => "producer_id=producerId producer_epoch=producerEpoch last_sequence=lastSequence",
        };
        for pair in names.split(' ') {
            let (name, label) = pair.split_once('=').unwrap_or((pair, pair));
            let expected = kafka.split(' ').skip_while(|it| *it != format!("{label}:")).nth(1);
            let found = our[name].to_string().replace('"', "");
            assert!(found.eq_ignore_ascii_case(expected.unwrap_or("null")), "{our}\n{kafka}");
        }
    }
}

#[test]
fn the_brokers_own_records_are_decoded() {
    let (code, lines) = tool("dump --records", KAFKA);
    assert_eq!(code, 0);
    let has = |at: &str, value: Value| lines.iter().any(|line| line.pointer(at) == Some(&value));
    assert!(has("/type", json!("SnapshotFooter")));
    assert!(has("/value/name", json!("compact")), "a topic");
    assert!(has("/key/group", json!("classic")), "a committed offset");
    assert!(has("/key/transactional_id", json!("tzstd")));
    assert!(has("/headers", json!([{ "key": "h", "value": "x" }])));
}

#[test]
fn kafkas_group_records_are_written_back_byte_for_byte() {
    let path = Path::new(KAFKA).join("__consumer_offsets-0/00000000000000000000.log");
    let mut rest = &fs::read(path).unwrap()[..];
    while !rest.is_empty() {
        let (batch, after) = Batch::parse(rest).unwrap();
        for record in batch.records().map(Result::unwrap) {
            let decoded = GroupRecord::decode(record.key.unwrap(), record.value).unwrap();
            let mut key = Vec::new();
            let mut value = Vec::new();
            let value = decoded.encode(&mut key, &mut value).then_some(&value[..]);
            assert_eq!((Some(&key[..]), value), (record.key, record.value), "{decoded:?}");
        }
        rest = after;
    }
}

#[test]
fn each_kind_of_damage_is_named_with_its_file() {
    assert_sound(KAFKA);
    let check = |file: &str, expected: &str, change: fn(&mut Vec<u8>)| {
        let dir = copy_of_kafka();
        edit(&dir.path().join(file), change);
        let (code, lines) = tool("verify", dir.path());
        let names_it = |line: &Value| {
            line["kind"] == "damage"
                && line["what"].as_str().unwrap().contains(expected)
                && dir.path().join(file).starts_with(line["path"].as_str().unwrap())
        };
        assert!(code == 1 && lines.iter().any(names_it), "{file}, {expected}: {lines:?}");
    };
    check(SEGMENT, "crc32c", |bytes| bytes[70] ^= 1);
    check(SEGMENT, "leader epoch 1", |bytes| bytes[15] = 1);
    check(SEGMENT, "batch format", |bytes| bytes[16] = 7);
    check(SEGMENT, "batch length", |bytes| bytes[8] = 0x7f);
    check(SEGMENT, "or higher", |bytes| bytes[6] = 0);
    check(SEGMENT, "the batch needs", |bytes| _ = bytes.pop());
    check(SEGMENT, "zero bytes", |bytes| bytes.resize(8192, 0));
    check(SEGMENT, "was flushed up to", |bytes| bytes.truncate(first_size(bytes)));
    check(SEGMENT, "record 1", |bytes| {
        bytes.truncate(first_size(bytes));
        bytes[60] += 1;
        seal(bytes);
    });
    check(INDEX, "has position", |bytes| bytes[7] ^= 1);
    check(INDEX, "past the end", |bytes| bytes[12] = 1);
    check(INDEX, "cut short", |bytes| _ = bytes.pop());
    check(TIMES, "has timestamp", |bytes| bytes[7] ^= 1);
    check(TIMES, "largest timestamp", |bytes| bytes.truncate(12));
    check(ABORTED, "is missing", |bytes| bytes.truncate(34));
    check(ABORTED, "no aborted transaction", |bytes| bytes[9] ^= 1);
    check(PRODUCERS, "CRC", |bytes| bytes[20] ^= 1);
    check(METADATA, "footer", |bytes| bytes.truncate(first_size(bytes)));
    check(METADATA, "header", |bytes| *bytes = bytes.split_off(first_size(bytes)));
    let dir = copy_of_kafka();
    fs::remove_dir_all(dir.path().join("compact-0")).expect("removed");
    assert_eq!(tool("verify", dir.path()).0, 1);
}

#[test]
fn what_a_crash_leaves_is_no_damage_but_a_flipped_bit_in_it_is() {
    let dir = Dir::fresh();
    // This test damages segments, so they must have all records. `journal.rs` has the other case.
    let flags = "--shards 1 --memory 64M --journal-size 0 --set offsets.topic.num.partitions=1 \
                 --set log.segment.bytes=1048576";
    let mut broker = Launch { flags, data: Some(dir.path().into()), ..Launch::default() }.start();
    let mut client = broker.client();
    let rolled = client.create("rolled", 1);
    let short = client.create("short", 1);
    commit_offset(&mut client, &rolled);
    for _ in 0..30 {
        client.append(&rolled, 0, batch_of_size(100_000));
    }
    client.append(&short, 0, batch(&[&[0xff; 600]]));
    broker.stop(Signal::KILL);
    assert_sound(dir.path());

    let metadata = dir.path().join("__cluster_metadata-0/00000000000000000000.log");
    let intact = fs::read(&metadata).unwrap();
    edit(&metadata, |bytes| bytes[100..].fill(0));
    assert_eq!(tool("verify", &metadata).0, 1, "it looks torn, but the start had flushed it");
    fs::write(&metadata, intact).unwrap();

    let segment = dir.path().join("short-0/00000000000000000000.log");
    let (_, lines) = tool("dump --records", &segment);
    assert_eq!(lines[2]["value"], json!({ "hex": "ff".repeat(600) }));
    assert_eq!(lines[3]["kind"], "zeros");
    edit(&segment, |bytes| bytes[600] ^= 1);
    assert_eq!(tool("verify", &segment).0, 1);
    edit(&segment, |bytes| bytes[512..].fill(0));
    let (code, lines) = tool("verify", &segment);
    assert_eq!((code, &lines[0]["kind"]), (0, &json!("note")), "a torn write");

    broker.start_again();
    broker.stop(Signal::TERM);
    assert_sound(dir.path());
}

#[test]
#[ignore = "takes seconds"]
fn hostile_files_cause_no_panic() {
    let dir = copy_of_kafka();
    let mut random = Random::new(24);
    for _ in 0..40 {
        for (name, _) in dir.files() {
            let mut bytes = fs::read(Path::new(KAFKA).join(&name)).unwrap();
            let mut from = 0;
            // Corrupt each batch and fix its CRC, so that the tool goes on to parse the records.
            while from < bytes.len() {
                let size = BatchHeader::parse(&bytes[from..]).ok().map(|header| header.size());
                let size = size.filter(|size| from + size <= bytes.len());
                let to = size.map_or(bytes.len(), |size| from + size);
                let at = from + random.index(to - from);
                let end = to.min(at + random.pick(&[1, 1, 4, 8]));
                bytes[at..end].fill(random.pick(&[0, 1, 0x7f, 0x80, 0xff]));
                if size.is_some() {
                    seal(&mut bytes[from..to]);
                }
                from = to;
            }
            fs::write(dir.path().join(name), bytes).unwrap();
        }
        assert_eq!([tool("dump --records", dir.path()).0, tool("verify", dir.path()).0], [1, 1]);
    }
}

#[test]
fn a_closed_pipe_is_quiet_and_a_wrong_path_is_not() {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let output = command("dump --records", KAFKA).stdout(Stdio::from(writer)).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    for wrong in ["missing", "meta.properties", ".."] {
        assert_eq!(tool("verify", Path::new(KAFKA).join(wrong)).0, 2, "{wrong}");
    }
}
