//! A consumer on this host gets the broker's own pages, and may keep them for as long as it likes.

use std::fs::File;
use std::io::Read;
use std::net::{SocketAddr, TcpStream};

use ringlog_shard::net;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{self, CreateTopicsRequest, CreateTopicsResponse};
use ringlog_wire::api::delete_records::HIGH_WATERMARK;
use ringlog_wire::api::fetch;
use rustix::io::retry_on_intr;
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, pipe, splice};

use crate::cluster::on_broker_2;
use crate::common::client::{Client, Topic, fetch_request};
use crate::common::cluster::Cluster;
use crate::common::exposition::Page;
use crate::common::process::{Launch, Signal};
use crate::common::records::{batch, values};
use crate::common::{TIMEOUT, eventually, wait_until};

const MEMORY_BYTES: usize = 128 << 20;
const VALUE_BYTES: usize = 400_000;

/// Moves the response with the batch at `offset` into a pipe, without reading it.
fn hold(broker: SocketAddr, topic: &Topic, offset: i64) -> File {
    let mut socket = net::connect(broker, TIMEOUT).unwrap();
    let mut request = fetch_request(topic, &[(0, offset)]);
    request.topics[0].partitions[0].partition_max_bytes = 1;
    Client::of(socket.try_clone().unwrap()).send(&fetch::API, 12, &request);
    let mut size = [0; 4];
    socket.read_exact(&mut size).unwrap();
    let (reader, writer) = pipe().unwrap();
    fcntl_setpipe_size(&writer, 1 << 20).unwrap();
    let mut left = u32::from_be_bytes(size) as usize;
    while left > 0 {
        let flags = SpliceFlags::empty();
        left -= retry_on_intr(|| splice(&socket, None, &writer, None, left, flags)).unwrap();
    }
    reader.into()
}

/// Reads the response in `pipe`, which must have a record with this `value`.
#[track_caller]
fn assert_has(mut pipe: File, value: &[u8]) {
    let mut response = Vec::new();
    pipe.read_to_end(&mut response).unwrap();
    let start = response.windows(100).position(|it| it == &value[..100]).unwrap();
    assert!(response[start..].starts_with(value), "the held record has changed");
}

#[test]
#[ignore = "needs io_uring and huge pages"]
fn held_records_outlast_their_deletion_a_move_and_ten_turnovers_of_the_cache() {
    // With spare memory, the pages are also parked and recycled.
    let flags = "--shards 2 --memory 96M --spare-memory 32M --io-backend io_uring";
    let broker = Launch { flags, ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("orders", 1);
    let filler = batch(&[&[0; VALUE_BYTES]]);
    let mut pipes = Vec::new();
    for shard in [1, 0] {
        // A log takes large chunks only once it is busy.
        (0..4).for_each(|_| _ = client.append(&topic, 0, filler.clone()));
        let value = vec![shard + 1; VALUE_BYTES];
        let offset = client.append(&topic, 0, batch(&[&value]));
        pipes.push((hold(broker.address, &topic, offset), value));

        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_ringlog"));
        command.args(["cluster", "--bootstrap-server", &broker.address.to_string()]);
        command.args(["move-to-shard", "orders", "0", &shard.to_string()]);
        assert!(command.output().unwrap().status.success());
        for _ in 0..5 {
            for _ in 0..MEMORY_BYTES / VALUE_BYTES {
                client.append(&topic, 0, filler.clone());
            }
            let all = client.delete_records(&topic, 0, HIGH_WATERMARK);
            assert_eq!(all.error_code, ErrorCode::None);
        }
    }
    assert!(broker.metrics().sum("ringlog_shard_moves_total", &[]) >= 1.0);
    let held = || broker.metrics().sum("ringlog_spliced_held_bytes", &[]);
    wait_until("the pipes' pages are counted", || held() > 0.0);

    for (pipe, value) in pipes {
        assert_has(pipe, &value);
    }
    wait_until("the pages are free", || held() == 0.0);
}

#[test]
#[ignore = "needs io_uring and huge pages"]
fn held_records_outlast_their_truncation_and_the_records_that_take_their_offsets() {
    let mut cluster = Cluster::new();
    cluster.session_ms = 4000;
    cluster.start(1, &[1]);
    cluster.start_broker(2);
    cluster.start_broker(3);
    let mut creatable = on_broker_2("orders");
    creatable.assignments[0].broker_ids.push(3);
    let request = CreateTopicsRequest { topics: vec![creatable], ..Default::default() };
    let created: CreateTopicsResponse = cluster.client(1).call(&create_topics::API, 7, &request);
    let topic = Topic { name: "orders".into(), id: created.topics[0].topic_id };
    let settings = "unclean.leader.election.enable=true min.insync.replicas=1";
    cluster.cli(1).out(&format!("settings set --topic orders {settings}"));
    let append = |client: &mut Client, value: &[u8]| {
        eventually("a write", || {
            let response = client.produce(&topic, 0, batch(&[value]));
            response.error_code.is_none().then_some(response.base_offset)
        })
    };

    // Only broker 2 gets the record that a consumer holds.
    cluster.running.remove(&3).expect("it runs").terminate().expect("a clean stop");
    let mut client = cluster.client(2);
    let filler = vec![0; VALUE_BYTES];
    (0..4).for_each(|_| _ = append(&mut client, &filler));
    let value = vec![1; VALUE_BYTES];
    let offset = append(&mut client, &value);
    let pipe = hold(cluster.address(2), &topic, offset);

    cluster.pause(2);
    cluster.spawn("--roles broker", 3, &[1]);
    let mut client =
        Client::of(eventually("broker 3", || TcpStream::connect(cluster.address(3)).ok()));
    append(&mut client, &filler);
    cluster.running[&2].signal(Signal::CONT).unwrap();
    let mut end = 0;
    for _ in 0..2 * MEMORY_BYTES / VALUE_BYTES {
        end = append(&mut client, &filler);
    }
    assert!(values(&client.fetch(&topic, 0, offset).records.unwrap())[0] == filler);

    let metric = |name, label| {
        Page::scrape(cluster.http_address(2)).map_or(0.0, |page| page.sum(name, &[label]))
    };
    wait_until("broker 2 to copy the new records", || {
        metric("kafka_log_log_logendoffset", ("topic", "orders")) > end as f64
    });
    wait_until("the splice to be counted", || {
        metric("ringlog_sent_bytes_total", ("path", "splice")) > 0.0
    });
    assert!(cluster.log(2).contains("dropping committed records"));
    assert_has(pipe, &value);
}

#[test]
#[ignore = "needs io_uring and strace"]
fn a_consumer_gets_copies_if_any_call_for_splicing_is_refused() {
    for wrapper in [
        "strace -D -f -qq -o /dev/null -e trace=vmsplice -e inject=vmsplice:error=EPERM",
        "strace -D -f -qq -o /dev/null -e trace=splice -e inject=splice:error=ENOSYS",
        "strace -D -f -qq -o /dev/null -e trace=mincore -e inject=mincore:error=EPERM",
    ] {
        let flags = "--shards 1 --memory 128M --io-backend io_uring";
        let broker = Launch { flags, wrapper, ..Launch::default() }.start();
        let mut client = broker.client();
        let topic = client.create("orders", 1);
        for byte in 1..=8 {
            let value = vec![byte; VALUE_BYTES];
            let offset = client.append(&topic, 0, batch(&[&value]));
            assert_has(hold(broker.address, &topic, offset), &value);
        }
        let spliced = broker.metrics().sum("ringlog_sent_bytes_total", &[("path", "splice")]);
        assert_eq!(spliced, 0.0, "{wrapper}");
        assert_eq!(broker.lines_with("local consumers get copies").len(), 1, "{wrapper}");
    }
}
