//! Tests TLS between two shards in the simulation, which cuts the bytes into arbitrary pieces.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::tests::{sides, stores};
use super::{ClientTls, ServerTls};
use crate::buf::{ReadBuf, ReceiveChunk};
use crate::sim::{self, Listener, Machine, Stream};
use crate::{CloseReason, ConnId, Reactor, Service, ShardConfig, ShardId};

const SECOND: Duration = Duration::from_secs(1);
const TOTAL_BYTES: usize = 600_000;
const DIRECT_RECEIVE_BYTES: usize = 70_000;

/// What one side has seen.
#[derive(Default)]
struct Seen {
    subject: Option<String>,
    bytes: Vec<u8>,
    drained: usize,
    closed: Vec<CloseReason>,
    stashed: usize,
}

#[derive(Clone)]
enum Role {
    /// Sends all bytes before it is even connected, and keeps what comes back.
    Client(ClientTls, SocketAddr),
    /// Echoes with pauses and receive chunks, and closes the connection after the last byte.
    Server(ServerTls),
}

struct Side {
    role: Role,
    seen: Arc<Mutex<Seen>>,
    paused: Option<ConnId>,
    echoed: usize,
}

fn pattern() -> Vec<u8> {
    (0..TOTAL_BYTES as u32 / 4).flat_map(u32::to_le_bytes).collect()
}

impl Side {
    fn count_echo(&mut self, reactor: &mut Reactor<()>, conn: ConnId, bytes: usize) {
        self.echoed += bytes;
        if self.echoed == TOTAL_BYTES {
            reactor.close(conn);
        }
    }
}

impl Service for Side {
    type Message = ();

    fn start(&mut self, reactor: &mut Reactor<()>) {
        if let Role::Client(tls, to) = &self.role {
            let conn = reactor.connect(*to).unwrap();
            reactor.start_tls(conn, tls, "node");
            for bytes in pattern().chunks(30_001) {
                reactor.send(conn, bytes);
            }
            assert_eq!(reactor.queued_bytes(conn), TOTAL_BYTES);
        }
    }

    fn accepted(
        &mut self,
        reactor: &mut Reactor<()>,
        conn: ConnId,
        _: usize,
        _: SocketAddr,
    ) -> bool {
        let Role::Server(tls) = &self.role else { return false };
        reactor.accept_tls(conn, tls);
        true
    }

    fn secured(&mut self, _: &mut Reactor<()>, _: ConnId, subject: Option<&str>) {
        self.seen.lock().unwrap().subject = subject.map(String::from);
    }

    fn received(&mut self, reactor: &mut Reactor<()>, conn: ConnId, bytes: &[u8]) {
        assert!(self.paused.is_none() && self.seen.lock().unwrap().subject.is_some());
        if let Role::Client(..) = self.role {
            return self.seen.lock().unwrap().bytes.extend_from_slice(bytes);
        }
        reactor.send(conn, bytes);
        self.count_echo(reactor, conn, bytes.len());
        if TOTAL_BYTES - self.echoed > DIRECT_RECEIVE_BYTES && sim::random().percent(30) {
            let receive_chunk = reactor.pool().receive_chunk(0..DIRECT_RECEIVE_BYTES).unwrap();
            reactor.receive_into(conn, receive_chunk);
        }
        if sim::random().percent(30) {
            reactor.pause(conn);
            self.paused = Some(conn);
            reactor.wake_at(Some(reactor.now() + SECOND / 10));
        }
    }

    fn chunk_received(
        &mut self,
        reactor: &mut Reactor<()>,
        conn: ConnId,
        receive_chunk: ReceiveChunk,
    ) {
        reactor.send_slice(conn, receive_chunk.into_chunk(&[], &[]).slice(0..DIRECT_RECEIVE_BYTES));
        self.count_echo(reactor, conn, DIRECT_RECEIVE_BYTES);
    }

    fn drained(&mut self, reactor: &mut Reactor<()>, conn: ConnId) {
        assert_eq!(reactor.queued_bytes(conn), 0);
        self.seen.lock().unwrap().drained += 1;
    }

    fn closed(&mut self, _: &mut Reactor<()>, _: ConnId, why: CloseReason) {
        self.seen.lock().unwrap().closed.push(why);
    }

    fn timer(&mut self, reactor: &mut Reactor<()>) {
        if let Some(conn) = self.paused.take() {
            reactor.resume(conn);
        }
    }

    fn turn_end(&mut self, reactor: &mut Reactor<()>) {
        self.seen.lock().unwrap().stashed = reactor.stashed_bytes();
    }

    fn disk_done(&mut self, _: &mut Reactor<()>, _: u64, _: io::Result<u32>, _: Option<ReadBuf>) {}
    fn message(&mut self, _: &mut Reactor<()>, _: ShardId, (): ()) {}
}

fn start(role: Role) -> (SocketAddr, Arc<Mutex<Seen>>) {
    let machine = Machine::add();
    let seen = Arc::<Mutex<Seen>>::default();
    let address = SocketAddr::new(machine.ip(), 7);
    let shared = seen.clone();
    let config = ShardConfig { listeners: vec![address], ..ShardConfig::default() };
    let make = move |_| Side { role: role.clone(), seen: shared.clone(), paused: None, echoed: 0 };
    machine.execute(|| crate::run(config, make).unwrap());
    (address, seen)
}

#[track_caller]
fn assert_failed(seen: &Mutex<Seen>, words: &str) {
    let seen = seen.lock().unwrap();
    assert!(
        matches!(seen.closed[..], [why] if why.to_string().contains(words)),
        "{:?}",
        seen.closed
    );
    assert_eq!((seen.subject.as_ref(), seen.stashed), (None, 0));
}

#[test]
fn all_bytes_get_through_pauses_landings_and_a_close() {
    for seed in 0..40 {
        let version = ["TLSv1.2", "TLSv1.3"][seed as usize % 2];
        let (client, server) = sides(&stores("node", &[]), &[("ssl.enabled.protocols", version)]);
        sim::run(seed, async move {
            let (address, server) = start(Role::Server(server));
            let (_, client) = start(Role::Client(client, address));
            sim::sleep(60 * SECOND).await;
            let client = client.lock().unwrap();
            let server = server.lock().unwrap();
            assert!(client.bytes == pattern(), "{seed}: {} bytes", client.bytes.len());
            assert_eq!(
                [&client.closed[..], &server.closed],
                [[CloseReason::Peer], [CloseReason::Local]]
            );
            assert_eq!(server.subject.as_deref(), Some("CN=node"));
            assert!(client.drained > 0 && client.stashed + server.stashed == 0);
        });
    }
}

#[test]
fn both_sides_learn_why_a_handshake_has_failed() {
    let (client, server) = sides(&stores("other", &[]), &[]);
    sim::run(0, async move {
        let (address, server) = start(Role::Server(server));
        let (_, client) = start(Role::Client(client, address));
        sim::sleep(5 * SECOND).await;
        assert_failed(&client, "does not name the host");
        assert_failed(&server, "has refused the certificate");
    });
}

#[test]
fn half_a_handshake_is_counted_as_input_until_it_times_out() {
    let (client, tls) = sides(&stores("node", &[]), &[]);
    sim::run(0, async move {
        let (address, server) = start(Role::Server(tls.clone()));
        let stream = Stream::connect(address);
        stream.send([&[22, 3, 1, 8, 0][..], &[1; 995]].concat());
        let silent = SocketAddr::new(Machine::add().ip(), 8);
        let _listener = Listener::bind(silent);
        let (_, client) = start(Role::Client(client, silent));
        sim::sleep(9 * SECOND).await;
        assert_eq!(server.lock().unwrap().stashed, 1000);
        sim::sleep(3 * SECOND).await;
        assert_failed(&server, "within 10 s");
        assert_failed(&client, "within 10 s");
        assert_eq!((tls.handshakes_completed(), tls.handshakes_failed()), (0, 1));
    });
}
