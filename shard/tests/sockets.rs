//! Tests connections with an echo service over real sockets, on each backend and host.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringlog_shard::buf::{ReadBuf, ReceiveChunk, Slice};
use ringlog_shard::{
    CloseReason, ConnId, EventLoopHost, Reactor, ReactorBackend, Service, ShardConfig, ShardId,
    ShardsHandle, run,
};
use ringlog_shard::{SentBytes, ZeroCopy};

/// First byte of a command; anything else is echoed.
const COMMAND_CLOSE: u8 = b'C';
const COMMAND_ABORT: u8 = b'A';
const COMMAND_BULK: u8 = b'B';
const COMMAND_PAUSE: u8 = b'P';
/// A u32 length follows, which exceeds a receive buffer. The service receives that many bytes into
/// a `ReceiveChunk` and echoes them in one piece.
const COMMAND_RECEIVE_INTO: u8 = b'L';
/// The service sends [`LENT_BYTES`] copies of the next byte from a new chunk, and drops the chunk.
const COMMAND_LEND: u8 = b'Z';
/// More than a peer's receive buffer takes, so that the kernel keeps a part while nobody reads.
const LENT_BYTES: usize = 512 << 10;
/// The service aborts all of its connections.
const COMMAND_ABORT_ALL: u8 = b'X';
/// The shard blocks for as long as the test holds [`Counts::obstacle`].
const COMMAND_BLOCK: u8 = b'K';
const RECEIVE_HEAD_BYTES: usize = 5;
const RECEIVE_START: usize = 100;

const BULK_SLICES: usize = 300;
const BULK_SLICE_BYTES: usize = 16 << 10;
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Counts {
    accepted: AtomicUsize,
    closed: AtomicUsize,
    drained: AtomicUsize,
    bytes: AtomicUsize,
    /// The pool's bytes in use, and the bytes sent, at the end of the last turn.
    pool_bytes: AtomicUsize,
    sent: Mutex<SentBytes>,
    obstacle: Mutex<()>,
    /// The shard that has met the obstacle.
    blocked: Mutex<Option<ShardId>>,
}

struct Echo {
    wants_glommio: bool,
    counts: Arc<Counts>,
    bulk: Option<Slice>,
    paused: Vec<(ConnId, Instant)>,
    live: Vec<ConnId>,
}

impl Service for Echo {
    type Message = ();

    fn start(&mut self, reactor: &mut Reactor<()>) {
        reactor.pool().set_spliced_bytes_max(usize::MAX);
        let mut chunk = reactor.pool().take(BULK_SLICE_BYTES).unwrap();
        let bytes: Vec<u8> = (0..BULK_SLICE_BYTES).map(|at| at as u8).collect();
        chunk.append(&bytes);
        self.bulk = Some(chunk.slice(0..BULK_SLICE_BYTES));
    }

    fn accepted(&mut self, _: &mut Reactor<()>, conn: ConnId, at: usize, peer: SocketAddr) -> bool {
        assert_eq!(at, 0);
        assert!(peer.ip().is_loopback());
        assert!(!self.live.contains(&conn), "an id is used once");
        self.live.push(conn);
        self.counts.accepted.fetch_add(1, Ordering::Relaxed);
        true
    }

    fn received(&mut self, reactor: &mut Reactor<()>, conn: ConnId, bytes: &[u8]) {
        assert!(self.live.contains(&conn), "bytes of a live connection");
        assert!(!self.paused.iter().any(|(paused, _)| *paused == conn), "nothing while paused");
        self.counts.bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        match bytes[0] {
            COMMAND_CLOSE => {
                reactor.send(conn, b"bye");
                reactor.close(conn);
                reactor.send(conn, b"never");
            }
            COMMAND_ABORT => {
                for _ in 0..BULK_SLICES {
                    reactor.send_slice(conn, self.bulk.clone().unwrap());
                }
                reactor.abort(conn);
            }
            COMMAND_BULK => {
                for number in 0..BULK_SLICES {
                    reactor.send(conn, &(number as u32).to_be_bytes());
                    reactor.send_slice(conn, self.bulk.clone().unwrap());
                }
                assert_eq!(reactor.queued_bytes(conn), BULK_SLICES * (BULK_SLICE_BYTES + 4));
            }
            COMMAND_LEND => {
                let mut chunk = reactor.pool().take(1 << 20).unwrap();
                chunk.append(&vec![bytes[1]; LENT_BYTES]);
                reactor.send_slice(conn, chunk.slice(0..LENT_BYTES));
            }
            COMMAND_ABORT_ALL => self.live.iter().for_each(|conn| reactor.abort(*conn)),
            COMMAND_BLOCK => {
                *self.counts.blocked.lock().unwrap() = Some(reactor.shard());
                drop(self.counts.obstacle.lock().unwrap());
            }
            COMMAND_PAUSE => {
                reactor.pause(conn);
                self.paused.push((conn, reactor.now() + PAUSE));
                reactor.wake_at(Some(reactor.now() + PAUSE));
                reactor.send(conn, b"p");
            }
            COMMAND_RECEIVE_INTO => {
                let (head, begun) = bytes.split_first_chunk::<RECEIVE_HEAD_BYTES>().unwrap();
                let len = u32::from_be_bytes(head[1..].try_into().unwrap()) as usize;
                let mut receive_chunk =
                    reactor.pool().receive_chunk(RECEIVE_START..RECEIVE_START + len).unwrap();
                assert_eq!(
                    receive_chunk.fill(begun),
                    begun.len(),
                    "the client has not sent all of it"
                );
                reactor.receive_into(conn, receive_chunk);
            }
            _ => reactor.send(conn, bytes),
        }
    }

    fn chunk_received(
        &mut self,
        reactor: &mut Reactor<()>,
        conn: ConnId,
        receive_chunk: ReceiveChunk,
    ) {
        assert!(self.live.contains(&conn), "bytes of a live connection");
        assert_eq!(receive_chunk.start(), RECEIVE_START);
        if receive_chunk.missing() > 0 {
            return reactor.receive_into(conn, receive_chunk);
        }
        let first = receive_chunk[0];
        let len = receive_chunk.len();
        let chunk = receive_chunk.into_chunk(&[7; RECEIVE_START], &[first]);
        assert!(chunk.bytes()[..RECEIVE_START] == [7; RECEIVE_START]);
        reactor.send_slice(conn, chunk.slice(RECEIVE_START..RECEIVE_START + len));
    }

    fn drained(&mut self, reactor: &mut Reactor<()>, conn: ConnId) {
        assert_eq!(reactor.queued_bytes(conn), 0);
        self.counts.drained.fetch_add(1, Ordering::Relaxed);
    }

    fn closed(&mut self, reactor: &mut Reactor<()>, conn: ConnId, _: CloseReason) {
        let at = self.live.iter().position(|live| *live == conn);
        self.live.swap_remove(at.expect("closed once, and only if accepted"));
        reactor.send(conn, b"to nobody");
        reactor.resume(conn);
        reactor.close(conn);
        self.counts.closed.fetch_add(1, Ordering::Relaxed);
    }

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

    fn timer(&mut self, reactor: &mut Reactor<()>) {
        let now = reactor.now();
        let (over, rest): (Vec<_>, Vec<_>) = self.paused.drain(..).partition(|(_, at)| *at <= now);
        self.paused = rest;
        for (conn, _) in over {
            reactor.resume(conn);
        }
        reactor.wake_at(self.paused.iter().map(|(_, at)| *at).min());
    }

    fn turn_end(&mut self, reactor: &mut Reactor<()>) {
        if self.wants_glommio {
            crate::assert_in_glommio();
        }
        self.counts.pool_bytes.store(reactor.pool().used_bytes(), Ordering::Relaxed);
        *self.counts.sent.lock().unwrap() = reactor.stats().sent;
    }
}

fn serve(
    backend: ReactorBackend,
    change: impl FnOnce(&mut ShardConfig),
) -> (ShardsHandle<()>, Arc<Counts>, SocketAddr) {
    let addr = "127.0.0.1:0".parse().unwrap();
    let mut config = ShardConfig {
        listeners: vec![addr],
        memory: 16 << 20,
        host: EventLoopHost::Bare,
        ..ShardConfig::default()
    };
    config.backend = Some(backend);
    change(&mut config);
    let wants_glommio = crate::wants_glommio(&config);
    let counts = Arc::new(Counts::default());
    let shared = counts.clone();
    let make = move |_| Echo {
        wants_glommio,
        counts: shared.clone(),
        bulk: None,
        paused: Vec::new(),
        live: Vec::new(),
    };
    let handle = run(config, make).unwrap();
    let addr = handle.local_addrs()[0];
    (handle, counts, addr)
}

pub fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

fn expect(stream: &mut TcpStream, bytes: &[u8]) {
    let mut seen = vec![0; bytes.len()];
    stream.read_exact(&mut seen).unwrap();
    assert!(seen == bytes, "the bytes come back as they were sent");
}

pub fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let until = Instant::now() + Duration::from_secs(20);
    while !done() {
        assert!(Instant::now() < until, "{what} took too long");
        std::thread::sleep(Duration::from_millis(1));
    }
}

pub fn finish(handle: ShardsHandle<()>) {
    handle.stop();
    handle.join().unwrap();
}

fn echo_in_parts(backend: ReactorBackend, host: EventLoopHost) {
    let (handle, counts, addr) = serve(backend, |config| config.host = host);
    let mut stream = connect(addr);
    for part in [&b"hello"[..], b", ", b"world"] {
        stream.write_all(part).unwrap();
        expect(&mut stream, part);
        std::thread::sleep(Duration::from_millis(3));
    }
    let large: Vec<u8> = (0..3 << 20).map(|at: usize| (at % 251) as u8 | 0x80).collect();
    let mut writer = stream.try_clone().unwrap();
    let sent = large.clone();
    let thread = std::thread::spawn(move || writer.write_all(&sent).unwrap());
    expect(&mut stream, &large);
    thread.join().unwrap();
    drop(stream);
    wait_until("the close", || counts.closed.load(Ordering::Relaxed) == 1);
    assert!(counts.drained.load(Ordering::Relaxed) >= 4);
    finish(handle);
}

fn bytes_come_back_on_the_bare_host(backend: ReactorBackend) {
    echo_in_parts(backend, EventLoopHost::Bare);
}

fn bytes_come_back_on_the_glommio_host(backend: ReactorBackend) {
    echo_in_parts(backend, EventLoopHost::Glommio);
}

fn closing_sends_what_was_queued_before(backend: ReactorBackend) {
    let (handle, counts, addr) = serve(backend, |_| {});
    let mut stream = connect(addr);
    stream.write_all(&[COMMAND_CLOSE]).unwrap();
    let mut seen = Vec::new();
    stream.read_to_end(&mut seen).unwrap();
    assert_eq!(seen, b"bye");
    wait_until("the close", || counts.closed.load(Ordering::Relaxed) == 1);
    finish(handle);
}

fn bulk_in_order(backend: ReactorBackend, zero_copy: ZeroCopy) {
    let (handle, counts, addr) = serve(backend, |config| config.zero_copy = zero_copy);
    let mut stream = connect_as_container(addr);
    stream.write_all(&[COMMAND_BULK]).unwrap();
    // The socket fills while nobody reads.
    std::thread::sleep(Duration::from_millis(30));
    let slice: Vec<u8> = (0..BULK_SLICE_BYTES).map(|at| at as u8).collect();
    for number in 0..BULK_SLICES {
        expect(&mut stream, &(number as u32).to_be_bytes());
        expect(&mut stream, &slice);
    }
    stream.write_all(b"more").unwrap();
    expect(&mut stream, b"more");
    if backend == ReactorBackend::IoUring && zero_copy != ZeroCopy::Never {
        wait_until("a zero-copy send", || counts.sent.lock().unwrap().zero_copy_copied > 0);
    }
    finish(handle);
}

fn copied_and_referenced_output_keeps_its_order(backend: ReactorBackend) {
    bulk_in_order(backend, ZeroCopy::Never);
}

fn zero_copy_output_keeps_its_order(backend: ReactorBackend) {
    bulk_in_order(backend, ZeroCopy::Always);
    bulk_in_order(backend, ZeroCopy::Auto);
}

/// Connects with Ethernet's segment size, as a container on the same machine does.
fn connect_as_container(addr: SocketAddr) -> TcpStream {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.set_tcp_mss(1460).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    socket.connect(&addr.into()).unwrap();
    socket.into()
}

#[test]
#[ignore = "needs io_uring and huge pages"]
fn a_connection_splices_on_loopback_and_when_the_kernel_reports_a_copy() {
    let backend = ReactorBackend::IoUring;
    for (zero_copy, tries) in
        [(ZeroCopy::Never, [0; 3]), (ZeroCopy::Auto, [0, 1, 1]), (ZeroCopy::Always, [3; 3])]
    {
        let (handle, counts, addr) = serve(backend, |config| config.zero_copy = zero_copy);
        let mut expected = SentBytes::default();
        let streams = [connect(addr), connect_as_container(addr), connect_as_container(addr)];
        for (mut stream, tries) in streams.into_iter().zip(tries) {
            for round in 0..3 {
                stream.write_all(&[COMMAND_LEND, round]).unwrap();
                expect(&mut stream, &vec![round; LENT_BYTES]);
                if round < tries {
                    expected.zero_copy_copied += LENT_BYTES as u64;
                } else if zero_copy == ZeroCopy::Auto {
                    expected.spliced += LENT_BYTES as u64;
                } else {
                    expected.copy += LENT_BYTES as u64;
                }
                wait_until("the report", || *counts.sent.lock().unwrap() == expected);
            }
        }
        finish(handle);
    }
}

/// Opens a connection whose zero-copy send has completed, although its peer has read nothing.
fn lend(addr: SocketAddr, counts: &Counts, byte: u8) -> TcpStream {
    let drained = counts.drained.load(Ordering::Relaxed);
    let mut stream = connect(addr);
    stream.write_all(&[COMMAND_LEND, byte]).unwrap();
    wait_until("the send", || counts.drained.load(Ordering::Relaxed) > drained);
    stream
}

#[test]
#[ignore = "needs io_uring"]
fn lent_memory_is_not_reused_and_is_delivered_before_a_close() {
    let backend = ReactorBackend::IoUring;
    let (handle, counts, addr) = serve(backend, |config| config.zero_copy = ZeroCopy::Always);
    // The pool hands out the most recently freed chunk first, so reuse would overwrite the bytes.
    let streams = [1, 2, 3].map(|byte| (byte, lend(addr, &counts, byte)));
    for (byte, mut stream) in streams {
        stream.write_all(&[COMMAND_CLOSE]).unwrap();
        expect(&mut stream, &vec![byte; LENT_BYTES]);
        expect(&mut stream, b"bye");
    }
    wait_until("the closes", || counts.closed.load(Ordering::Relaxed) == 3);
    finish(handle);
}

#[test]
#[ignore = "needs io_uring"]
fn an_abort_takes_lent_memory_back_from_a_peer_that_reads_nothing() {
    let backend = ReactorBackend::IoUring;
    let (handle, counts, addr) = serve(backend, |config| config.zero_copy = ZeroCopy::Always);
    let _stuck = lend(addr, &counts, 1);
    let pool_bytes = || counts.pool_bytes.load(Ordering::Relaxed);
    wait_until("the loan", || pool_bytes() > LENT_BYTES);
    connect(addr).write_all(&[COMMAND_ABORT_ALL]).unwrap();
    wait_until("the release", || pool_bytes() == BULK_SLICE_BYTES);
    finish(handle);
}

fn aborting_and_leaving_while_sends_are_in_flight_harms_nobody(backend: ReactorBackend) {
    let (handle, counts, addr) = serve(backend, |_| {});
    let rounds = 50;
    for round in 0..rounds {
        let mut aborted = connect(addr);
        aborted.write_all(&[COMMAND_ABORT]).unwrap();
        let mut left = connect(addr);
        left.write_all(&[COMMAND_BULK]).unwrap();
        if round % 2 == 0 {
            let mut seen = [0; 1000];
            left.read_exact(&mut seen).unwrap();
        }
        drop(left);
        let mut rest = Vec::new();
        if let Err(error) = aborted.read_to_end(&mut rest) {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        }
    }
    wait_until("the closes", || counts.closed.load(Ordering::Relaxed) == 2 * rounds);
    let mut stream = connect(addr);
    stream.write_all(b"still here").unwrap();
    expect(&mut stream, b"still here");
    // The shard must also stop while a socket's send buffer is full.
    let mut full = connect(addr);
    full.write_all(&[COMMAND_BULK]).unwrap();
    std::thread::sleep(Duration::from_millis(20));
    finish(handle);
}

/// On Linux 6.18, an io_uring cancel does not find the blocked send to such a client.
fn a_client_that_hangs_up_and_reads_nothing_is_gone(backend: ReactorBackend) {
    let (handle, counts, addr) = serve(backend, |config| config.connections_max = 1);
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    socket.connect(&addr.into()).unwrap();
    let mut stream = TcpStream::from(socket);
    stream.write_all(&[COMMAND_BULK]).unwrap();
    std::thread::sleep(Duration::from_millis(50));
    stream.shutdown(Shutdown::Write).unwrap();
    wait_until("the close", || counts.closed.load(Ordering::Relaxed) == 1);
    assert_eq!(counts.drained.load(Ordering::Relaxed), 0, "it has read what was sent");
    // The client keeps its socket open, but the server has freed the connection slot.
    wait_until("its place", || {
        let mut next = connect(addr);
        let echoed = next.write_all(b"x").and_then(|()| next.read(&mut [0]));
        matches!(echoed, Ok(1))
    });
    drop(stream);
    finish(handle);
}

fn a_paused_connection_gets_its_bytes_later_and_in_order(backend: ReactorBackend) {
    let (handle, counts, addr) = serve(backend, |_| {});
    let mut stream = connect(addr);
    stream.write_all(&[COMMAND_PAUSE]).unwrap();
    expect(&mut stream, b"p");
    let begun = Instant::now();
    stream.write_all(b"first ").unwrap();
    std::thread::sleep(Duration::from_millis(5));
    stream.write_all(b"second").unwrap();
    expect(&mut stream, b"first second");
    assert!(begun.elapsed() >= PAUSE / 2, "nothing came back while paused");
    // The end of input is reported after the bytes that precede it.
    stream.write_all(&[COMMAND_PAUSE]).unwrap();
    expect(&mut stream, b"p");
    stream.write_all(b"last").unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    wait_until("the close", || counts.closed.load(Ordering::Relaxed) == 1);
    assert_eq!(counts.bytes.load(Ordering::Relaxed), 1 + 12 + 1 + 4);
    finish(handle);
}

/// Returns a `COMMAND_RECEIVE_INTO` for `len` bytes, and a payload of that length.
fn receive_into(len: usize) -> (Vec<u8>, Vec<u8>) {
    let command = [&[COMMAND_RECEIVE_INTO][..], &(len as u32).to_be_bytes()].concat();
    (command, (0..len).map(|at| (at / 251) as u8 ^ at as u8).collect())
}

fn landed_bytes_come_whole_and_the_rest_behind_them(backend: ReactorBackend) {
    for host in [EventLoopHost::Bare, EventLoopHost::Glommio] {
        let (handle, _, addr) = serve(backend, |config| config.host = host);
        let mut stream = connect(addr);
        for (len, begun) in [(300_000, 0), (300_000, 299_999), (900_000, 5000), (900_000, 500_000)]
        {
            let (mut first, bytes) = receive_into(len);
            first.extend_from_slice(&bytes[..begun]);
            stream.write_all(&first).unwrap();
            // The pause varies whether the receive is submitted before the remaining bytes arrive.
            for pause in [0, 5] {
                std::thread::sleep(Duration::from_millis(pause));
                stream.write_all(&[&bytes[begun..], b"and on"].concat()).unwrap();
                expect(&mut stream, &bytes);
                expect(&mut stream, b"and on");
                stream.write_all(&first).unwrap();
            }
            stream.write_all(&bytes[begun..]).unwrap();
            expect(&mut stream, &bytes);
        }
        finish(handle);
    }
}

fn who_leaves_before_all_has_landed_leaves_no_memory_behind(backend: ReactorBackend) {
    let (handle, counts, addr) = serve(backend, |_| {});
    // Together, the rounds need more memory than the pool has.
    let rounds = 40;
    for round in 0..rounds {
        let mut stream = connect(addr);
        let (command, bytes) = receive_into(1_000_000);
        stream.write_all(&command).unwrap();
        stream.write_all(&bytes[..round * 20_000]).unwrap();
        if round % 2 == 0 {
            std::thread::sleep(Duration::from_millis(2));
        }
        drop(stream);
        wait_until("the close", || counts.closed.load(Ordering::Relaxed) == round + 1);
    }
    // The shard must also stop while a receive into a `ReceiveChunk` is in flight.
    let mut last = connect(addr);
    last.write_all(&receive_into(1_000_000).0).unwrap();
    std::thread::sleep(Duration::from_millis(20));
    finish(handle);
}

fn connections_beyond_the_limit_are_closed(backend: ReactorBackend) {
    let (handle, counts, addr) = serve(backend, |config| config.connections_max = 4);
    let mut kept: Vec<_> = (0..4).map(|_| connect(addr)).collect();
    for stream in &mut kept {
        stream.write_all(b"x").unwrap();
        expect(stream, b"x");
    }
    let mut seen = Vec::new();
    let ended = connect(addr).read_to_end(&mut seen);
    assert!(matches!(ended, Ok(0)) || ended.is_err());
    drop(kept.pop());
    wait_until("the close", || counts.closed.load(Ordering::Relaxed) == 1);
    let mut again = connect(addr);
    again.write_all(b"y").unwrap();
    expect(&mut again, b"y");
    finish(handle);
}

fn many(
    backend: ReactorBackend,
    host: EventLoopHost,
    connections: usize,
    change: impl FnOnce(&mut ShardConfig),
) {
    // Both ends of each connection are in this process, and the usual soft limit is 1,024 files.
    ringlog_shard::probe::raise_open_files();
    let (handle, counts, addr) = serve(backend, |config| {
        config.host = host;
        change(config);
    });
    let mut streams: Vec<_> = (0..connections).map(|_| connect(addr)).collect();
    let text: Vec<u8> = (0..9000_u32).map(|at| at as u8 | 0x80).collect();
    for _ in 0..3 {
        for stream in &mut streams {
            stream.write_all(&text).unwrap();
        }
        for stream in &mut streams {
            expect(stream, &text);
        }
    }
    drop(streams);
    wait_until("the closes", || counts.closed.load(Ordering::Relaxed) == connections);
    assert_eq!(counts.accepted.load(Ordering::Relaxed), connections);
    finish(handle);
}

fn two_thousand_connections(backend: ReactorBackend) {
    many(backend, EventLoopHost::Bare, 2000, |_| {});
}

fn starved_connections_go_on_in_rotation(backend: ReactorBackend) {
    many(backend, EventLoopHost::Bare, 200, |config| {
        config.receive_buffers = 2;
        config.receive_buffer_bytes = 8 << 10;
        config.receive_small_buffers = 1;
        config.receive_small_buffer_bytes = 256;
        config.ring_entries = 8;
    });
}

fn many_connections_on_the_glommio_host(backend: ReactorBackend) {
    many(backend, EventLoopHost::Glommio, 300, |_| {});
}

fn an_address_in_use_is_a_clear_error(backend: ReactorBackend) {
    let (handle, _, addr) = serve(backend, |_| {});
    assert_in_use(addr);
    finish(handle);
}

/// The shards of one program share a port, but a second program must not be able to bind it.
fn a_shared_port_is_not_shared_with_another_program(backend: ReactorBackend) {
    let (handle, _, addr) = serve(backend, |config| config.shards = 2);
    assert_in_use(addr);
    finish(handle);
}

fn assert_in_use(addr: SocketAddr) {
    let listeners = vec![addr];
    let config = ShardConfig { listeners, host: EventLoopHost::Bare, ..ShardConfig::default() };
    let make = |_| Echo {
        wants_glommio: false,
        counts: Arc::default(),
        bulk: None,
        paused: Vec::new(),
        live: Vec::new(),
    };
    let Err(error) = run(config, make) else { panic!("two listeners on one address") };
    assert!(error.to_string().contains("cannot listen on 127.0.0.1"), "{error}");
}

fn another_thread_sends_the_clients_of_a_stuck_shard_away(backend: ReactorBackend) {
    let echo = |addr| {
        let mut stream = connect(addr);
        stream.write_all(b"hello").unwrap();
        expect(&mut stream, b"hello");
        stream
    };
    for shards in [1, 2] {
        let (handle, counts, addr) = serve(backend, |config| config.shards = shards);
        let mut streams = Vec::from_iter((0..4).map(|_| echo(addr)));
        let obstacle = counts.obstacle.lock().unwrap();
        streams[0].write_all(&[COMMAND_BLOCK]).unwrap();
        wait_until("the block", || counts.blocked.lock().unwrap().is_some());
        let stuck = counts.blocked.lock().unwrap().unwrap();

        assert_eq!(handle.remote().disconnect_clients(&[stuck]), streams.len());
        for stream in &mut streams {
            assert_eq!(stream.read(&mut [0]).unwrap(), 0);
        }
        if shards == 1 {
            assert_eq!(TcpStream::connect(addr).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        } else {
            (0..20).for_each(|_| drop(echo(addr)));
        }

        drop(obstacle);
        wait_until("the listener", || TcpStream::connect(addr).is_ok());
        (0..20).for_each(|_| drop(echo(addr)));
        finish(handle);
    }
}

on_each_backend!(
    another_thread_sends_the_clients_of_a_stuck_shard_away,
    bytes_come_back_on_the_bare_host,
    closing_sends_what_was_queued_before,
    copied_and_referenced_output_keeps_its_order,
    zero_copy_output_keeps_its_order,
    aborting_and_leaving_while_sends_are_in_flight_harms_nobody,
    a_client_that_hangs_up_and_reads_nothing_is_gone,
    a_paused_connection_gets_its_bytes_later_and_in_order,
    landed_bytes_come_whole_and_the_rest_behind_them,
    who_leaves_before_all_has_landed_leaves_no_memory_behind,
    connections_beyond_the_limit_are_closed,
    two_thousand_connections,
    starved_connections_go_on_in_rotation,
    an_address_in_use_is_a_clear_error,
    a_shared_port_is_not_shared_with_another_program,
);
on_glommio!(bytes_come_back_on_the_glommio_host, many_connections_on_the_glommio_host);
