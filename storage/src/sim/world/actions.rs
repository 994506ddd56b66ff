//! The actions of a simulation, which are chosen at random one after the other.

use std::path::PathBuf;

use anyhow::{Result, bail};
use ringlog_ids::WallTime;
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions};

use super::model::Expected;
use super::{TROUBLES, World};
use crate::ops::CHUNK_SIZES;
use crate::producer::{AppendOrigin, ProducerError, sequence_after};
use crate::sim::{Crash, Fault, FaultPoint, Random, SimChunk, SimMemory};
use crate::transaction::TxnMarker;
use crate::{AppendError, AppendInfo, Chunk, ChunkAllocator, Disk, LogConfig};

/// The kind of batches that a sender sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Idempotent,
    /// Batches in transactions, which a coordinator ends.
    Transactional,
    /// Records that a coordinator writes as part of its clients' transactions.
    Coordinator,
}

/// A simulated producer.
#[derive(Clone, Debug)]
pub struct Sender {
    id: i64,
    kind: Kind,
    epoch: i16,
    next: i32,
    /// The recent batches as (epoch, first sequence, bytes), including rejected ones.
    sent: Vec<(i16, i32, Vec<u8>)>,
}

/// How many recent batches a sender keeps for resending.
const RESENT_MAX: usize = 8;

impl Sender {
    pub fn new(id: i64) -> Self {
        // Senders with odd ids start close to the point where sequences wrap.
        let next = if id % 2 == 1 { i32::MAX - 20 } else { 0 };
        let kind = match id % 4 {
            0 => Kind::Idempotent,
            1 | 2 => Kind::Transactional,
            _ => Kind::Coordinator,
        };
        Self { id, kind, epoch: 0, next, sent: Vec::new() }
    }
}

impl World {
    /// Performs one random action.
    pub(super) fn act(&mut self) -> Result<()> {
        self.now_ms += self.random.pick(&[0, 1, 20, 200]);
        match self.random.below(100) {
            0..8 => {
                self.end_transaction()?;
                if self.random.chance(2, 3) {
                    self.take_ops();
                }
            }
            8..38 => {
                for _ in 0..self.random.pick(&[1, 1, 1, 2, 5]) {
                    self.append()?;
                }
                if self.random.chance(1, 6) {
                    self.log().buffer_writes();
                }
                if self.random.chance(2, 3) {
                    self.take_ops();
                }
            }
            38..41 => self.check_retention()?,
            41..74 => {
                for _ in 0..self.random.pick(&[1, 1, 2, 4]) {
                    self.step_disk()?;
                    if self.random.chance(3, 4) {
                        self.take_ops();
                    }
                }
            }
            74..80 => self.read()?,
            80 => self.look_up_time()?,
            81 => self.look_up_aborted()?,
            82..84 => drop(self.evict()),
            84..86 => self.begin_epoch(),
            86..89 => self.log().checkpoint(),
            89..92 => self.keep_recovery_point(),
            92 => {
                self.drain()?;
                if let Some(file) = self.log().release_file() {
                    self.disk.release(file);
                }
            }
            94 => self.reconfigure(),
            93 => self.advance_start(),
            _ if self.plan.chaos => self.trouble()?,
            _ => {}
        }
        self.recover()
    }

    /// Changes the settings of the open log. Later recoveries also use the new settings.
    fn reconfigure(&mut self) {
        let drawn = super::draw_config(&mut self.random);
        // The checks rebuild indexes with one interval and size limit, so these must not change.
        let LogConfig { index_interval_bytes, segment_index_bytes, .. } = self.config;
        let drawn = LogConfig { index_interval_bytes, segment_index_bytes, ..drawn };
        self.config = self.config.taking(drawn);
        let config = self.config.clone();
        self.log().reconfigure(config);
    }

    fn trouble(&mut self) -> Result<()> {
        let crash = self.random.pick(&[Crash::Process, Crash::Power]);
        match self.random.below(10) {
            0..3 => self.crash(crash),
            3 => {
                self.close()?;
                if self.random.chance(1, 2) {
                    self.disk.crash(crash);
                }
                self.clean &= self.random.chance(9, 10);
                if self.random.chance(1, 4) {
                    self.damage();
                }
                self.open()
            }
            4 => self.truncate(),
            5 => self.diverge(),
            6 | 7 => {
                let kind = self.random.pick(&TROUBLES);
                let at = self.disk.ops_count() + self.random.below(6);
                self.disk.inject(FaultPoint::Op(at), Fault::Fail(kind));
                Ok(())
            }
            8 => {
                self.plan.crash = crash;
                let at = self.disk.ops_count() + self.random.below(6);
                self.disk.inject(FaultPoint::Op(at), Fault::Stop);
                Ok(())
            }
            _ => {
                self.plan.crash = crash;
                let kind = self.random.pick(&TROUBLES);
                let fault = self.random.pick(&[Fault::Stop, Fault::Fail(kind)]);
                let at = self.disk.calls_count() + self.random.below(40);
                self.disk.inject(FaultPoint::Call(at), fault);
                self.crash(crash)
            }
        }
    }

    /// Deletes, truncates or zero-pads auxiliary files, which recovery can rebuild from the log.
    fn damage(&mut self) {
        const HELPERS: [&str; 5] =
            [".index", ".timeindex", ".txnindex", ".snapshot", "-checkpoint"];
        // The producer state of deleted segments exists only in snapshots.
        let retired = self.model.retired > 0;
        let spared = |path: &PathBuf| {
            let name = path.to_string_lossy();
            retired && (name.ends_with(".snapshot") || name.ends_with(".txnindex"))
        };
        let helps = |path: &PathBuf| {
            !spared(path) && HELPERS.iter().any(|suffix| path.to_string_lossy().ends_with(suffix))
        };
        let files = self.disk.files().into_iter().map(|(path, _)| path).filter(helps);
        let files: Vec<PathBuf> = files.collect();
        if files.is_empty() {
            return;
        }
        self.disk.heal();
        for _ in 0..self.random.pick(&[1, 2, 10]) {
            let path = &files[self.random.index(files.len())];
            let mut bytes = self.disk.content(path).unwrap_or_default().to_vec();
            self.trace(|| format!("damage {}", path.display()));
            self.damaged.insert(path.clone());
            // A missing `.txnindex` means "no aborted transactions", so its loss is undetectable.
            let is_loss = !path.to_string_lossy().ends_with(".txnindex");
            let damaged = match self.random.below(4) {
                0 | 1 if is_loss => self.disk.remove(path).or(Ok(())), // it may be gone already
                0..=2 => {
                    bytes.truncate(bytes.len().saturating_sub(3));
                    self.disk.replace(path, &bytes)
                }
                _ => {
                    bytes.resize(bytes.len() + 4800, 0);
                    self.disk.replace(path, &bytes)
                }
            };
            damaged.expect("no fault is waiting");
        }
    }

    /// Reopens a failed log after a random number of actions.
    fn recover(&mut self) -> Result<()> {
        let failed = self.log.as_ref().is_some_and(|log| log.is_failed());
        if failed && self.random.chance(1, 4) {
            while self.disk.in_flight() > 0 && self.random.chance(3, 4) {
                if !self.step_disk()? {
                    return Ok(());
                }
            }
            let crash = self.random.pick(&[Crash::Process, Crash::Power]);
            return self.crash(crash);
        }
        Ok(())
    }

    fn append(&mut self) -> Result<()> {
        let Some((sender, epoch, first, bytes)) = self.draw_batch() else {
            let bytes = self.batch(BatchOptions::default());
            return self.offer(&bytes, AppendOrigin::Client).map(drop);
        };
        let origin = match self.senders[sender].kind {
            Kind::Coordinator => AppendOrigin::Coordinator,
            _ => AppendOrigin::Client,
        };
        let response = self.offer(&bytes, origin)?;
        let sender = &mut self.senders[sender];
        if response == Some(true) {
            let (batch, _) = Batch::parse(&bytes).expect("built here");
            sender.epoch = epoch;
            sender.next = sequence_after(first, batch.header().last_offset_delta + 1);
            sender.sent.push((epoch, first, bytes));
            if sender.sent.len() > RESENT_MAX {
                sender.sent.remove(0);
            }
        }
        Ok(())
    }

    /// Draws a producer's batch: new, resent or invalid. `None` asks for a non-idempotent batch.
    fn draw_batch(&mut self) -> Option<(usize, i16, i32, Vec<u8>)> {
        if self.random.chance(1, 4) {
            return None;
        }
        let at = self.random.index(self.senders.len());
        let Sender { id, kind, epoch, next, sent } = self.senders[at].clone();
        let known = self.model.producers.known.get(&id);
        let (epoch, first) = match self.random.below(20) {
            _ if kind == Kind::Coordinator => {
                let epoch = known.map_or(epoch, |known| known.epoch);
                (epoch + self.random.pick(&[0, 0, 0, 0, 1, -1]).max(-epoch), 0)
            }
            0..4 if !sent.is_empty() => {
                let (epoch, first, bytes) = sent[self.random.index(sent.len())].clone();
                return Some((at, epoch, first, bytes));
            }
            4 => (epoch, sequence_after(next, 1 + self.random.below(3) as i32)),
            5 => (epoch + 1, 0),
            6 => (epoch + 1, 1),
            7 if epoch > 0 => (epoch - 1, next),
            // After a crash, a client continues from its last acknowledged batch.
            _ => match known.map(|known| (known.epoch, known.window.last())) {
                Some((epoch, Some(newest))) => (epoch, sequence_after(newest.last, 1)),
                Some((epoch, None)) => (epoch, 0),
                None => (epoch, next),
            },
        };
        let transactional = kind != Kind::Idempotent && self.random.chance(14, 15);
        let bytes = self.batch(BatchOptions {
            producer_id: id,
            producer_epoch: epoch,
            base_sequence: first,
            transactional,
            ..BatchOptions::default()
        });
        Some((at, epoch, first, bytes))
    }

    fn batch(&mut self, options: BatchOptions) -> Vec<u8> {
        batch(&mut self.random, self.now_ms, self.config.segment_bytes, options)
    }

    /// Appends a marker for a sender, either a valid one or one with a stale epoch.
    fn end_transaction(&mut self) -> Result<()> {
        let at = self.random.index(self.senders.len());
        let Sender { id: producer_id, epoch, .. } = self.senders[at];
        let known = self.model.producers.known.get(&producer_id);
        let (epoch, coordinator) =
            known.map_or((epoch, 0), |known| (known.epoch, known.coordinator_epoch.max(0)));
        let version = self.random.pick(&[1, 2]);
        let bumped = if version == 2 { 1 } else { 0 };
        let change = self.random.pick(&[bumped, bumped, bumped, bumped, 0, 1, -1]);
        let marker = TxnMarker {
            producer_id,
            producer_epoch: (epoch + change).max(0),
            committed: self.random.chance(1, 2),
            coordinator_epoch: coordinator
                + self.random.pick(&[0, 0, 0, 0, 1, -1]).max(-coordinator),
        };
        let expected = self.model.expected_of_marker(&marker, version);
        let leader_epoch = self.model.epoch;
        let log = self.log.as_mut().expect("the log is open");
        let was_failed = log.is_failed();
        let response = if expected == Expected::Append && self.random.chance(1, 3) {
            self.replicate(&marker.encode(WallTime::from_millis(self.now_ms)))
        } else {
            log.append_marker(
                WallTime::from_millis(self.now_ms),
                &mut self.memory,
                &marker,
                version,
                leader_epoch,
            )
        };
        match (response, expected) {
            (Err(AppendError::Failed), _) if was_failed => Ok(()),
            (Err(AppendError::NoMemory), Expected::Append) => {
                self.evict();
                Ok(())
            }
            (Ok(appended), Expected::Append) if !appended.duplicate => {
                self.counts.markers += 1;
                self.trace(|| format!("{marker:?} at {}", appended.base_offset));
                let bytes = marker.encode(WallTime::from_millis(self.now_ms));
                let kept = self.model.append(&bytes, leader_epoch);
                if kept.header.base_offset == appended.base_offset {
                    Ok(())
                } else {
                    bail!("marker appended at {}", appended.base_offset)
                }
            }
            (Err(AppendError::Producer(ProducerError::InvalidEpoch { .. })), Expected::Fenced) => {
                Ok(())
            }
            (
                Err(AppendError::Producer(ProducerError::CoordinatorFenced { .. })),
                Expected::CoordinatorFenced,
            ) => Ok(()),
            (response, expected) => {
                bail!("transactions: {marker:?}: {response:?} instead of {expected:?}")
            }
        }
    }

    /// Appends a batch and compares the result with the model. Returns whether the batch was
    /// appended, or `None` if the log has failed, has no memory, or finds the batch too large.
    fn offer(&mut self, bytes: &[u8], origin: AppendOrigin) -> Result<Option<bool>> {
        let (batch, _) = Batch::parse(bytes).expect("built here");
        let header = *batch.header();
        let epoch = self.model.epoch;
        let id = header.producer_id;
        let first = header.base_sequence;
        let expected = match (id, origin) {
            (-1, _) => Expected::Append,
            (_, AppendOrigin::Coordinator) => self.model.expected_of_coordinator(&header),
            _ => self.model.expected(&header),
        };
        let is_follower = expected == Expected::Append && self.random.chance(1, 3);
        let log = self.log.as_mut().expect("the log is open");
        let was_failed = log.is_failed();
        let receive_chunk = match origin {
            AppendOrigin::Client if self.random.chance(1, 4) => {
                let at = log.position_in_block(WallTime::from_millis(self.now_ms), &header);
                at.and_then(|at| chunk_of(&mut self.memory, at + bytes.len()))
            }
            _ => None,
        };
        let response = match receive_chunk {
            Some(mut chunk) => log.append_in_place(
                WallTime::from_millis(self.now_ms),
                &header,
                epoch,
                |before, head| {
                    for part in &[before, head, batch.body()] {
                        chunk.append(part);
                    }
                    chunk
                },
            ),
            None if is_follower => self.replicate(bytes),
            None => log.append_from(
                origin,
                WallTime::from_millis(self.now_ms),
                &mut self.memory,
                &batch,
                epoch,
            ),
        };
        let fits = header.size() as u64 <= self.config.segment_bytes;
        match (response, expected) {
            (Err(AppendError::Failed), _) if was_failed => Ok(None),
            (Err(AppendError::TooLarge { .. }), _) if !fits => Ok(None),
            (Err(AppendError::NoMemory), Expected::Append) => {
                self.evict();
                Ok(None)
            }
            (Ok(appended), Expected::Append) if !appended.duplicate => {
                self.counts.batches += 1;
                self.trace(|| format!("append {} at {}", header.size(), appended.base_offset));
                let kept = self.model.append(bytes, epoch).header;
                let wanted = (kept.base_offset, kept.last_offset());
                let found = (appended.base_offset, appended.last_offset);
                if wanted != found {
                    bail!("appended at {found:?}, not at {wanted:?}");
                }
                Ok(Some(true))
            }
            (
                Ok(AppendInfo { base_offset, last_offset, duplicate: true, .. }),
                Expected::Duplicate(sent) | Expected::DuplicateOrRefused(sent),
            ) if (base_offset, last_offset) == (sent.base_offset, sent.last_offset) => {
                self.counts.duplicates += 1;
                Ok(Some(false))
            }
            (
                Err(AppendError::Producer(ProducerError::OutOfOrderSequence { .. })),
                Expected::OutOfOrder | Expected::DuplicateOrRefused(_),
            ) => Ok(Some(false)),
            (Err(AppendError::Producer(ProducerError::InvalidEpoch { .. })), Expected::Fenced) => {
                Ok(Some(false))
            }
            (
                Err(AppendError::Producer(ProducerError::InvalidTxnState)),
                Expected::OutsideTransaction,
            ) => Ok(Some(false)),
            (response, expected) => {
                let what = format!("producer {id} epoch {} first {first}", header.producer_epoch);
                bail!("producer_state: {what}: {response:?} instead of {expected:?}")
            }
        }
    }

    fn evict(&mut self) -> u64 {
        self.trace(|| "evict".into());
        let bytes = self.random.pick(&[1, 16 << 10, u64::MAX]);
        if bytes.is_multiple_of(3) {
            self.log().evict_indexes();
        }
        self.log().evict(bytes)
    }

    fn begin_epoch(&mut self) {
        self.model.epoch += 1 + self.random.below(2) as i32;
        let epoch = self.model.epoch;
        self.log().begin_epoch(epoch);
    }

    /// Simulates the broker writing its checkpoint files.
    fn keep_recovery_point(&mut self) {
        self.recovery_point = self.log().recovery_point();
        self.log_start = self.model.log_start;
    }

    /// Whether a snapshot is damaged. It may hold the only copy of a segment's producer state.
    pub(super) fn has_damaged_snapshot(&self) -> bool {
        self.damaged.iter().any(|path| path.to_string_lossy().ends_with(".snapshot"))
    }

    fn advance_start(&mut self) {
        if self.has_damaged_snapshot() {
            return;
        }
        let ends: Vec<i64> = self.model.batches.iter().map(|b| b.header.last_offset()).collect();
        let upto = self.log().written_offset();
        let below = ends.partition_point(|&offset| offset <= upto);
        if below > 0 {
            let offset = ends[self.random.index(below)].max(self.model.log_start);
            self.trace(|| format!("log start {offset}"));
            self.model.log_start = offset;
            self.model.retired = self.model.retired.max(offset);
            if self.random.chance(1, 2) {
                self.log_start = offset; // otherwise a later checkpoint records it
            }
            self.log().advance_log_start(offset);
            self.take_ops();
        }
    }

    fn truncate(&mut self) -> Result<()> {
        self.drain()?;
        if self.log().is_failed() || self.model.batches.is_empty() {
            return Ok(());
        }
        let at = self.random.index(self.model.batches.len());
        let header = self.model.batches[at].header;
        let inside = self.random.below(header.last_offset_delta as u64 + 1) as i64;
        let offset = header.base_offset + inside;
        if header.base_offset < self.model.log_start {
            return Ok(());
        }
        // Lower the recovery point first, or recovery would trust unflushed data written later.
        self.recovery_point = self.recovery_point.min(header.base_offset);
        self.trace(|| format!("truncate {offset} {}", header.base_offset));
        self.truncate_log(offset, header.base_offset)
    }
}

/// The smallest chunk that holds `bytes`.
fn chunk_of(memory: &mut SimMemory, bytes: usize) -> Option<SimChunk> {
    let size = CHUNK_SIZES.into_iter().find(|size| *size >= bytes)?;
    memory.take(size)
}

/// Builds a random batch that fits into a segment, sometimes only just.
fn batch(random: &mut Random, now_ms: i64, bytes_max: u64, options: BatchOptions) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    let records = random.pick(&[1, 1, 1, 2, 3, 10]);
    let bytes = match random.below(20) {
        0 => random.range(4000..10_000),
        1 => bytes_max - 100 - random.below(64),
        2 => bytes_max / 2,
        3 => 4096 - 80,
        _ => random.range(0..400),
    };
    for at in 0..records {
        let mut value = vec![0; (bytes / records) as usize];
        random.fill(&mut value);
        let late = random.pick(&[0, 0, 5, 300]);
        let key = (at % 2 == 0).then_some(&b"key"[..]);
        builder.push(now_ms - late, key, Some(&value), &[]);
    }
    builder.finish()
}
