//! A FUSE file system that consists of one file, which is as slow as a cloud volume.
//!
//! Each request has a thread, which sleeps until the reply is due. A flush is free.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, INodeNo, InitFlags, KernelConfig,
    LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyWrite, Request, Session, WriteFlags,
};
use ringlog_testkit::Failure;

use super::backing::BackingFile;
use super::budget::Budget;
use super::log::EmulationLog;
use super::{lowest_decile, sleep_until, spawn_real_time};

/// How many requests the volume serves at once.
const QUEUE_DEPTH: u16 = 32;

/// The time that a request spends in the kernel and in wake-ups. It is part of the latency.
enum Overhead {
    /// One request follows the other, so the gap between them is the overhead.
    Measuring {
        last_due: Instant,
        gaps: Vec<Duration>,
    },
    Known(Duration),
}

/// Decides when each reply is due.
pub struct Pacer {
    budget: Budget,
    latency: Duration,
    overhead: Overhead,
}

impl Pacer {
    /// Starts to calibrate, for which each request must be sent as soon as the last one has ended.
    pub fn new(now: Instant, budget: Budget, latency: Duration) -> Self {
        Self { budget, latency, overhead: Overhead::Measuring { last_due: now, gaps: Vec::new() } }
    }

    /// From now on, replies are earlier by the measured overhead.
    pub fn finish_calibration(&mut self) {
        if let Overhead::Measuring { gaps, .. } = &mut self.overhead {
            self.overhead = Overhead::Known(lowest_decile(std::mem::take(gaps)));
        }
    }

    fn schedule(&mut self, now: Instant, bytes: usize) -> Instant {
        match &mut self.overhead {
            Overhead::Measuring { last_due, gaps } => {
                gaps.push(now.saturating_duration_since(*last_due));
                *last_due = now + self.latency;
                *last_due
            }
            Overhead::Known(overhead) => {
                self.budget.admit(now, bytes) + self.latency.saturating_sub(*overhead)
            }
        }
    }
}

/// The file system.
pub struct ThrottledDisk {
    pub size_bytes: u64,
    pub backing: Arc<BackingFile>,
    pub pacer: Arc<Mutex<Pacer>>,
    pub log: Arc<EmulationLog>,
}

impl ThrottledDisk {
    /// Mounts the disk over the file `path`, and starts its threads. Fails without FUSE.
    pub fn serve(self, path: &Path) -> Result<(), Failure> {
        let backing = Arc::clone(&self.backing);
        let mut config = Config::default();
        config.n_threads = Some(QUEUE_DEPTH.into());
        let session = Session::new(self, path, &config)
            .map_err(|error| format!("the emulated volume needs FUSE: {error}"))?;
        spawn_real_time("volume", move || Ok(session.run()?))?;
        spawn_real_time("real-disk", move || {
            loop {
                backing.flush_oldest()?;
            }
        })?;
        Ok(())
    }

    /// Does the work of a request, and returns when its reply is due.
    fn throttle<T>(&self, bytes: usize, work: impl FnOnce() -> T) -> T {
        let due = self.pacer.lock().unwrap().schedule(Instant::now(), bytes);
        let result = work();
        sleep_until(due);
        self.log.report_lateness(due.elapsed());
        result
    }
}

impl Filesystem for ThrottledDisk {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        config.set_max_background(QUEUE_DEPTH).expect("the depth is positive");
        // Without this, the loop device sends one request at a time.
        let added = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO);
        added.map_err(|_| io::Error::other("the kernel has no asynchronous direct I/O"))
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let attributes = FileAttr {
            ino,
            size: self.size_bytes,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: FileType::RegularFile,
            perm: 0o600,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        };
        reply.attr(&Duration::from_hours(24), &attributes);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.throttle(size as usize, || self.backing.read(offset, size as usize)) {
            Ok(extent) => reply.data(extent.data()),
            Err(_) => reply.error(Errno::EIO),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        self.throttle(data.len(), || self.backing.write(offset, data));
        reply.written(data.len() as u32);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_undisturbed_overhead_is_taken_off_the_latency() {
        let mut now = Instant::now();
        let budget = Budget::new(now, 131_000_000, 3000);
        let mut pacer = Pacer::new(now, budget, Duration::from_millis(1));
        for gap in [9000, 700, 200, 800, 210] {
            now = pacer.schedule(now + Duration::from_micros(gap), 4096);
        }
        pacer.finish_calibration();
        assert_eq!(pacer.schedule(now, 4096) - now, Duration::from_micros(800));
    }
}
