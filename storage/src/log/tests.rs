//! Unit tests of the log. Each sets up a state, applies one event and checks the exact ops. The
//! simulator covers the rest.

mod append;
mod backlog;
mod compact;
mod follow;
mod open;
mod read;
mod repair;
mod retention;
mod transactions;
mod write;

use std::path::{Path, PathBuf};

use ringlog_ids::WallTime;
use ringlog_wire::Uuid;
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions};

use super::{AppendError, AppendInfo, Log, ReadError, ReadPlan, RecoveryHint, RecoveryReport};
use crate::ops::{Disk, DiskError, DiskErrorKind, DiskOp, DiskOpCompletion, DiskOpKind, FileStep};
use crate::sim::{SimDisk, SimMemory, SimWrite};
use crate::{LogConfig, OpenError};

const DIR: &str = "topic-0";
const TOPIC_ID: Uuid = Uuid([7; 16]);
const CLEAN: RecoveryHint = RecoveryHint { clean: true, ..CRASHED };
const CRASHED: RecoveryHint = RecoveryHint {
    clean: false,
    recovery_point: 0,
    log_start: 0,
    high_watermark: 0,
    cleaner_offset: 0,
};

/// Checks at compile time that a log can be moved to another thread.
const _: fn() = || {
    fn is_send<T: Send>() {}
    is_send::<Log<SimMemory>>();
};

/// A log, its disk and its memory.
struct Bench {
    disk: SimDisk,
    memory: SimMemory,
    log: Option<Log<SimMemory>>,
    report: RecoveryReport,
    now_ms: i64,
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 1 << 20,
        allocate_bytes: 256 << 10,
        allocate_first_bytes: 256 << 10,
        rescan_bytes: 0,
        gather_bytes: 16 << 10,
        snapshot_slice: 2,
        write_bytes_max: 64 << 10,
        ..LogConfig::default()
    }
}

fn batch(options: BatchOptions, records: i64, value_bytes: usize, timestamp: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    for record in 0..records {
        let value = vec![b'a' + (record % 26) as u8; value_bytes];
        builder.push(timestamp + record, None, Some(&value), &[]);
    }
    builder.finish()
}

fn producer(producer_id: i64, producer_epoch: i16, base_sequence: i32) -> BatchOptions {
    BatchOptions { producer_id, producer_epoch, base_sequence, ..BatchOptions::default() }
}

impl Bench {
    fn new(config: LogConfig) -> Bench {
        let disk = SimDisk::new(1);
        let memory = SimMemory::new(64 << 20);
        let report = RecoveryReport::default();
        let mut bench = Bench { disk, memory, log: None, report, now_ms: 1000 };
        bench.open(config, CRASHED).expect("a new log opens");
        bench
    }

    fn open(&mut self, config: LogConfig, hint: RecoveryHint) -> Result<(), OpenError> {
        self.disk.attach(Path::new(DIR));
        let (log, report) = Log::open(&mut self.disk, DIR, config, hint, TOPIC_ID)?;
        self.log = Some(log);
        self.report = report;
        Ok(())
    }

    fn log(&mut self) -> &mut Log<SimMemory> {
        self.log.as_mut().expect("the log is open")
    }

    fn append_bytes(&mut self, bytes: &[u8], epoch: i32) -> Result<AppendInfo, AppendError> {
        let (batch, rest) = Batch::parse(bytes).expect("a good batch");
        assert!(rest.is_empty());
        let log = self.log.as_mut().expect("the log is open");
        log.append(WallTime::from_millis(self.now_ms), &mut self.memory, &batch, epoch)
    }

    /// Appends `count` batches of one record with a value of `value_bytes`.
    fn append(&mut self, count: i64, value_bytes: usize) -> AppendInfo {
        let mut last = None;
        for _ in 0..count {
            let timestamp = self.log().end_offset();
            let bytes = batch(BatchOptions::default(), 1, value_bytes, timestamp);
            last = Some(self.append_bytes(&bytes, 0).expect("appended"));
        }
        last.expect("at least one")
    }

    fn take(&mut self) -> Vec<DiskOp<SimWrite>> {
        let mut ops = Vec::new();
        self.log().take_ops(&mut ops);
        ops
    }

    /// Takes the ops that the log has requested, and returns them as text.
    fn ops(&mut self) -> Vec<String> {
        self.take().iter().map(|op| format!("{} {}", op.id, describe(&op.kind))).collect()
    }

    fn done(&mut self, id: u64) {
        self.log().done(DiskOpCompletion { id, result: Ok(()) });
    }

    fn failed(&mut self, id: u64) {
        let error = DiskError::new(DiskErrorKind::Io);
        self.log().done(DiskOpCompletion { id, result: Err(error) });
    }

    /// Runs ops on the disk until there are none.
    fn settle(&mut self) {
        loop {
            for op in self.take() {
                self.disk.submit(op);
            }
            assert_eq!(self.disk.broken_rule(), None);
            match self.disk.step() {
                Some(done) => self.log().done(done),
                None => break,
            }
        }
        assert_eq!(self.log().ops_in_flight(), 0);
    }

    /// Completes the next op, which must be the only one, and returns its description.
    fn complete_one(&mut self) -> String {
        let [op] = self.take().try_into().expect("one op");
        let description = describe(&op.kind);
        self.disk.submit(op);
        let done = self.disk.step().expect("it was submitted");
        self.log().done(done);
        description
    }

    /// Like `settle`, but fails the `Files` op at index `failing`. Returns the `Files` count.
    fn settle_failing(&mut self, failing: usize) -> usize {
        let mut replaced = 0;
        loop {
            let ops = self.take();
            let is_idle = ops.is_empty();
            for op in ops {
                let is_replace = matches!(op.kind, DiskOpKind::Files(_));
                if is_replace && replaced == failing {
                    self.failed(op.id);
                } else {
                    self.disk.submit(op);
                }
                replaced += usize::from(is_replace);
            }
            match self.disk.step() {
                Some(done) => self.log().done(done),
                None if is_idle => return replaced,
                None => {}
            }
        }
    }

    fn close(&mut self) {
        self.settle();
        let log = self.log.take().expect("the log is open");
        log.close(&mut self.disk).expect("closed");
    }

    /// Reads all bytes from offset `from` to the end, using as many reads as needed.
    fn read_all(&mut self, from: i64, bytes_max: usize) -> Vec<u8> {
        let upto = self.log().end_offset();
        let mut from = from;
        let mut out = Vec::new();
        while from < upto {
            let bytes = self.read(from, upto, bytes_max, true).expect("readable");
            assert!(!bytes.is_empty(), "a read brings something at {from}");
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let (batch, after) = Batch::parse(rest).expect("whole batches");
                batch.verify_crc().expect("a good batch");
                assert_eq!(batch.header().base_offset, from);
                from = batch.header().next_offset();
                rest = after;
            }
            out.extend_from_slice(&bytes);
        }
        out
    }

    fn read(
        &mut self,
        from: i64,
        upto: i64,
        bytes_max: usize,
        min_one: bool,
    ) -> Result<Vec<u8>, ReadError> {
        let mut plan = self.log().read(from, upto, bytes_max, min_one)?;
        loop {
            match plan {
                ReadPlan::Empty => return Ok(Vec::new()),
                ReadPlan::Memory { slices, bytes } => {
                    let out = slices.iter().flat_map(|s| s.iter().copied()).collect::<Vec<_>>();
                    assert_eq!(out.len(), bytes);
                    return Ok(out);
                }
                ReadPlan::Index(files) => {
                    let index = self.file(&files.index);
                    let timeindex = self.file(&files.timeindex);
                    self.log().load_index(files.file, &index, &timeindex);
                    plan = self.log().read(from, upto, bytes_max, min_one)?;
                }
                ReadPlan::Disk(disk) => {
                    assert!(disk.at.is_multiple_of(4096) && disk.bytes.is_multiple_of(4096));
                    let mut raw = vec![0; disk.bytes];
                    let path = Path::new(DIR).join(&disk.path);
                    let read = self.disk.read_at(&path, disk.at, &mut raw).expect("read");
                    raw.truncate(read);
                    let log = self.log.as_ref().expect("the log is open");
                    match log.finish_read(&disk, from, upto, bytes_max, min_one, &raw) {
                        Ok(found) => return Ok(raw[found.range].to_vec()),
                        Err(ReadError::NeedMore(more)) => plan = ReadPlan::Disk(more),
                        Err(ReadError::Continue { from }) => {
                            return self.read(from, upto, bytes_max, min_one);
                        }
                        Err(other) => return Err(other),
                    }
                }
            }
        }
    }

    fn file(&mut self, name: &Path) -> Vec<u8> {
        self.disk.read_file(&Path::new(DIR).join(name)).unwrap_or_default()
    }

    /// Names and sizes of the partition's files.
    fn files(&self) -> Vec<String> {
        let shown = |(path, size): (PathBuf, u64)| {
            let name = path.file_name()?.to_str()?.trim_start_matches('0').to_owned();
            Some(format!("{name} {size}"))
        };
        self.disk.files().into_iter().filter_map(shown).collect()
    }
}

fn describe(kind: &DiskOpKind<SimWrite>) -> String {
    let name = |path: &Path| path.to_str().expect("text").trim_start_matches('0').to_owned();
    match kind {
        DiskOpKind::Create { path, size, .. } => format!("create {} {size}", name(path)),
        DiskOpKind::Allocate { from, to } => format!("allocate {from}..{to}"),
        DiskOpKind::Write { at, data } => format!("write {at}+{}", data.len()),
        DiskOpKind::BufferedWrite { at, parts, .. } => {
            format!("buffer {at}+{}", parts.concat().len())
        }
        DiskOpKind::WriteBack { range } => format!("write back {range:?}"),
        DiskOpKind::Sync { entry: false } => "sync".to_owned(),
        DiskOpKind::Sync { entry: true } => "sync with its entry".to_owned(),
        DiskOpKind::Truncate { size } => format!("truncate {size}"),
        DiskOpKind::Close => "close".to_owned(),
        DiskOpKind::Files(steps) => {
            let describe_step = |step: &FileStep| match step {
                FileStep::Replace(path, bytes) => format!("replace {} {}", name(path), bytes.len()),
                FileStep::Remove(path) => format!("remove {}", name(path)),
                FileStep::MarkDeleted(path) => format!("retire {}", name(path)),
                FileStep::SyncDir => "names".to_owned(),
            };
            Vec::from_iter(steps.iter().map(describe_step)).join(", ")
        }
    }
}
