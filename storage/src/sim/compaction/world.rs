//! One seed's disk, log, cleaner and workload. A broken invariant panics.

use std::path::Path;

use ringlog_ids::WallTime;
use ringlog_wire::Uuid;
use ringlog_wire::batch::{Batch, BatchBuilder, BatchHeader, BatchOptions, Codecs, Compression};

use super::consumer::{consume, contents};
use super::model::{Entry, Model};
use crate::cleaner::{CleanError, Cleaner, CleanerLimits, CleanerProgress, SegmentSwap};
use crate::sim::{Crash, Fault, FaultPoint, Random, SimDisk, SimMemory};
use crate::transaction::TxnMarker;
use crate::{CleanupPolicy, CompactionConfig, Disk, DiskErrorKind, Log, LogConfig};
use crate::{RecoveryHint, RetentionConfig};

const DIR: &str = "topic-0";
/// Producer 0 is idempotent, the others are transactional.
const PRODUCERS: i64 = 3;

pub struct World {
    pub disk: SimDisk,
    /// Whether crashes and faults are drawn from the seed.
    pub has_chaos: bool,
    /// The kind of crash that follows when a fault stops the machine.
    pub crash: Crash,
    pub swaps: u64,
    pub expirations: u64,
    pub crashes: u64,
    random: Random,
    memory: SimMemory,
    config: LogConfig,
    log: Log<SimMemory>,
    /// The content of the simulated checkpoint files.
    hint: RecoveryHint,
    round: Option<(Cleaner, Option<SegmentSwap>)>,
    model: Model,
    codecs: Codecs,
    keys: u64,
    now_ms: i64,
}

impl World {
    pub fn new(seed: u64) -> World {
        let mut random = Random::new(seed);
        let mut disk = SimDisk::new(seed ^ 0xD15C);
        let config = LogConfig {
            segment_bytes: 4096,
            rescan_bytes: random.pick(&[0, 256 << 10]),
            snapshot_slice: 2,
            segment_ms: random.pick(&[60, 200, 1 << 40]),
            index_interval_bytes: random.pick(&[0, 300]),
            segment_index_bytes: random.pick(&[120, 1 << 20, 1 << 20]),
            cleanup: CleanupPolicy { delete: true, compact: true },
            retention: RetentionConfig {
                ms: random.pick(&[None, Some(400), Some(1000)]),
                bytes: random.pick(&[None, None, Some(6000)]),
                file_delete_delay_ms: 0,
            },
            compaction: CompactionConfig {
                dirty_ratio_min: random.pick(&[0.0, 0.0, 0.5]),
                lag_ms_min: random.pick(&[0, 0, 100]),
                lag_ms_max: random.pick(&[300, i64::MAX]),
                delete_retention_ms: random.pick(&[0, 0, 200]),
            },
            ..LogConfig::default()
        };
        let hint = RecoveryHint::default();
        let (log, _) = Log::open(&mut disk, DIR, config.clone(), hint, Uuid([7; 16])).unwrap();
        disk.attach(Path::new(DIR));
        World {
            disk,
            has_chaos: true,
            crash: Crash::Power,
            swaps: 0,
            expirations: 0,
            crashes: 0,
            keys: random.pick(&[3, 12, 60]),
            random,
            memory: SimMemory::new(64 << 20),
            config,
            log,
            hint,
            round: None,
            model: Model::default(),
            codecs: Codecs::new(),
            now_ms: 1_000_000,
        }
    }

    pub fn run(&mut self, actions: u64) {
        for _ in 0..actions {
            self.now_ms += self.random.below(10) as i64;
            self.act();
            if self.disk.is_stopped() || self.log.is_failed() {
                self.restart(self.crash);
            }
        }
    }

    fn act(&mut self) {
        let flushed = self.log.flushed_offset();
        let count = self.random.below(24);
        match self.random.below(100) {
            0..35 => self.produce(),
            35..47 => self.end_transaction(1 + count as i64 % (PRODUCERS - 1)),
            47..67 => self.run_ops(count),
            67..87 => (0..count).for_each(|_| self.clean()),
            87..90 => {
                let expired = self.log.apply_retention(WallTime::from_millis(self.now_ms), flushed);
                self.expirations += u64::from(expired.is_some());
            }
            90 => self.log.advance_log_start(self.random.below(flushed as u64 / 2 + 1) as i64),
            91 => {
                self.config.cleanup = CleanupPolicy { delete: count > 5, compact: count < 18 };
                self.log.reconfigure(self.config.clone());
                self.abandon_round();
            }
            92 => self.log.checkpoint(),
            93 => self.hint.recovery_point = self.log.recovery_point(),
            94 => self.hint.cleaner_offset = self.log.cleaner_offset(),
            95 => {
                self.log.evict(u64::MAX);
                for path in self.log.take_deleted_files() {
                    let _ = self.disk.remove(&path);
                }
            }
            96 if self.has_chaos => self.restart(self.crash),
            97.. if self.has_chaos => {
                self.crash = self.random.pick(&[Crash::Power, Crash::Power, Crash::Process]);
                let [full, io] = [DiskErrorKind::NoSpace, DiskErrorKind::Io].map(Fault::Fail);
                let fault = self.random.pick(&[Fault::Stop, Fault::Stop, full, io]);
                let call = self.disk.calls_count() + self.random.below(60);
                self.disk.inject(FaultPoint::Call(call), fault);
            }
            _ => {}
        }
    }

    fn produce(&mut self) {
        let producer = self.random.pick(&[-1, -1, 0, 1, 2]);
        let last = self.model.last_data_batch(producer);
        let sequence = last.map_or(0, |last| last.base_sequence + last.records_count);
        let mut builder = BatchBuilder::new(match producer {
            -1 => BatchOptions::default(),
            id => BatchOptions {
                transactional: id > 0,
                ..BatchOptions::transactional(id, 0, sequence)
            },
        });
        for _ in 0..self.random.range(1..5) {
            let key = self.random.chance(29, 30).then_some([self.random.below(self.keys) as u8]);
            let value = vec![self.random.bits() as u8; self.random.index(200)];
            let value = self.random.chance(3, 4).then_some(&value[..]);
            let headers = &[("name", Some(&b"value"[..])), ("null", None)][self.random.index(3)..];
            let timestamp = self.now_ms - self.random.below(5) as i64;
            builder.push(timestamp, key.as_ref().map(|key| &key[..]), value, headers);
        }
        self.append(&builder.finish());
    }

    fn append(&mut self, bytes: &[u8]) {
        let (plain, _) = Batch::parse(bytes).unwrap();
        let codec = if self.random.chance(1, 8) { Compression::Snappy } else { Compression::None };
        let (_, header) = plain.recompress(&mut self.codecs, codec, 0, usize::MAX).unwrap();
        let batch = Batch::from_parts(header, self.codecs.body());
        let appended = self
            .log
            .append(WallTime::from_millis(self.now_ms), &mut self.memory, &batch, 0)
            .unwrap();
        let header = BatchHeader { base_offset: appended.base_offset, ..*plain.header() };
        let records = contents(&Batch::from_parts(header, plain.body()), &mut self.codecs);
        self.model.entries.push(Entry { header, records, commits: None });
    }

    fn end_transaction(&mut self, producer_id: i64) {
        let committed = self.random.chance(2, 3);
        let marker = TxnMarker { producer_id, producer_epoch: 0, committed, coordinator_epoch: 0 };
        let appended = self.log.append_marker(
            WallTime::from_millis(self.now_ms),
            &mut self.memory,
            &marker,
            1,
            0,
        );
        let mut header =
            BatchHeader::parse(&marker.encode(WallTime::from_millis(self.now_ms))).unwrap();
        header.base_offset = appended.unwrap().base_offset;
        self.model.entries.push(Entry { header, records: Vec::new(), commits: Some(committed) });
    }

    fn run_ops(&mut self, count: u64) {
        for _ in 0..count {
            let mut ops = Vec::new();
            self.log.take_ops(&mut ops);
            for op in ops {
                self.disk.submit(op);
            }
            self.log.check_invariants();
            assert_eq!(self.disk.broken_rule(), None);
            let Some(done) = self.disk.step() else { return };
            self.log.done(done);
        }
    }

    /// Performs the next step of a node's log cleaner.
    fn clean(&mut self) {
        let Some((cleaner, due)) = &mut self.round else {
            let limits = CleanerLimits {
                map_bytes: self.random.pick(&[100, 400, 1 << 20]),
                load_factor: 0.9,
                step_bytes: self.random.pick(&[1, 300, 2000, 1 << 20]),
            };
            let plan =
                self.log.begin_cleaning(WallTime::from_millis(self.now_ms), self.log.end_offset());
            self.round = plan.map(|plan| (Cleaner::new(plan, limits, &[3; 16]), None));
            return;
        };
        if let Some(swap) = due.take_if(|swap| self.log.begin_swap(swap)) {
            self.swaps += 1;
            match self.log.finish_swap(&swap, swap.run(&mut self.disk)) {
                Ok(()) => self.check(),
                Err(_) => self.end_round(None),
            }
        } else if due.is_none() {
            match cleaner.step(&mut self.disk) {
                Ok(CleanerProgress::More) => {}
                Ok(CleanerProgress::Swap(swap)) => *due = Some(swap),
                Ok(CleanerProgress::Done(offset)) => self.end_round(Some(offset)),
                Err(CleanError::Disk(error)) if error.kind != DiskErrorKind::NotFound => {
                    self.abandon_round();
                }
                Err(error) => panic!("the cleaner fails without a fault: {error}"),
            }
        }
    }

    fn abandon_round(&mut self) {
        if let Some((cleaner, _)) = &self.round {
            let _ = cleaner.remove_unfinished(&mut self.disk);
            self.end_round(None);
        }
    }

    fn end_round(&mut self, cleaned_to: Option<i64>) {
        self.round = None;
        self.log.end_cleaning(cleaned_to);
    }

    /// Crashes and reopens the log. If `has_chaos` is set, reopening may crash too.
    fn restart(&mut self, mut crash: Crash) {
        let flushed = self.log.flushed_offset();
        self.round = None;
        self.hint.log_start = self.log.log_start_offset();
        self.log = loop {
            self.crashes += 1;
            self.disk.crash(crash);
            if self.has_chaos && self.random.chance(1, 2) {
                let call = self.disk.calls_count() + self.random.below(30);
                self.disk.inject(FaultPoint::Call(call), Fault::Stop);
                crash = self.random.pick(&[Crash::Power, Crash::Process]);
            }
            match Log::open(&mut self.disk, DIR, self.config.clone(), self.hint, Uuid([7; 16])) {
                Ok((log, _)) => break log,
                Err(error) => assert!(self.disk.is_stopped(), "the log does not open: {error}"),
            }
        };
        self.disk.attach(Path::new(DIR));
        let end = self.log.end_offset();
        assert!(end >= flushed, "the log ends at {end}, but was flushed up to {flushed}");
        self.model.entries.retain(|entry| entry.header.base_offset < end);
        assert_eq!(self.model.end_offset(), end, "the log ends with a whole batch");
        for (path, _) in self.disk.files() {
            let is_staged = path.extension().is_some_and(|it| it == "swap" || it == "cleaned");
            assert!(!is_staged, "opening has left {path:?}");
        }
        self.check();
    }

    fn check(&mut self) {
        self.log.check_invariants();
        let consumed = consume(&mut self.log, &self.disk);
        self.model.check(&self.log, &consumed, self.now_ms);
        for id in 0..PRODUCERS {
            self.model.check_producer(id, &self.log, &consumed);
        }
    }

    /// Cleans without faults until tombstones and markers have expired.
    pub fn finish(&mut self) {
        self.disk.heal();
        self.config.cleanup.compact = true;
        self.config.compaction.dirty_ratio_min = 0.0;
        self.log.reconfigure(self.config.clone());
        for producer in 1..PRODUCERS {
            self.end_transaction(producer);
        }
        for _ in 0..3 {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.push(self.now_ms, Some(b"last"), Some(b"value"), &[]);
            self.append(&builder.finish());
            self.log.roll_now();
            self.now_ms += 1000;
            let is_clean = (0..100_000).any(|_| {
                self.run_ops(u64::MAX);
                self.clean();
                self.log.cleaner_offset() == self.log.end_offset()
            });
            assert!(is_clean, "the cleaner makes no progress");
        }
        self.restart(Crash::Power);
        let left: Vec<_> = consume(&mut self.log, &self.disk).records.into_keys().collect();
        assert_eq!(left, self.model.latest_values(self.log.log_start_offset()));
    }
}
