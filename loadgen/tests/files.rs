//! Workload files, and options that are refused.

use ringlog_loadgen::options::RunOptions;
use ringlog_loadgen::workload::{BUILT_IN, resolve};
use ringlog_testkit::TemporaryFolder;

use crate::{assert_has, words};

#[test]
fn options_override_a_file_and_batches_are_fixed_only_on_request() {
    for (name, _) in BUILT_IN {
        resolve(&[], &words(name)).unwrap();
    }
    let shape = |line| {
        let producing = resolve(&["--producers=1"], &words(line)).unwrap().producing;
        (producing.producers, producing.rate, producing.batch_messages, producing.linger_ms)
    };
    assert_eq!(shape("single"), (50, 0, None, 0.0));
    assert_eq!(shape("single --fixed-batches"), (50, 0, Some(1), 5.0));
    assert_eq!(shape("single --rate 1.5M --producers 3"), (3, 1_500_000, None, 0.0));
    assert_eq!(shape("keyed --linger-ms 1"), (50, 0, None, 1.0));
    assert_eq!(shape("fanout --rate 0 --batch-messages 3"), (20, 0, Some(3), 5.0));
}

#[test]
fn times_have_units_and_options_have_the_names_of_kafkas_clients() {
    let parsed = |line: &str| {
        let options = resolve(&[], &words(line)).unwrap();
        format!("{:?}", RunOptions { workload: None, ..options })
    };
    let folder = TemporaryFolder::empty();
    let file = folder.write("a.toml", "fetch.min.bytes = 9\nduration = \"2m\"");
    for (typed, plain) in [
        ("--duration 1m30s --warmup 500ms --drain 1.5s", "--duration 90 --warmup 0.5 --drain 1.5"),
        ("keyed --linger.ms 20ms --acks -1", "keyed --linger-ms 20"),
        (
            "keyed --batch.size=99 --compression.type lz4",
            "keyed --batch-bytes 99 --compression lz4",
        ),
        (file.to_str().unwrap(), "--min-bytes 9 --duration 120"),
    ] {
        assert_eq!(parsed(typed), parsed(plain));
    }
}

#[test]
fn a_file_of_the_openmessaging_benchmark_is_read() {
    let folder = TemporaryFolder::empty();
    std::fs::create_dir(folder.path().join("payload")).unwrap();
    folder.write("payload/a", "0123456789");
    let text = "# A comment.\nname: 3 topics / 1 KB\ntopics: 3\npartitionsPerTopic: 16\n\
        keyDistributor: \"KEY_ROUND_ROBIN\"\npayloadFile: \"payload/a\"\nproducersPerTopic: 4\n\
        subscriptionsPerTopic: 2\nconsumerPerSubscription: 5\nproducerRate: 50000\n\
        consumerBacklogSizeGB: 1\ntestDurationMinutes: 15\n";
    let it = resolve(&[], &[folder.write("load.yaml", text).display().to_string()]).unwrap();
    assert_eq!((it.topics.count, it.topics.partitions, it.topics.per_topic), (3, 16, true));
    assert_eq!(
        (it.consuming.groups, it.consuming.consumers, it.consuming.backlog),
        (2, 5, 1 << 30)
    );
    assert_eq!((it.producing.rate, it.warmup, it.duration), (50_000, 60.0, Some(900.0)));
    assert_eq!(it.producing.keys, "cycle:10000".parse().unwrap());
    assert_eq!(it.producing.payload.unwrap().values(0).unwrap().nth(1).unwrap(), b"0123456789");
}

#[test]
fn a_file_that_windows_has_saved_is_read_alike() {
    let folder = TemporaryFolder::empty();
    for (name, text) in [("a.yaml", "topics: 3\nproducerRate: 7\n"), ("a.toml", "rate = 7\n")] {
        let read = |bytes: &[u8]| {
            format!(
                "{:?}",
                resolve(&[], &[folder.write(name, bytes).display().to_string()]).unwrap()
            )
        };
        let saved = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
        let wide = Vec::from_iter(saved.encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(read(saved.as_bytes()), read(text.as_bytes()));
        assert_eq!(read(&wide), read(text.as_bytes()));
    }
}

#[test]
fn what_is_wrong_in_a_file_is_named() {
    let folder = TemporaryFolder::empty();
    for (name, text, expected) in [
        ("a.toml", "partitons = 3", "a.toml: unknown key `partitons`"),
        ("a.toml", "[fixed-batches]\nlinger = 3", "unknown key `linger`"),
        ("a.toml", "[full-load]\nbatch-messages = 3", "rename the table"),
        ("a.toml", "partitions = \"many\"", "invalid value 'many' for '--partitions"),
        ("a.toml", "topic = \"orders\"", "`topic` can only be given on the command line"),
        ("a.toml", "bootstrap.servers = \"a:1\"", "can only be given on the command line"),
        ("a.yaml", "producerRat: 5", "unknown key `producerRat`"),
        ("a.toml", "payload = \"/etc/passwd\"", "with --payload instead"),
        ("a.yaml", "payloadFile: etc/passwd", "in the folder `payload`"),
        ("a.yaml", "topics: many", "`topics`: expected a whole number"),
        ("a.yaml", "payloadFile: none.data", "has none.data"),
    ] {
        let error = resolve(&[], &[folder.write(name, text).display().to_string()]).unwrap_err();
        assert_has(&error.to_string(), expected);
    }
}

#[test]
fn options_that_contradict_each_other_are_refused() {
    for (line, expected) in [
        ("stiky", "lists the built-in workloads"),
        ("--linger-ms 5 --batch-messages 4", "cannot be used with"),
        ("--partitions-per-request 4", "needs --batch-messages"),
        ("burst --fixed-batches", "needs a workload with that table"),
        ("keyed --fixed-batches --linger-ms 1", "excludes --linger-ms"),
        ("keyed --fixed-batches --keys zipf:1000", "load the partitions unevenly"),
        ("--transactional 0", "invalid value '0'"),
        ("--transactional 1 --acks 1", "--transactional needs idempotence"),
        ("--idempotent --inflight 6", "an --inflight of at most 5"),
        ("--transactional 1 --verify --ack-log x", "--ack-log needs"),
        ("--verify --message-bytes 35", "--message-bytes: expected 36 to"),
        ("--batch-messages 9999 --message-bytes 99999", "the bytes of one request"),
        ("--consumers 0", "--consumers: expected 1 to"),
        ("--verify --groups 2 --check-acks x", "--check-acks needs"),
        ("--groups 1 --acks 0", "consumers need --acks 1 or all"),
        ("--groups 1 --repeat", "--repeat cannot be combined"),
        ("--producers 0", "--producers or --groups"),
        ("--warmup=-0.5", "expected a number of 0 or more"),
        ("--warmup=NaN", "expected a number of 0 or more"),
        ("--rate 5x", "expected a number such as"),
        ("--cpus 99999", "may not run on CPU 99999"),
    ] {
        assert_has(&resolve(&[], &words(line)).unwrap_err().to_string(), expected);
    }
}
