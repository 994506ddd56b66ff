//! A receiver on this host gets the pool's own pages, and may keep them for as long as it likes.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};

use ringlog_shard::buf::{AppendChunk, ReadBuf};
use ringlog_shard::{
    CloseReason, ConnId, EventLoopHost, Reactor, ReactorBackend, ReactorStats, Service,
    ShardConfig, ShardId, ShardsHandle, ZeroCopy, run,
};
use rustix::io::retry_on_intr;
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, pipe, splice};

use crate::sockets::{connect, finish, wait_until};

const POOL_BYTES: usize = 32 << 20;
const SPLICED_BYTES_MAX: usize = 12 << 20;
const CHUNK_BYTES: usize = 1 << 20;
const RECORDS_BYTES: usize = 128 << 10;

/// The chunk for a byte from this value on is cached until a 0 arrives.
const CACHED_FROM: u8 = 100;

/// Answers each byte with a [`response`] from a new chunk.
struct Source {
    cache: Vec<AppendChunk>,
    stats: Arc<Mutex<ReactorStats>>,
}

/// A header that is copied, and records that are spliced.
fn response(byte: u8) -> Vec<u8> {
    [&b"head"[..], &[byte; RECORDS_BYTES]].concat()
}

impl Service for Source {
    type Message = ();

    fn start(&mut self, reactor: &mut Reactor<()>) {
        reactor.pool().set_spliced_bytes_max(SPLICED_BYTES_MAX);
    }

    fn accepted(&mut self, _: &mut Reactor<()>, _: ConnId, _: usize, _: SocketAddr) -> bool {
        true
    }

    fn received(&mut self, reactor: &mut Reactor<()>, conn: ConnId, bytes: &[u8]) {
        for byte in bytes {
            let mut chunk = reactor.pool().take(CHUNK_BYTES).unwrap();
            chunk.append(&[*byte; RECORDS_BYTES]);
            reactor.send(conn, b"head");
            reactor.send_slice(conn, chunk.slice(0..RECORDS_BYTES));
            match byte {
                0 => self.cache.clear(),
                CACHED_FROM.. => self.cache.push(chunk),
                _ => {}
            }
        }
    }

    fn drained(&mut self, _: &mut Reactor<()>, _: ConnId) {}

    fn closed(&mut self, _: &mut Reactor<()>, _: ConnId, _: CloseReason) {}

    fn disk_done(
        &mut self,
        _: &mut Reactor<()>,
        _: u64,
        _: std::io::Result<u32>,
        _: Option<ReadBuf>,
    ) {
        unreachable!("no files here");
    }

    fn message(&mut self, _: &mut Reactor<()>, _: ShardId, (): ()) {}

    fn timer(&mut self, _: &mut Reactor<()>) {}

    fn turn_end(&mut self, reactor: &mut Reactor<()>) {
        reactor.pool().check_held_pages();
        *self.stats.lock().unwrap() = reactor.stats();
    }
}

struct Server {
    handle: ShardsHandle<()>,
    stats: Arc<Mutex<ReactorStats>>,
}

impl Server {
    fn start() -> Server {
        let config = ShardConfig {
            listeners: vec!["127.0.0.1:0".parse().unwrap()],
            memory: POOL_BYTES,
            host: EventLoopHost::Bare,
            backend: Some(ReactorBackend::IoUring),
            zero_copy: ZeroCopy::Auto,
            ..ShardConfig::default()
        };
        let stats = Arc::<Mutex<ReactorStats>>::default();
        let shared = stats.clone();
        Server {
            handle: run(config, move |_| Source { cache: Vec::new(), stats: shared.clone() })
                .unwrap(),
            stats,
        }
    }

    fn connect(&self) -> TcpStream {
        connect(self.handle.local_addrs()[0])
    }

    fn stats(&self) -> ReactorStats {
        *self.stats.lock().unwrap()
    }

    /// Has the pool hand out all of its memory `times` times, for other bytes.
    fn turn_over(&self, times: usize) {
        let mut stream = self.connect();
        for _ in 0..times * POOL_BYTES / CHUNK_BYTES {
            stream.write_all(&[0]).unwrap();
            expect(&mut stream, 0);
        }
    }

    /// Moves the response for `byte` into a pipe, which then refers to the pages that were sent.
    fn hold(&self, byte: u8) -> File {
        let (reader, writer) = pipe().unwrap();
        fcntl_setpipe_size(&writer, 1 << 20).unwrap();
        let mut stream = self.connect();
        stream.write_all(&[byte]).unwrap();
        let mut left = response(byte).len();
        while left > 0 {
            let flags = SpliceFlags::empty();
            left -= retry_on_intr(|| splice(&stream, None, &writer, None, left, flags)).unwrap();
        }
        reader.into()
    }
}

fn expect(reader: &mut impl Read, byte: u8) {
    let mut seen = response(!byte);
    reader.read_exact(&mut seen).unwrap();
    assert!(seen == response(byte), "the response for {byte} has other bytes");
}

#[test]
#[ignore = "needs io_uring and huge pages"]
fn pages_in_a_pipe_or_a_socket_keep_their_bytes_while_the_pool_turns_over() {
    let server = Server::start();
    let mut pipe = server.hold(1);
    let mut unread = server.connect();
    unread.write_all(&[2]).unwrap();
    let both = 2 * response(0).len() as u64;
    wait_until("the splices", || server.stats().sent.spliced == both);

    server.turn_over(10);
    assert!(server.stats().held_bytes > 0, "the pipe has the pool's own pages");
    finish(server.handle);
    expect(&mut pipe, 1);
    expect(&mut unread, 2);
}

#[test]
#[ignore = "needs io_uring and huge pages"]
fn held_pages_are_counted_and_bounded_and_splicing_resumes_without_them() {
    let server = Server::start();
    let mut pipes = Vec::new();
    for byte in 1..=40 {
        pipes.push((byte, server.hold(byte)));
        server.turn_over(1);
    }
    // Splicing has paused after an eighth of the pool. Each pipe would have held another 2 MiB.
    let paused = server.stats();
    assert!((POOL_BYTES / 8..=POOL_BYTES / 4).contains(&paused.held_bytes), "{paused:?}");
    server.turn_over(1);
    assert_eq!(server.stats().sent.spliced, paused.sent.spliced);

    for (byte, mut pipe) in pipes {
        expect(&mut pipe, byte);
    }
    wait_until("the release", || {
        server.turn_over(1);
        let stats = server.stats();
        stats.held_bytes < paused.held_bytes && stats.sent.spliced > paused.sent.spliced
    });
    finish(server.handle);
}

#[test]
#[ignore = "needs io_uring and huge pages"]
fn receivers_of_a_whole_cache_hold_no_more_than_the_limit() {
    let server = Server::start();
    let pipes = Vec::from_iter((CACHED_FROM..).take(24).map(|byte| (byte, server.hold(byte))));
    server.turn_over(1);
    let mut stream = server.connect();
    // The pool replaces a page only when it needs that page.
    for _ in 0..30 {
        stream.write_all(&[CACHED_FROM]).unwrap();
        expect(&mut stream, CACHED_FROM);
    }
    wait_until("the replacement", || server.stats().held_bytes > POOL_BYTES / 8);
    assert!(server.stats().held_bytes <= SPLICED_BYTES_MAX);
    for (byte, mut pipe) in pipes {
        expect(&mut pipe, byte);
    }
    finish(server.handle);
}

#[test]
#[ignore = "needs io_uring and huge pages"]
fn a_full_socket_gets_the_rest_later_and_others_get_none_of_it() {
    let server = Server::start();
    let [mut slow, mut leaving] = [server.connect(), server.connect()];
    for stream in [&mut slow, &mut leaving] {
        socket2::SockRef::from(&*stream).set_recv_buffer_size(64 << 10).unwrap();
        stream.write_all(&Vec::from_iter(1..=8)).unwrap();
    }
    server.turn_over(1);
    drop(leaving);
    for byte in 1..=8 {
        expect(&mut slow, byte);
        server.turn_over(1);
    }
    finish(server.handle);
}
