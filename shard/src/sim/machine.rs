//! A simulated machine, with an address, a wall clock, disks and at most one process. Faults can
//! be injected into each.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use super::disk::{Disk, DiskFault};
use super::{CURRENT, Micros, World, after, process, random, with};

/// How a process dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// SIGKILL: completed writes stay, those in flight are torn, and peers see their connections
    /// close.
    Kill,
    /// The power fails. Flushed data survives, and so may any part of the other writes and
    /// directory entries. Peers are not notified.
    PowerLoss,
}

/// Names a machine of the running simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine(pub(super) usize);

/// Names one disk of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MachineDisk(Machine, usize);

pub(super) struct State {
    /// At least one.
    pub(super) disks: Vec<Disk>,
    pub(super) clock_skew_ms: i64,
    /// How long a shard with work typically waits for its turn.
    pub(super) turn_latency: Micros,
    /// Counts the processes that have ended, so that their events are recognised and dropped.
    pub(super) process: u64,
    /// The running shards, as indexes into [`World::shards`].
    pub(super) shards: Vec<usize>,
    /// Helper jobs that have not ended.
    pub(super) jobs: usize,
}

impl World {
    pub(super) fn machine(&mut self, machine: Machine) -> &mut State {
        &mut self.machines[machine.0]
    }
}

impl Machine {
    /// Adds a machine with an empty disk. Its speed is drawn from the seed.
    pub fn add() -> Machine {
        let state = State {
            disks: vec![Disk::new(random(), 0, Default::default())],
            clock_skew_ms: 0,
            turn_latency: random().pick(&[10, 100, 1000]),
            process: 0,
            shards: Vec::new(),
            jobs: 0,
        };
        with(|world| {
            world.machines.push(state);
            Machine(world.machines.len() - 1)
        })
    }

    /// Adds an empty disk, which has all paths below `mount_point`. A process has to give its
    /// disks [the same numbers](crate::Reactor::blocking_on_disk) as the order of these calls.
    pub fn add_disk(self, mount_point: &Path) {
        let random = random();
        self.change(|State { disks, .. }| {
            let mut disk = Disk::new(random, disks.len(), disks[0].planned_crash.clone());
            disk.mount_point = mount_point.into();
            disks.push(disk);
        });
    }

    /// The disk with this number. The machine was made with disk 0.
    pub fn disk(self, number: usize) -> MachineDisk {
        MachineDisk(self, number)
    }

    /// Overrides the randomly chosen speed: the typical latency of a disk operation, and the
    /// typical time that a shard with work waits for its turn.
    pub fn set_speed(self, disk_latency: Duration, turn_latency: Duration) {
        self.change(|state| {
            for it in state.disks.iter_mut() {
                it.latency = disk_latency.as_micros() as Micros;
            }
            state.turn_latency = turn_latency.as_micros() as Micros;
        });
    }

    /// The machine's address: 10.0.0.1 for the first machine, and so on.
    pub fn ip(self) -> IpAddr {
        IpAddr::from([10, 0, 0, u8::try_from(self.0 + 1).expect("at most 255 machines")])
    }

    /// Runs `code` as a thread of the machine's process, without advancing simulated time. Returns
    /// `None` if the process crashed meanwhile ([`Machine::crash_after`]).
    pub fn execute<R>(self, code: impl FnOnce() -> R) -> Option<R> {
        assert!(CURRENT.replace(Some(self)).is_none(), "one process executes at a time");
        let result = code();
        CURRENT.set(None);
        let has_crashed = self.crash_if_due();
        process::wake_shards_with_work(self);
        (!has_crashed).then_some(result)
    }

    /// Runs `code` on the machine's files from outside its process, with disk faults disabled.
    pub fn inspect<R>(self, code: impl FnOnce() -> R) -> R {
        let faults: Vec<_> =
            self.change(|it| it.disks.iter_mut().map(|it| it.fault.take()).collect());
        let planned_crash = self.change(|it| it.disks[0].planned_crash.take());
        let outer = CURRENT.replace(Some(self));
        let result = code();
        CURRENT.set(outer);
        self.change(|State { disks, .. }| {
            disks[0].planned_crash.set(planned_crash);
            for (disk, fault) in disks.iter_mut().zip(faults) {
                disk.fault = fault;
            }
        });
        result
    }

    /// Whether a shard or a helper job is running. [`crate::ShardsHandle::join`] cannot wait in a
    /// simulation: call it when this is false.
    pub fn is_running(self) -> bool {
        self.change(|state| !state.shards.is_empty() || state.jobs > 0)
    }

    /// Ends the process now. A process that has returned from its `main` is ended with
    /// [`Crash::Kill`] too.
    pub fn crash(self, how: Crash) {
        tracing::debug!(machine = %self.ip(), ?how, "the process ends");
        let shards = with(|world| {
            for socket in world.open_sockets_of(self.ip()) {
                world.close(socket, how == Crash::PowerLoss);
            }
            let state = &mut world.machines[self.0];
            state.process += 1;
            state.jobs = 0;
            let mut shards: Vec<_> =
                state.shards.drain(..).filter_map(|index| world.shards[index].take()).collect();
            for (_, op) in shards.iter_mut().flat_map(|it| std::mem::take(&mut it.file_ops)) {
                op.abandon(&mut state.disks);
            }
            for disk in state.disks.iter_mut() {
                disk.crash(how);
            }
            shards
        });
        // Shards own sockets, so they must be dropped while the world is not borrowed.
        drop(shards);
    }

    /// Plans a crash after `operations` more operations that change or flush the disk. The crash
    /// can strike anywhere, including startup, a helper job or shutdown.
    pub fn crash_after(self, operations: u64, how: Crash) {
        self.change(|state| state.disks[0].planned_crash.set(Some((operations + 1, how))));
    }

    /// Cancels the crash that [`Machine::crash_after`] planned.
    pub fn cancel_crash(self) {
        self.change(|state| state.disks[0].planned_crash.set(None));
    }

    /// The number of processes that have ended on this machine.
    pub fn crashes(self) -> u64 {
        self.change(|state| state.process)
    }

    pub(super) fn crash_if_due(self) -> bool {
        let due = with(|world| {
            let disks = &world.machines[self.0].disks;
            for disk in disks.iter() {
                world.trace.add(disk.trace.hash);
            }
            disks[0].crashed()
        });
        due.inspect(|how| self.crash(*how)).is_some()
    }

    /// [`MachineDisk::fail`] for disk 0.
    pub fn fail_disk(self, fault: DiskFault, percent: u64, span: Duration) {
        self.disk(0).fail(fault, percent, span);
    }

    /// [`MachineDisk::fill`] for disk 0.
    pub fn fill_disk(self, free_bytes: u64, span: Duration) {
        self.disk(0).fill(free_bytes, span);
    }

    /// The number of file, directory and volume flushes that were requested on this machine.
    pub fn flushes(self) -> u64 {
        self.change(|state| state.disks.iter().map(|disk| disk.flushes).sum())
    }

    /// The number of disk operations that have failed because of injected faults.
    pub fn disk_errors(self) -> u64 {
        self.change(|state| state.disks.iter().map(|disk| disk.errors).sum())
    }

    /// [`MachineDisk::stall`] for disk 0.
    pub fn stall_disk(self, span: Duration) {
        self.disk(0).stall(span);
    }

    /// Stalls one randomly chosen shard for `span`.
    pub fn stall_a_shard(self, span: Duration) {
        let shards = self.change(|state| state.shards.clone());
        if !shards.is_empty() {
            let index = random().pick(&shards);
            with(|world| world.shard(index).stalled_until = after(span));
        }
    }

    /// Stalls the shard that was started last for `span`.
    pub fn stall_last_shard(self, span: Duration) {
        if let Some(index) = self.change(|state| state.shards.last().copied()) {
            with(|world| world.shard(index).stalled_until = after(span));
        }
    }

    /// Stalls all shards for `span`, as between SIGSTOP and SIGCONT.
    pub fn pause(self, span: Duration) {
        for index in self.change(|state| state.shards.clone()) {
            with(|world| world.shard(index).stalled_until = after(span));
        }
    }

    /// Resets `percent` of the machine's connections.
    pub fn reset_connections(self, percent: u64) {
        with(|world| {
            for socket in world.open_sockets_of(self.ip()) {
                if world.random.percent(percent) {
                    world.reset(socket);
                }
            }
        });
    }

    /// The machine's present connections carry nothing for `span`, as if a firewall had forgotten
    /// them. New connections work.
    pub fn stall_connections(self, span: Duration) {
        with(|world| {
            for socket in world.open_sockets_of(self.ip()) {
                world.stall(socket, after(span));
            }
        });
    }

    /// Sets the wall clock `skew_ms` milliseconds ahead of the true time, or behind it if negative.
    pub fn set_clock_skew(self, skew_ms: i64) {
        self.change(|state| state.clock_skew_ms = skew_ms);
    }

    fn change<R>(self, act: impl FnOnce(&mut State) -> R) -> R {
        with(|world| act(world.machine(self)))
    }
}

impl MachineDisk {
    /// Fails `percent` of the operations that `fault` applies to, until `span` has passed. This
    /// replaces any earlier fault.
    pub fn fail(self, fault: DiskFault, percent: u64, span: Duration) {
        self.change(|disk| disk.fault = Some((fault, percent, after(span))));
    }

    /// Another process takes all but `free_bytes` of the disk, until `span` has passed.
    pub fn fill(self, free_bytes: u64, span: Duration) {
        self.change(|disk| disk.fill(free_bytes, after(span)));
    }

    /// File operations and helper jobs that begin from now on end only after `span`. A shard
    /// that writes by itself is blocked for as long, as on a frozen file system.
    pub fn stall(self, span: Duration) {
        self.stall_device(span);
        self.change(|disk| disk.frozen_until = after(span));
    }

    /// Like [`MachineDisk::stall`], but the page cache still takes writes.
    pub fn stall_device(self, span: Duration) {
        self.change(|disk| disk.stalled_until = after(span));
    }

    /// Makes the disk slow but healthy for `span`: it completes one direct write, write-back or
    /// flush of a ring in each `service_time`. Other operations wait in the same queue, and so do
    /// writes into a full page cache.
    pub fn slow_down(self, service_time: Duration, span: Duration) {
        self.change(|disk| {
            disk.service_time = service_time.as_micros() as Micros;
            disk.slow_until = after(span);
        });
    }

    /// Mounts or unmounts a disk other than disk 0, which has the paths of an unmounted one.
    pub fn set_mounted(self, is_mounted: bool) {
        assert!(self.1 > 0, "disk 0 is always mounted");
        self.change(|disk| disk.is_mounted = is_mounted);
    }

    fn change(self, act: impl FnOnce(&mut Disk)) {
        self.0.change(|state| act(&mut state.disks[self.1]));
    }
}
