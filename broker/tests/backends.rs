//! The choice between io_uring and epoll. A real seccomp filter takes io_uring away from the
//! processes that these tests start. The program `without-io-uring` does that for all tests.

use ringlog_testkit::process::{as_ordinary_user, everything_of};

use rustix::io::Errno;

use crate::common::Dir;
use crate::common::cli::ringlog;
use crate::common::client::{Client, Topic};
use crate::common::process::{Launch, Process, Signal};
use crate::common::records::{self, batch};

/// Runs `test` on a thread whose child processes get `errno` from io_uring.
fn without_io_uring(errno: Errno, test: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            ringlog_shard::uring::forbid(errno.raw_os_error()).expect("a seccomp filter");
            test();
        });
    });
}

fn launch(flags: &'static str) -> Process {
    Launch { flags, ..Launch::default() }.start()
}

/// Asserts that the start line and the metric name `backend`. Returns the warnings about io_uring.
fn assert_runs_on(broker: &Process, backend: &str) -> Vec<String> {
    assert_eq!(broker.metrics().get("ringlog_io_backend_info", &[("backend", backend)]), Some(1.0));
    let line = broker.lines_with("serving").concat();
    assert!(line.contains(&format!("io_backend=\"{backend}\"")), "{line}");
    broker.lines_with("WARN").into_iter().filter(|line| line.contains("io_uring")).collect()
}

/// Runs `ringlog` to its end. Returns whether it succeeded, and what it printed.
fn run(arguments: &str) -> (bool, String) {
    let dir = Dir::fresh();
    let flags = format!("{arguments} --shards 1 --http-listen none --data-dir");
    everything_of(ringlog(&flags).arg(dir.path())).unwrap()
}

/// Record `n` of a partition. Large records, which are received and written directly, alternate
/// with small ones.
fn value(partition: i32, n: i64) -> Vec<u8> {
    let bytes = if n % 2 == 0 { 600_000 } else { 100 };
    (0..bytes).map(|at| (at / 7 + n + i64::from(partition)) as u8).collect()
}

fn assert_has_records(client: &mut Client, topic: &Topic, partition: i32, count: i64) {
    for n in 0..count {
        let read = records::read(&client.fetch(topic, partition, n).records.unwrap());
        assert!(read[0].value == value(partition, n), "record {n} of partition {partition}");
    }
}

#[test]
#[ignore = "takes seconds"]
fn acknowledged_records_survive_a_kill_on_epoll() {
    for flags in [
        "--io-backend epoll --shards 2 --memory 128M --set log.segment.bytes=1048576",
        "--io-backend epoll --shards 2 --memory 128M --durability synced",
        "--io-backend epoll --shards 1 --memory 64M --io buffered --fetch-path zerocopy",
    ] {
        let mut broker = launch(flags);
        assert_eq!(assert_runs_on(&broker, "epoll"), [""; 0], "a choice needs no warning");
        let mut client = broker.client();
        let topic = client.create("kept", 2);
        for (n, partition) in (0..6).flat_map(|n| [(n, 0), (n, 1)]) {
            assert_eq!(client.append(&topic, partition, batch(&[&value(partition, n)])), n);
        }
        broker.restart(Signal::KILL);
        for partition in 0..2 {
            assert_has_records(&mut broker.client(), &topic, partition, 6);
        }
        broker.stop(Signal::TERM);
        assert_eq!(broker.lines_with("stopped cleanly").len(), 1, "{flags}");
    }
}

#[test]
fn a_broker_without_io_uring_warns_once_and_serves() {
    for errno in [Errno::PERM, Errno::NOSYS, Errno::INVAL, Errno::NOMEM] {
        without_io_uring(errno, || {
            let broker = launch("--shards 2 --memory 128M");
            let [warning] = &assert_runs_on(&broker, "epoll")[..] else { panic!("one warning") };
            assert!(warning.contains("more processor time"), "{warning}");
            assert!(warning.contains(&format!("(os error {})", errno.raw_os_error())), "{warning}");
            assert_eq!(broker.lines_with("glommio"), [""; 0]);
            let mut client = broker.client();
            let topic = client.create("served", 1);
            client.append(&topic, 0, batch(&[&value(0, 0)]));
            assert_has_records(&mut client, &topic, 0, 1);
        });
    }
}

#[test]
fn a_broker_that_must_use_io_uring_does_not_start_without_it() {
    without_io_uring(Errno::NOSYS, || {
        for arguments in ["--io-backend io_uring", "check --io-backend io_uring"] {
            let (has_succeeded, text) = run(arguments);
            assert!(!has_succeeded && text.contains("a seccomp profile that allows"), "{text}");
        }
    });
}

#[test]
fn check_names_the_backend() {
    without_io_uring(Errno::PERM, || {
        for (arguments, line) in [
            ("check", "slow  I/O backend: found epoll, expected io_uring"),
            ("check --io-backend epoll", "ok    I/O backend: found epoll"),
        ] {
            let (has_succeeded, text) = run(arguments);
            assert!(has_succeeded && text.contains(line), "{text}");
        }
    });
}

#[test]
#[ignore = "needs io_uring"]
fn io_uring_is_the_default_where_it_works() {
    assert_eq!(assert_runs_on(&launch("--shards 1 --memory 64M"), "io_uring"), [""; 0]);
    assert!(run("check").1.contains("ok    I/O backend: found io_uring"));
}

/// The memory of a broker's rings. Only some kernels count it as locked memory.
fn ring_bytes(broker: &Process) -> usize {
    let maps = broker.task().read("maps");
    let ranges = maps.lines().filter(|it| it.ends_with("[io_uring]")).map(|line| {
        let mut addresses = line.split(['-', ' ']).map(|it| usize::from_str_radix(it, 16).unwrap());
        addresses.next().unwrap()..addresses.next().unwrap()
    });
    ranges.map(|range| range.len()).sum()
}

#[test]
#[ignore = "needs root and io_uring"]
fn an_ordinary_user_runs_many_shards_on_io_uring_and_is_told_once_what_to_raise() {
    for (nodes, flags) in [(1, "--shards 64 --memory 2G"), (3, "--shards 8 --memory 256M")] {
        let launch = Launch { flags, wrapper: as_ordinary_user().leak(), ..Launch::default() };
        for mut broker in Vec::from_iter((0..nodes).map(|_| launch.clone().start())) {
            let topic = broker.client().create("kept", 1);
            broker.client().append(&topic, 0, batch(&[&value(0, 0)]));
            assert_eq!(broker.lines_with("ulimit -l").len(), 1, "{flags}");
            assert!((1..=2 << 20).contains(&ring_bytes(&broker)), "{}", ring_bytes(&broker));
            broker.restart(Signal::KILL);
            assert_eq!(assert_runs_on(&broker, "io_uring"), [""; 0], "{flags}");
            assert_eq!(broker.lines_with("plain threads"), [""; 0], "{flags}");
            assert_has_records(&mut broker.client(), &topic, 0, 1);
        }
    }
}
