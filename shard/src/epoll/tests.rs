//! Tests of what is particular to epoll. The tests in `shard/tests` run on both backends.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, RwLock};

use super::*;
use crate::buf::{BLOCK_BYTES, BufferPool, CHUNK_BYTES_MIN};
use crate::fs::FileOpenMode;
use crate::uring::BufferConfig;
use crate::uring::SendBuffer;

const BUFFER_BYTES: usize = 16;

/// A ring with one receive buffer in each group.
fn ring() -> Ring {
    let buffers = BufferConfig { count: 1, bytes: BUFFER_BYTES };
    let config = RingConfig { entries: 8, large: buffers, small: buffers };
    Ring::new(config, FileThreads::start(&Default::default()).unwrap(), &EventFd::new().unwrap())
        .unwrap()
}

/// The next completions. A lost wake-up fails the test after a minute.
fn next(ring: &mut Ring) -> Vec<Completion> {
    let until = std::time::Instant::now() + Duration::from_secs(60);
    loop {
        ring.submit(SubmitWait::AtMost(Duration::from_secs(60))).unwrap();
        assert!(std::time::Instant::now() < until, "nothing has completed");
        let completions = ring.reap();
        if !completions.is_empty() {
            return completions;
        }
    }
}

/// The connection and the bytes of the next receive. No bytes mean the end of the stream.
fn next_bytes(ring: &mut Ring) -> (u64, Vec<u8>) {
    let [completion] = next(ring).try_into().unwrap();
    let Completion::Received { conn, result, .. } = completion else { panic!("{completion:?}") };
    let Some(buffer) = result.unwrap() else { return (conn, Vec::new()) };
    let bytes = buffer.to_vec();
    ring.recycle(buffer);
    (conn, bytes)
}

/// Our end of a new connection, and the peer's.
fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (listener.accept().unwrap().0, peer)
}

/// A file without a name.
fn file(name: &str) -> File {
    let path = std::env::temp_dir().join(format!("ringlog-epoll-{}-{name}", std::process::id()));
    let file = File::open_direct(&path, FileOpenMode::Create).unwrap();
    std::fs::remove_file(path).unwrap();
    file
}

#[test]
fn an_end_that_arrives_with_the_last_bytes_is_noticed() {
    let mut ring = ring();
    let (ours, mut peer) = connection();
    ring.receive(1, ours.as_raw_fd(), BufferGroupId::Small);
    ring.submit(SubmitWait::No).unwrap();
    peer.write_all(b"last").unwrap();
    peer.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(next_bytes(&mut ring).1, b"last");
    assert_eq!(next_bytes(&mut ring).1, b"");
}

#[test]
fn the_bytes_behind_urgent_data_arrive() {
    let mut ring = ring();
    let (ours, mut peer) = connection();
    ring.receive(1, ours.as_raw_fd(), BufferGroupId::Small);
    ring.submit(SubmitWait::No).unwrap();
    socket2::SockRef::from(&peer).send_out_of_band(b"before!").unwrap();
    peer.write_all(b"after").unwrap();
    assert_eq!(next_bytes(&mut ring).1, b"before");
    assert_eq!(next_bytes(&mut ring).1, b"after");
}

#[test]
fn connections_take_turns_with_the_only_buffer() {
    let mut ring = ring();
    let mut pairs = [0, 1, 2].map(|_| connection());
    for (conn, (ours, peer)) in (0..).zip(&mut pairs) {
        peer.write_all(&[7; 2 * BUFFER_BYTES]).unwrap();
        ours.peek(&mut [0]).unwrap();
        ring.receive(conn, ours.as_raw_fd(), BufferGroupId::Large);
    }
    assert_eq!([(); 6].map(|()| next_bytes(&mut ring).0), [0, 1, 2, 0, 1, 2]);
}

#[test]
fn cancelling_completes_each_operation_once_and_returns_its_memory() {
    let mut ring = ring();
    let (ours, _peer) = connection();
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    let fd = ours.as_raw_fd();
    ring.receive_into(1, fd, pool.receive_chunk(0..100).unwrap());
    ring.submit(SubmitWait::No).unwrap();
    ring.cancel_receive(fd);
    assert!(!ring.has_completions(), "a receive chunk goes on");
    let mut batch = Box::<SendBatch>::default();
    batch.fill(&mut vec![SendBuffer::Bytes(vec![1])]);
    ring.send(1, fd, batch, false);
    ring.cancel_all_of(fd);
    ring.cancel_all_of(fd);
    let completions = next(&mut ring);
    assert!(matches!(
        completions[..],
        [
            Completion::ChunkReceived { result: Err(_), .. },
            Completion::Sent { result: Err(_), batch: Some(_), .. }
        ]
    ));
    drop(completions);
    ring.forget(fd);
    assert_eq!((pool.used_bytes(), ring.has_completions()), (0, false));
}

#[test]
fn a_connection_attempt_reports_success_and_refusal() {
    let mut ring = ring();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // A port that a connection uses has no listener, and no other test can take it.
    let (_ours, peer) = connection();
    let refused = Some(io::ErrorKind::ConnectionRefused);
    for (to, expected) in [(listener.local_addr(), None), (peer.local_addr(), refused)] {
        let socket = crate::seam::Socket::outgoing(*to.as_ref().unwrap()).unwrap();
        ring.connect(1, socket.descriptor(), to.unwrap());
        let [Completion::Connected { result, .. }] = &next(&mut ring)[..] else { panic!() };
        assert_eq!(result.as_ref().err().map(io::Error::kind), expected);
        ring.forget(socket.descriptor());
    }
}

#[test]
fn stuck_flushes_hold_up_no_read_and_a_read_ends_with_the_file() {
    let mut ring = ring();
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    let file = file("read");
    file.set_size(BLOCK_BYTES as u64 + 10).unwrap();
    let gate = Arc::new(RwLock::new(()));
    let _closed = gate.write().unwrap();
    for token in 0..100 {
        let gate = Arc::clone(&gate);
        ring.files.flush(token, move || {
            drop(gate.read());
            Ok(())
        });
    }
    ring.read(file, 0, pool.read_buf(CHUNK_BYTES_MIN).unwrap(), CHUNK_BYTES_MIN, 100);
    let [Completion::Disk { token: 100, result: Ok(bytes), read: Some(read) }] =
        &next(&mut ring)[..]
    else {
        panic!("the read did not complete first");
    };
    assert_eq!([*bytes as usize, read.len()], [BLOCK_BYTES + 10; 2]);
}

#[test]
fn a_dropped_ring_finishes_its_writes() {
    let mut ring = ring();
    let mut pool = BufferPool::new("test", 1 << 20).unwrap();
    let file = file("drop");
    let mut chunk = pool.take(CHUNK_BYTES_MIN).unwrap();
    chunk.append(&[7; BLOCK_BYTES]);
    for block in 0..100 {
        ring.write(file.clone(), block * BLOCK_BYTES as u64, chunk.write(0..BLOCK_BYTES), block);
    }
    drop((chunk, ring));
    assert_eq!((pool.used_bytes(), file.size().unwrap()), (0, 100 * BLOCK_BYTES as u64));
}
