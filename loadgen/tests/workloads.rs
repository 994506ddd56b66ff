//! What the broker receives, and what the consumers read back.

use ringlog_loadgen::measure::hdr_log;
use ringlog_testkit::TemporaryFolder;

use crate::{Broker, CONSUME, assert_has, run};

#[test]
#[ignore = "takes seconds"]
fn what_is_made_in_any_way_is_read_and_checked() {
    for (line, compression) in [
        ("", 0),
        ("--keys uniform:1000 --acks 1 --rate 20k", 0),
        ("--keys zipf:100000:1.1", 0),
        ("--message-bytes 9000 --batch-messages 1000 --inflight 1", 0),
        ("--compression gzip --payload random:0.5", 1),
        ("--compression snappy --keys cycle:50", 2),
        ("--compression lz4 --idempotent=false --payload ../Cargo.lock --batch-bytes 4000", 3),
        ("--compression zstd --partitions-per-request 3 --batch-messages 50", 4),
    ] {
        let broker = Broker::start(1);
        run(&broker, &format!("--topic t --verify --messages 3000 {line}"));
        assert_eq!(broker.state().compressions, [compression].into(), "{line}");
        let read = run(&broker, &format!("{CONSUME} --verify"));
        assert_eq!(read.counts.verification.unwrap().verified, 3000, "{line}");
    }
}

#[test]
fn at_full_load_batches_grow_and_the_buffers_are_not_drained_at_the_end() {
    let broker = Broker::start(1);
    broker.state().delay = std::time::Duration::from_millis(500);
    let report = run(&broker, "keyed --producers 1 --duration 1 --drain 600");
    assert!(report.work.messages > 10 * report.work.batches, "{}", report.text());
    assert!(report.work.requests <= 15 && report.counts.unsent == 0, "{}", report.text());
}

#[test]
fn with_fixed_batches_the_workloads_have_their_shapes() {
    for (name, width, messages, bytes) in [
        ("sticky", 1, 16, 1000..1020),
        ("keyed", 16, 1, 1060..1080),
        ("wide --topics 1", 50, 2, 530..550),
        ("single", 1, 1, 260..280),
        ("lz4", 1, 200, 60..150),
        ("zstd", 1, 200, 40..100),
        ("bulk", 1, 640, 100..111),
    ] {
        let broker = Broker::start(1);
        let line = format!("{name} --fixed-batches --producers 2");
        let work = run(&broker, &format!("{line} --messages {}", 20 * width * messages)).work;
        assert_eq!(broker.state().widths, [width].into(), "{name}");
        assert_eq!(broker.state().batches, vec![messages as u32; 20 * width], "{name}");
        assert!(bytes.contains(&(work.bytes / work.messages)), "{name}: {work:?}");
    }
}

#[test]
fn without_acknowledgements_a_request_ends_when_it_is_written() {
    let report = run(&Broker::start(1), "--topic t --acks 0 --messages 500 --batch-messages 5");
    assert_eq!((report.work.messages, report.work.requests), (500, 100));
}

#[test]
fn messages_linger_until_their_batch_is_full() {
    let broker = Broker::start(1);
    let line = "sticky --producers 1 --partitions 1 --rate 200 --messages 40 --linger-ms 300";
    let latency = run(&broker, line).work.latency.unwrap();
    assert_eq!((latency.count, &broker.state().batches[..]), (40, &[16, 16, 8][..]));
    assert!(latency.max_us >= 300_000.0, "{latency:?}");
}

#[test]
fn transactions_are_committed_and_read() {
    for (transaction_version, produce_version, adds) in [(1, 11, true), (2, 13, false)] {
        let broker = Broker::start(1);
        broker.state().transaction_version = transaction_version;
        let line = "--topic t --transactional 5 --verify --messages 2000 --batch-messages 20 \
                    --groups 1 --isolation read_committed";
        let report = run(&broker, line);
        let versions = broker.state().versions.clone();
        assert!(versions.contains(&("Produce", produce_version)), "{versions:?}");
        assert_eq!(versions.contains(&("AddPartitionsToTxn", 3)), adds, "{versions:?}");
        assert_eq!((broker.state().commits, report.commit_latency.unwrap().count), (20, 20));
        assert_eq!(report.counts.verification.unwrap().verified, 2000);
        assert_eq!(run(&broker, CONSUME).work.messages, 2000, "markers are no messages");
    }
}

#[test]
fn groups_catch_up_with_a_backlog_or_read_it_again_and_again() {
    let broker = Broker::start(1);
    let report = run(&broker, "backlog --backlog 1000000 --partitions 2 --messages 64 --verify");
    assert!((1000..1070).contains(&report.counts.verification.unwrap().verified));
    assert_eq!(report.end_to_end_latency.unwrap().count, 64);
    assert!(report.caught_up_seconds.is_some());
    assert!(run(&broker, "replay --backlog 100k --messages 1000").work.messages >= 1000);
}

#[test]
fn workers_divide_the_load_and_their_results_are_merged() {
    let cpus: Vec<_> =
        ringlog_loadgen::machine::allowed_cpus().iter().take(2).map(usize::to_string).collect();
    let folder = TemporaryFolder::empty();
    let cpus = cpus.join(",");
    let path = folder.path().join("log");
    let line = "--verify --messages 6000 --rate 50k --groups 3 --consumers 3 --spin-micros 0";
    let report =
        run(&Broker::start(2), &format!("{line} --cpus {cpus} --hdr-log {}", path.display()));
    assert!(report.counts.seconds > 0.119, "the workers share the rate");
    assert_eq!(report.counts.verification.unwrap().verified, 18_000);
    let logged = hdr_log::read(&path).unwrap();
    let samples =
        |tag| logged.intervals.iter().filter(|it| it.tag == tag).map(|it| it.latencies.len()).sum();
    assert_eq!(
        [logged.report.work.messages, samples("produce"), samples("end-to-end")],
        [6000, 6000, 18_000]
    );
    folder.write("log", std::fs::read_to_string(&path).unwrap().replace("HISTF", "HISTX"));
    assert_has(&hdr_log::read(&path).unwrap_err().to_string(), "entry 1 is damaged");
}
