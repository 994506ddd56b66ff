//! A consumer on this host gets the broker's own pages, and may keep them for as long as it likes.

use std::fs::File;
use std::io::Read;

use ringlog_shard::net;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::delete_records::HIGH_WATERMARK;
use ringlog_wire::api::fetch;
use rustix::io::retry_on_intr;
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, pipe, splice};

use crate::common::TIMEOUT;
use crate::common::client::{Client, Topic, fetch_request};
use crate::common::process::{Launch, Process};
use crate::common::records::batch;
use crate::common::wait_until;

const MEMORY_BYTES: usize = 128 << 20;
const VALUE_BYTES: usize = 400_000;

/// Moves the response with the batch at `offset` into a pipe, without reading it.
fn hold(broker: &Process, topic: &Topic, offset: i64) -> File {
    let mut socket = net::connect(broker.address, TIMEOUT).unwrap();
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
    let flags = "--shards 2 --memory 128M --io-backend io_uring";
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
        pipes.push((hold(&broker, &topic, offset), value));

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
            assert_has(hold(&broker, &topic, offset), &value);
        }
        let spliced = broker.metrics().sum("ringlog_sent_bytes_total", &[("path", "splice")]);
        assert_eq!(spliced, 0.0, "{wrapper}");
        assert_eq!(broker.lines_with("local consumers get copies").len(), 1, "{wrapper}");
    }
}
