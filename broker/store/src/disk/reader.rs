//! Cold reads: reads of records that are no longer in memory. They run on io_uring, in as many
//! steps as the log plans, and serve a fetch, a coordinator load or a timestamp search.
//!
//! Invariant: a read that was begun ends exactly once, with slices or with Kafka's code.

mod cached;
mod search;

use std::collections::{BTreeMap, VecDeque};
use std::io;

use ringlog_budgets::account::MemoryCategory;
use ringlog_config::IoMode;
use ringlog_dirs::scheduler::IoClass;
use ringlog_metrics::DiskOpCategory;
use ringlog_partition::replica::read_error;
use ringlog_partition::slab::LogKey;
use ringlog_shard::JobQueue;
use ringlog_shard::buf::{ReadBuf, Slice};
use ringlog_shard::fs::{self, File, FileOpenMode};
use ringlog_storage::{DiskReadPlan, FileId, IndexLoadPlan, ReadError, ReadPlan};
use ringlog_wire::error::ErrorCode;

use self::cached::{SharedRead, sequential_plan};
use crate::caches;
use crate::context::Context;
use crate::disk::corruption::LoggedCorruptions;
use crate::disk::state::{DiskWork, QueuedIo};
use crate::files::read::{
    BlockingRead, ColdRead, READ_BYTES_MAX, ReadPurpose, ReadQueue, ReadRecipient, within_a_read,
};
use crate::files::read_cache::{SegmentKey, SegmentOffset};
use crate::files::segment_file::open_segment;
use crate::message::{StoreEvent, StoreJob, StoreMessage};
use crate::pool::piece_sizes;

/// The read path of one shard.
#[derive(Debug, Default)]
pub struct DiskReader {
    /// Searches by time that are decompressing a batch.
    searches_running: usize,
    /// Searches that wait for their turn. Bounded by the partitions of the requests in flight.
    searches_waiting: VecDeque<ColdRead>,
    corruptions: LoggedCorruptions,
    /// The reads of records on the ring, by the offset at which they begin.
    in_flight: BTreeMap<SegmentOffset, SharedRead>,
}

impl DiskReader {
    /// A buffer for a read of `bytes`, unless unsent replies hold all read memory.
    fn read_buffer(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        bytes: usize,
    ) -> Option<ReadBuf> {
        if !caches::may_read(cx, bytes) {
            return None;
        }
        cx.reactor.pool().read_buf(bytes)
    }

    /// Takes the next step of a read.
    pub fn start_read(&mut self, cx: &mut Context<'_, impl StoreMessage>, read: ColdRead) {
        let Some(read) = self.share(cx, read) else { return };
        caches::note_miss(cx, &read);
        match &read.plan {
            ReadPlan::Disk(plan) if plan.bytes > READ_BYTES_MAX && read.start().is_none() => {
                let plan = plan.clone();
                self.read_onto_heap(cx, read, plan);
            }
            ReadPlan::Disk(plan)
                if plan.bytes > READ_BYTES_MAX || is_in_backlog(cx, read.log_key, plan) =>
            {
                let plan = plan.clone();
                self.read_on_helper(cx, read, plan);
            }
            ReadPlan::Disk(_) => {
                let is_free = class_of(&read) == IoClass::Read
                    && cx.disk.dirs[cx.logs.dir_of(read.log_key)]
                        .scheduler
                        .is_free(cx.reactor.now(), IoClass::Read);
                self.read_on_ring(cx, read, is_free);
            }
            ReadPlan::Index(plan) => {
                let plan = plan.clone();
                self.read_index(cx, read, plan);
            }
            ReadPlan::Memory { slices, .. } => {
                let slices = slices.clone();
                end_read(cx, read.purpose, Ok(slices));
            }
            ReadPlan::Empty => end_read(cx, read.purpose, Ok(Vec::new())),
        }
    }

    fn read_on_ring(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        mut read: ColdRead,
        has_turn: bool,
    ) {
        let ReadPlan::Disk(mut plan) = read.plan.clone() else { unreachable!("it needs the disk") };
        let Some(replica) = cx.logs.get(read.log_key) else {
            return end_read(cx, read.purpose, Err(ErrorCode::NotLeaderOrFollower));
        };
        let Some(file) = read_handle(cx, read.log_key, plan.file) else {
            let path = replica.partition.log.dir().join(&plan.path);
            let data = cx.log_dir(read.log_key).data.clone();
            let io = cx.settings.io;
            let id = plan.file;
            let job =
                move || BlockingRead::File(id, open_segment(&data, &path, io, FileOpenMode::Read));
            return read_blocking(cx, read, JobQueue::FileRead, job);
        };
        if !has_turn {
            return cx.disk.dirs[replica.dir].scheduler.push(
                cx.reactor.now(),
                class_of(&read),
                QueuedIo::Read(read),
            );
        }
        if let Some(start) = read.start() {
            plan = sequential_plan(cx, start, plan);
            read.plan = ReadPlan::Disk(plan.clone());
        }
        let Some(buffer) = self.read_buffer(cx, plan.bytes) else {
            // Unsent replies hold all read memory. A fetch returns empty and a search fails with a
            // retriable error.
            return end_read(cx, read.purpose, Ok(Vec::new()));
        };
        self.read_file(cx, ReadRecipient::Request(read), &file, &plan, buffer);
    }

    /// Hands a read to the ring.
    fn read_file(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        by: ReadRecipient,
        file: &File,
        plan: &DiskReadPlan,
        buffer: ReadBuf,
    ) {
        let begun = cx.counters.disk_begun(DiskOpCategory::Read, cx.reactor.read_clock());
        let class =
            if let ReadRecipient::Request(read) = &by { class_of(read) } else { IoClass::Read };
        let ticket = cx.disk.dirs[cx.logs.dir_of(by.log_key())].scheduler.begin(
            cx.reactor.now(),
            class,
            plan.bytes,
        );
        if let Some(start) = by.start() {
            let earlier = self.in_flight.insert(start, SharedRead::of(plan));
            assert!(earlier.is_none(), "reads from the same offset share one disk read");
        }
        let token = cx.disk.in_flight.insert(DiskWork::Read { by, ticket, begun }).to_u64();
        cx.reactor.read(file, plan.at, buffer, plan.bytes, token);
    }

    fn read_index(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        read: ColdRead,
        plan: IndexLoadPlan,
    ) {
        let Some(replica) = cx.logs.get(read.log_key) else {
            return end_read(cx, read.purpose, Err(ErrorCode::NotLeaderOrFollower));
        };
        let dir = replica.partition.log.dir().to_path_buf();
        let data = cx.log_dir(read.log_key).data.clone();
        let job = move || {
            // A missing or unreadable index counts as empty, and the log then scans the segment
            // instead.
            let read = |name| match data.read_file(dir.join(name)) {
                Err(error) if fs::is_out_of_descriptors(&error) => Err(error),
                bytes => Ok(bytes.unwrap_or_default()),
            };
            let both = read(&plan.index).and_then(|index| Ok((index, read(&plan.timeindex)?)));
            BlockingRead::Index(plan.file, both)
        };
        read_blocking(cx, read, JobQueue::FileRead, job);
    }

    /// Reads a backlog from the page cache, or a batch that is larger than a read buffer.
    fn read_on_helper(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        read: ColdRead,
        plan: DiskReadPlan,
    ) {
        let Some(replica) = cx.logs.get(read.log_key) else {
            return end_read(cx, read.purpose, Err(ErrorCode::NotLeaderOrFollower));
        };
        let path = replica.partition.log.dir().join(&plan.path);
        if !caches::may_read(cx, plan.bytes) {
            return end_read(cx, read.purpose, Ok(Vec::new()));
        }
        let buffers = piece_sizes(plan.bytes).map(|bytes| cx.reactor.pool().read_buf(bytes));
        let mut buffers = match buffers.collect::<Option<Vec<_>>>() {
            Some(buffers) => buffers,
            // The batch's length may be damaged, and only its CRC can tell.
            None if plan.bytes > READ_BYTES_MAX => return self.read_onto_heap(cx, read, plan),
            None => return end_read(cx, read.purpose, Ok(Vec::new())),
        };
        let (queue, io) = helpers_for(cx, read.log_key, &plan);
        let data = cx.log_dir(read.log_key).data.clone();
        let job = move || {
            let file = open_segment(&data, &path, io, FileOpenMode::Read);
            let result =
                file.and_then(|file| ReadBuf::read_all(&mut buffers, &file, plan.at, plan.bytes));
            BlockingRead::Records(result.map(|()| buffers))
        };
        read_blocking(cx, read, queue, job);
    }

    /// Reads a large batch in one piece: for a search, which decodes its records, or because the
    /// pool cannot hold it.
    fn read_onto_heap(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        read: ColdRead,
        plan: DiskReadPlan,
    ) {
        if !cx.account.has_capacity(MemoryCategory::LargeReads, plan.bytes)
            || !caches::may_read(cx, plan.bytes)
        {
            return end_read(cx, read.purpose, Ok(Vec::new()));
        }
        let Some(replica) = cx.logs.get(read.log_key) else {
            return end_read(cx, read.purpose, Err(ErrorCode::NotLeaderOrFollower));
        };
        let path = replica.partition.log.dir().join(&plan.path);
        let data = cx.log_dir(read.log_key).data.clone();
        let charge = cx.account.charge(MemoryCategory::LargeReads, plan.bytes);
        let (queue, _) = helpers_for(cx, read.log_key, &plan);
        let job = move || {
            let mut bytes = vec![0; plan.bytes];
            let result = data.read_at(&path, plan.at, &mut bytes).map(|count| {
                bytes.truncate(count);
                bytes
            });
            BlockingRead::OnHeap { plan, bytes: result, _charge: charge }
        };
        read_blocking(cx, read, queue, job);
    }

    /// Handles the bytes of [`DiskReader::read_onto_heap`].
    fn on_heap_read(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        read: ColdRead,
        plan: &DiskReadPlan,
        raw: &[u8],
    ) {
        let Some(start) = read.start() else {
            return self.on_search_bytes_read(cx, read, plan, raw);
        };
        let log = &cx.logs.get(read.log_key).expect("the caller has looked it up").partition.log;
        match log.finish_large_read(plan, start.offset, &[raw]) {
            // The batch is intact, so its reader waits for memory.
            Ok(_) => end_read(cx, read.purpose, Ok(Vec::new())),
            Err(error) => self.nothing_found(cx, read, error),
        }
    }

    /// A step on the helper thread has ended.
    pub fn blocking_read_done(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        read: ColdRead,
        queue: ReadQueue,
        result: BlockingRead,
    ) {
        if let BlockingRead::Searched(found) = result {
            return self.batch_searched(cx, read, found);
        }
        let Some(replica) = cx.logs.get_mut(read.log_key) else {
            return end_read(cx, read.purpose, Err(ErrorCode::NotLeaderOrFollower));
        };
        match result {
            BlockingRead::Searched(_) => {
                unreachable!("it was just handled")
            }
            // After a failed swap of the cleaner, the name may belong to another file.
            _ if replica.partition.log.is_failed() => {
                end_read(cx, read.purpose, Err(ErrorCode::KafkaStorageError));
            }
            _ if queue.has_raced(&replica.partition.log) => self.read_again(cx, read),
            // Do not cache the handle of a deleted segment: it would keep the space allocated.
            BlockingRead::File(id, Ok(_)) if replica.partition.log.is_retired(id) => {
                self.read_again(cx, read);
            }
            BlockingRead::File(id, Ok(file)) => {
                cx.reserve_descriptors();
                cx.disk.handles.keep_reader(
                    cx.reactor.now(),
                    SegmentKey { log_key: read.log_key, file: id },
                    file,
                );
                self.start_read(cx, read);
            }
            BlockingRead::Index(id, Ok((index, timeindex))) => {
                replica.partition.log.load_index(id, &index, &timeindex);
                caches::evict_indexes(cx, Some(read.log_key));
                self.read_again(cx, read);
            }
            BlockingRead::OnHeap { plan, bytes: Ok(bytes), .. } => {
                self.on_heap_read(cx, read, &plan, &bytes)
            }
            BlockingRead::Records(Ok(buffers)) => self.request_read(cx, read, buffers),
            BlockingRead::File(_, Err(error))
            | BlockingRead::Records(Err(error))
            | BlockingRead::Index(_, Err(error))
            | BlockingRead::OnHeap { bytes: Err(error), .. } => {
                self.read_failed(cx, &read, &error);
            }
        }
    }

    pub fn read_failed(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        read: &ColdRead,
        error: &io::Error,
    ) {
        let is_retired = read
            .file()
            .is_some_and(|file| cx.logs.is_retired(SegmentKey { log_key: read.log_key, file }));
        if error.kind() == io::ErrorKind::NotFound && is_retired {
            // The segment was deleted after the read was planned, so ask the log for a new plan.
            return self.read_again(cx, read.clone());
        }
        if cx.log_limiter.allow() {
            let dir = cx.logs.get(read.log_key).map(|h| h.partition.log.dir().to_path_buf());
            tracing::error!(partition = ?dir, %error, "a read failed");
        }
        end_read(cx, read.purpose, Err(ErrorCode::KafkaStorageError));
    }

    /// The bytes that were read do not hold the wanted batch. Takes the next step, or fails.
    fn nothing_found(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        mut read: ColdRead,
        error: ReadError,
    ) {
        match error {
            ReadError::NeedMore(plan) => {
                read.plan = ReadPlan::Disk(plan);
                self.start_read(cx, read);
            }
            ReadError::Continue { from } => cx.emit(StoreEvent::Gap(read, from)),
            ReadError::Stale => self.read_again(cx, read),
            error => {
                self.corruptions.report(cx, read.log_key, &error);
                match (read_error(error), read.purpose.range()) {
                    (ErrorCode::CorruptMessage, Some((from, ..))) => {
                        cx.emit(StoreEvent::Damaged(read.log_key, from, read.purpose))
                    }
                    (code, _) => end_read(cx, read.purpose, Err(code)),
                }
            }
        }
    }

    /// Continues a read behind a gap, at offset `next`.
    pub fn skip_to(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        mut read: ColdRead,
        next: i64,
    ) {
        if let ReadPurpose::Fetch { from, .. }
        | ReadPurpose::Push { from, .. }
        | ReadPurpose::LastBatch { from, .. }
        | ReadPurpose::Backup { from, .. }
        | ReadPurpose::Load { from, .. } = &mut read.purpose
        {
            *from = next;
        }
        self.read_again(cx, read);
    }

    /// Asks the log for a new plan.
    pub fn read_again(&mut self, cx: &mut Context<'_, impl StoreMessage>, mut read: ColdRead) {
        let Some((from, upto, bytes_max)) = read.purpose.range() else {
            return cx.emit(StoreEvent::Search(read));
        };
        let Some(replica) = cx.logs.get(read.log_key) else {
            return end_read(cx, read.purpose, Err(ErrorCode::NotLeaderOrFollower));
        };
        match replica.partition.log.read(from, upto, bytes_max, true) {
            Ok(plan) => {
                read.plan = within_a_read(plan);
                self.start_read(cx, read);
            }
            // Only the bucket has the records now. The reader tries again, and finds them there.
            Err(ReadError::Stale) => end_read(cx, read.purpose, Ok(Vec::new())),
            Err(error) => end_read(cx, read.purpose, Err(read_error(error))),
        }
    }

    /// Starts a read that has waited in the scheduler.
    pub fn resume(&mut self, cx: &mut Context<'_, impl StoreMessage>, read: ColdRead) {
        if let Some(read) = self.share(cx, read) {
            self.read_on_ring(cx, read, true);
        }
    }
}

fn class_of(read: &ColdRead) -> IoClass {
    if matches!(read.purpose, ReadPurpose::Load { .. }) { IoClass::Load } else { IoClass::Read }
}

/// Whether the page cache has the records. A direct read would wait for their write-back.
fn is_in_backlog(
    cx: &Context<'_, impl StoreMessage>,
    log_key: LogKey,
    plan: &DiskReadPlan,
) -> bool {
    cx.logs
        .get(log_key)
        .is_some_and(|it| it.partition.log.is_in_backlog(plan.file, plan.position()))
}

/// The helpers that read a range of a segment, and how they open it. Those for a backlog never wait
/// for the volume.
fn helpers_for(
    cx: &Context<'_, impl StoreMessage>,
    log_key: LogKey,
    plan: &DiskReadPlan,
) -> (JobQueue, IoMode) {
    if is_in_backlog(cx, log_key, plan) {
        (JobQueue::CachedRead, IoMode::Buffered)
    } else {
        (JobQueue::FileRead, cx.settings.io)
    }
}

/// A handle to read that segment with, if one is open.
fn read_handle(cx: &Context<'_, impl StoreMessage>, log_key: LogKey, id: FileId) -> Option<File> {
    let writing = cx.logs.get(log_key)?.file(id);
    writing.or(cx.disk.handles.reader(SegmentKey { log_key, file: id })).cloned()
}

/// Runs a step of a read whose log is in the table, on the `preferred` helpers if that is safe.
fn read_blocking(
    cx: &mut Context<'_, impl StoreMessage>,
    read: ColdRead,
    preferred: JobQueue,
    job: impl FnOnce() -> BlockingRead + Send + 'static,
) {
    let replica = cx.logs.get(read.log_key).expect("the caller has looked the log up");
    let queue = ReadQueue::choose(&replica.partition.log, preferred);
    cx.spawn(replica.dir, queue.0, move || StoreJob::Read(read, queue, job()));
}

fn end_read(
    cx: &mut Context<'_, impl StoreMessage>,
    purpose: ReadPurpose,
    slices: Result<Vec<Slice>, ErrorCode>,
) {
    cx.emit(StoreEvent::ReadDone(purpose, slices));
}
