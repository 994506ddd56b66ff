//! Tests that the simulation gives the same guarantees as the kernel, and no stronger ones.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use super::*;
use crate::buf::ReadBuf;
use crate::fs::DataDir;
use crate::{CloseReason, ConnId, Reactor, Service, ShardConfig, ShardId};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the contents of file "f" after `act` and a crash, over many seeds. `None` means missing.
fn outcomes(how: Crash, act: fn(Machine, &DataDir)) -> BTreeSet<Option<Vec<u8>>> {
    let outcomes = Rc::new(RefCell::new(BTreeSet::new()));
    for seed in 0..200 {
        let outcomes = outcomes.clone();
        run(seed, async move {
            let machine = Machine::add();
            let dir = machine.execute(|| DataDir::create("/var/data").unwrap()).unwrap();
            machine.execute(|| act(machine, &dir));
            machine.crash(how);
            outcomes.borrow_mut().insert(machine.execute(|| dir.read_file("f").ok()).unwrap());
        });
    }
    outcomes.take()
}

#[test]
fn a_kill_keeps_completed_writes() {
    let found = outcomes(Crash::Kill, |_, dir| dir.write_at("f", 0, b"new").unwrap());
    assert_eq!(found, [Some(b"new".to_vec())].into());
}

#[test]
fn a_power_loss_keeps_loses_or_tears_what_was_not_flushed() {
    let found = outcomes(Crash::PowerLoss, |_, dir| dir.write_at("f", 0, &[1; 1024]).unwrap());
    assert!(found.contains(&None), "the directory entry is lost");
    assert!(found.contains(&Some(Vec::new())), "the write is lost");
    assert!(found.contains(&Some([[0; 512], [1; 512]].concat())), "the write is torn");
    assert!(found.contains(&Some(vec![1; 1024])), "the write is kept");
}

#[test]
fn a_replaced_file_is_old_or_new_wherever_the_power_fails() {
    let found = outcomes(Crash::PowerLoss, |machine, dir| {
        dir.replace("f", b"old").unwrap();
        machine.crash_after(random().range(0..8), Crash::PowerLoss);
        let _ = dir.replace("f", b"newer");
    });
    assert_eq!(found, [Some(b"old".to_vec()), Some(b"newer".to_vec())].into());
}

#[test]
fn a_second_flush_does_not_bring_back_what_a_failed_one_lost() {
    let found = outcomes(Crash::PowerLoss, |machine, dir| {
        dir.replace("f", b"old").unwrap();
        dir.write_at("f", 0, b"new").unwrap();
        machine.fail_disk(DiskFault::Flush, 100, SECOND);
        dir.sync_file("f").unwrap_err();
        machine.fail_disk(DiskFault::Flush, 0, SECOND);
        dir.sync_file("f").unwrap();
        assert_eq!(dir.read_file("f").unwrap(), b"new");
    });
    assert!(found.contains(&Some(b"old".to_vec())));
}

/// Relays one client's bytes to the `next` machine and back, or echoes them if `next` is `None`.
struct Relay {
    next: Option<SocketAddr>,
    ends: Vec<ConnId>,
}

impl Service for Relay {
    type Message = ();

    fn accepted(
        &mut self,
        reactor: &mut Reactor<()>,
        conn: ConnId,
        _: usize,
        _: SocketAddr,
    ) -> bool {
        self.ends = vec![conn, self.next.map_or(conn, |next| reactor.connect(next).unwrap())];
        true
    }

    fn received(&mut self, reactor: &mut Reactor<()>, conn: ConnId, bytes: &[u8]) {
        reactor.send(self.ends[usize::from(conn == self.ends[0])], bytes);
    }

    fn closed(&mut self, reactor: &mut Reactor<()>, _: ConnId, _: CloseReason) {
        for conn in self.ends.iter() {
            reactor.close(*conn);
        }
    }

    fn start(&mut self, _: &mut Reactor<()>) {}
    fn drained(&mut self, _: &mut Reactor<()>, _: ConnId) {}
    fn disk_done(&mut self, _: &mut Reactor<()>, _: u64, _: io::Result<u32>, _: Option<ReadBuf>) {}
    fn message(&mut self, _: &mut Reactor<()>, _: ShardId, (): ()) {}
    fn timer(&mut self, _: &mut Reactor<()>) {}
    fn turn_end(&mut self, _: &mut Reactor<()>) {}
}

fn start_relay(next: Option<SocketAddr>) -> (Machine, SocketAddr) {
    let machine = Machine::add();
    let addr = SocketAddr::new(machine.ip(), 7);
    let listeners = vec![addr];
    let config = ShardConfig { shards: 2, listeners, ..ShardConfig::default() };
    machine.execute(|| crate::run(config, move |_| Relay { next, ends: Vec::new() }).unwrap());
    (machine, addr)
}

async fn relay_through_a_partition_and_a_kill() {
    let (far, far_address) = start_relay(None);
    let (near, near_address) = start_relay(Some(far_address));
    partition(near.ip(), far.ip(), 5 * SECOND);
    let stream = Stream::connect(near_address);
    let mut echoed = Vec::new();
    let sent: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
    stream.send(sent.clone());
    assert_eq!(stream.receive(4 * SECOND).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    while echoed.len() < sent.len() {
        echoed.extend(stream.receive(4 * SECOND).await.unwrap());
    }
    assert!(echoed == sent);
    far.crash(Crash::Kill);
    assert_eq!(stream.receive(SECOND).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    let refused = Stream::connect(far_address).receive(SECOND).await.unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
}

#[test]
fn machines_talk_to_each_other_the_same_way_for_the_same_seed() {
    let trace = |seed| run(seed, relay_through_a_partition_and_a_kill());
    for seed in 0..10 {
        assert_eq!(trace(seed), trace(seed));
        assert_ne!(trace(seed), trace(seed + 1));
    }
}
