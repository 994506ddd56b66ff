//! What requests cost when they cross between shards, and how evenly the shards share the work.

use ringlog_testkit::metrics::Page;

use crate::common::process::{Launch, Process};
use crate::common::records::{batch, batch_of_size};
use crate::common::wait_until;

const COPIED: &str = "ringlog_shard_copied_bytes_total";
const CONNECTIONS: &str = "kafka_server_socketservermetrics_connections";

/// Starts a broker whose shards share the machine's cores.
fn start(flags: &'static str) -> Process {
    Launch { flags, ..Launch::default() }.start()
}

/// The values of a metric for four shards, which `label` tells apart.
fn by_shard(page: &Page, name: &str, label: &str) -> Vec<f64> {
    (0..4).map(|shard| page.sum(name, &[(label, &shard.to_string())])).collect()
}

#[test]
#[ignore = "needs io_uring"]
fn a_large_request_is_copied_only_into_the_logs() {
    let broker = start("--shards 4 --memory 512M --io-backend io_uring");
    let mut client = broker.client();
    let topic = client.create("t", 16);
    let small = batch_of_size(60_000);
    let large = batch_of_size(900_000);
    for index in 0..16 {
        client.append_to_all(&topic, 0..16, &small);
        client.append(&topic, index, large.clone());
    }
    let sent = (16 * (16 * small.len() + large.len())) as f64;
    let page = broker.metrics();
    let copied = |to| page.sum(COPIED, &[("to", to)]) / sent;
    // The beginning of a request arrives before its size is known, so that part is copied.
    assert!(copied("buffer") + copied("bus") < 0.3, "{} {}", copied("buffer"), copied("bus"));
    assert!((0.5..=1.0).contains(&copied("log")), "{}", copied("log"));
    for index in 0..16 {
        let stored = client.fetch(&topic, index, 0).records.unwrap();
        assert!(stored[16..small.len()] == small[16..]);
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_request_costs_one_message_and_one_answer_for_each_shard_that_it_touches() {
    const REQUESTS: usize = 200;
    for (flags, shards) in [("--shards 2 --memory 128M", 2), ("--shards 8 --memory 512M", 8)] {
        let broker = start(flags);
        let mut client = broker.client();
        let topic = client.create("t", 64);
        client.append_to_all(&topic, 0..64, &batch(&[b"first"]));
        let messages = || broker.metrics().sum("ringlog_shard_bus_messages_total", &[]);
        let before = messages();
        let began = std::time::Instant::now();
        for _ in 0..REQUESTS {
            client.append_to_all(&topic, 0..64, &batch(&[b"more"]));
        }
        // The shards also report to each other a few times a second.
        let reports = (began.elapsed().as_secs_f64() + 1.0) * 10.0 * shards as f64;
        let each = (messages() - before - reports) / REQUESTS as f64;
        assert!(each <= 2.0 * (shards - 1) as f64, "{each} messages with {shards} shards");
    }
}

#[test]
fn connections_and_leaders_are_spread_over_the_shards() {
    let broker = start("--shards 4 --memory 256M");
    let mut clients: Vec<_> = (0..40).map(|_| broker.client()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        client.create(&format!("t{number}"), 1);
    }
    wait_until("10 leaders each", || {
        by_shard(&broker.metrics(), "ringlog_shard_leaders", "shard") == [10.0; 4]
    });
    let connections = by_shard(&broker.metrics(), CONNECTIONS, "networkprocessor");
    assert!(connections.iter().all(|count| *count > 0.0), "{connections:?}");
}

#[test]
#[ignore = "needs gdb"]
fn the_report_of_a_failed_test_has_the_stack_of_each_shard() {
    let report = start("--shards 2 --memory 128M").stacks();
    for shard in ["shard-0", "shard-1"] {
        assert!(report.contains(&format!("  {shard}: ")), "{report}");
        let stack = report.split("\nThread ").find(|it| it.contains(&format!("\"{shard}\"")));
        assert!(stack.is_some_and(|it| it.contains("host_bare::run")), "{report}");
    }
}

#[test]
fn an_operator_can_tell_the_threads_of_many_shards_apart() {
    let broker = start("--shards 12 --memory 768M");
    let threads = broker.task().threads().unwrap();
    let names: Vec<String> = threads.iter().map(|it| it.read("comm").trim().into()).collect();
    let shards = (0..12).map(|shard| format!("shard-{shard}"));
    for expected in shards.chain(["controller-0".into(), "membership-0".into()]) {
        let count = names.iter().filter(|name| **name == expected).count();
        assert_eq!(count, 1, "{expected} among {names:?}");
    }
}

#[test]
#[ignore = "takes seconds"]
fn busy_shards_keep_their_records_in_the_memory_of_the_idle_ones() {
    let broker = start("--shards 16 --memory 1G");
    let mut client = broker.client();
    let topic = client.create("t", 3);
    let batch = batch_of_size(900_000);
    for _ in 0..90 {
        (0..3).for_each(|index| _ = client.append(&topic, index, batch.clone()));
    }
    for (index, offset) in (0..3).flat_map(|index| (0..90).map(move |offset| (index, offset))) {
        assert!(client.fetch(&topic, index, offset).records.unwrap().len() >= batch.len());
    }
    assert_eq!(broker.metrics().sum("ringlog_disk_bytes_total", &[("op", "read")]), 0.0);
}

#[test]
#[ignore = "takes seconds"]
fn the_commands_move_a_partition_and_show_the_busiest_ones() {
    let broker = start("--shards 2 --memory 128M");
    let mut client = broker.client();
    let topic = client.create("orders", 2);
    let cluster = |arguments: &str| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_ringlog"));
        command.args(["cluster", "--bootstrap-server", &broker.address.to_string()]);
        let output = command.args(arguments.split(' ')).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for (arguments, expected) in [
        ("orders 0 1", "Broker 1 has orders-0 on shard 1."),
        ("orders 1 1", "Broker 1 has orders-1 on shard 1."),
        ("orders 1 2", "that broker has no such shard"),
        ("orders 2 1", "there is no such partition"),
        ("orders 1 1 --broker 2", "broker 2 is not running"),
    ] {
        let output = cluster(&format!("move-to-shard {arguments}"));
        assert!(output.contains(expected), "{output}");
    }
    assert_eq!(broker.metrics().sum("ringlog_shard_moves_total", &[("shard", "1")]), 1.0);
    wait_until("the busier partition is named first", || {
        client.append(&topic, 0, batch(&[b"small"]));
        client.append(&topic, 1, batch_of_size(100_000));
        let output = cluster("shards");
        let last = output.lines().last().unwrap_or_default();
        last.split_once("orders-1 (").is_some_and(|(_, rest)| rest.contains("orders-0 ("))
    });
}
