//! The parent's side of the child processes.
//!
//! Invariant: without recent work, there is neither a child nor a thread.

use std::borrow::Cow;
use std::io::{self, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use ringlog_client::now;
use ringlog_registry::{
    self as registry, RegistryErrorCode, ResolvedSchema, SchemaParser, SchemaTexts,
};
use serde::de::DeserializeOwned;

use crate::child::{BATCH_TIME, COMMAND, Direction, RESULTS_BYTES_MAX, WorkerJob};
use crate::parsed_texts::ParsedTexts;
use crate::source::text_bytes;
use crate::{Error, InvalidInput, frames};

/// The most children of one pool. While a hostile schema occupies one, the others go on.
pub const WORKERS_MAX: usize = 4;
/// How long a job waits for a free child.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a child may be silent. Its limit of CPU time ends it much sooner, unless it is stopped.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A child ends when it has had no job for this long.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);
/// The most bytes of a child's answer.
const RESPONSE_BYTES_MAX: u64 = (16 << 20) + RESULTS_BYTES_MAX as u64;
/// The most payloads of one job, and the bytes after which it takes no more. With these, the
/// round trip costs little beside the work.
pub const JOB_PAYLOADS_MAX: usize = 1024;
const JOB_BYTES_MAX: usize = 256 << 10;
/// A child drops its loaded schemas when their texts exceed this many bytes.
const LOADED_BYTES_MAX: usize = 2 << 20;
/// The most schemas that a child keeps. Each one in Protobuf has a copy of its standard imports.
const LOADED_MAX: usize = 64;

/// Data or JSON, with the schema that converts it.
pub(crate) type SchemaPayload<'a> = (&'a Arc<ResolvedSchema>, &'a [u8]);

/// A pool of child processes, which start when they are needed. Clones share the pool.
#[derive(Clone, Default)]
pub struct SchemaWorkers(Arc<WorkerPool>);

#[derive(Default)]
struct WorkerPool {
    state: Mutex<PoolState>,
    job_ended: Condvar,
    parsed: Mutex<ParsedTexts>,
}

#[derive(Default)]
struct PoolState {
    /// The last one gets the next job, so that surplus children stay idle and end.
    idle: Vec<WorkerProcess>,
    busy: usize,
    /// Whether a thread runs [`SchemaWorkers::end_idle_children`].
    has_reaper: bool,
}

impl SchemaWorkers {
    /// Converts some of the first payloads, at least one, and returns their results. How many
    /// depends on their sizes and on those of the results, so memory and time are bounded. An error
    /// that is not [`Error::Invalid`] is the last result.
    pub(crate) fn transcode(
        &self,
        direction: &Direction,
        payloads: &[SchemaPayload<'_>],
    ) -> Vec<Result<Vec<u8>, Error>> {
        if payloads.is_empty() {
            return Vec::new();
        }
        let job = |payloads| self.with_worker(|worker| worker.transcode(direction, payloads));
        match job(payloads) {
            Ok(results) => return results,
            Err(Error::Limit) if payloads.len() > 1 => {}
            Err(error) => return vec![Err(error)],
        }
        // Only the payload that has ended the child may be blamed, so each gets its own job.
        let mut results = Vec::new();
        let mut bytes = 0;
        let began = now();
        for payload in payloads.chunks(1).take(JOB_PAYLOADS_MAX) {
            match job(payload) {
                Ok(result) => {
                    bytes += result.iter().flatten().map(Vec::len).sum::<usize>();
                    results.extend(result);
                }
                Err(error) => {
                    results.push(Err(error));
                    break;
                }
            }
            if bytes >= RESULTS_BYTES_MAX || now() - began >= BATCH_TIME {
                break;
            }
        }
        results
    }

    fn ask_for_registry<T: DeserializeOwned>(
        &self,
        job: &WorkerJob<'_>,
    ) -> Result<T, registry::Error> {
        self.with_worker(|worker| worker.ask(job, &[])).map_err(|error| {
            let (code, verdict) = match error {
                Error::Invalid(_) => (RegistryErrorCode::InvalidSchema, "is invalid"),
                Error::Limit => (RegistryErrorCode::TooLarge, "is refused"),
                Error::Busy => (RegistryErrorCode::Unavailable, "was not checked"),
                Error::Source(_) | Error::Start(_) => (RegistryErrorCode::Store, "was not checked"),
            };
            registry::Error::new(code, format!("The schema {verdict}: {error}."))
        })
    }

    fn with_worker<T>(
        &self,
        work: impl FnOnce(&mut WorkerProcess) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut worker = self.reserve()?;
        let result = match &mut worker {
            Some(worker) => work(worker),
            None => {
                WorkerProcess::start().map_err(Error::Start).and_then(|it| work(worker.insert(it)))
            }
        };
        let worker = worker.filter(|_| !matches!(result, Err(Error::Limit)));

        let mut state = self.state();
        state.busy -= 1;
        state.idle.extend(worker);
        if !state.has_reaper {
            let pool = Arc::downgrade(&self.0);
            let thread = thread::Builder::new().name("schema-reaper".into());
            state.has_reaper = thread.spawn(move || Self::end_idle_children(&pool)).is_ok();
        }
        self.0.job_ended.notify_one();
        result
    }

    /// Waits until another job may run. Returns an idle child, if there is one.
    fn reserve(&self) -> Result<Option<WorkerProcess>, Error> {
        let is_full = |state: &mut PoolState| state.busy == WORKERS_MAX;
        let waited = self.0.job_ended.wait_timeout_while(self.state(), QUEUE_TIME_MAX, is_full);
        let (mut state, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        if wait.timed_out() {
            return Err(Error::Busy);
        }
        state.busy += 1;
        // A child that was killed while it was idle must not count against the next schema.
        state.idle.retain_mut(|worker| matches!(worker.child.try_wait(), Ok(None)));
        Ok(state.idle.pop())
    }

    /// This does not keep the pool alive, so a command ends its children before it exits.
    fn end_idle_children(pool: &Weak<WorkerPool>) {
        while let Some(workers) = pool.upgrade().map(SchemaWorkers) {
            let mut state = workers.state();
            let Some(oldest) = state.idle.first() else {
                state.has_reaper = false;
                return;
            };
            let left = (oldest.used_at + IDLE_TIME_MAX).saturating_duration_since(now());
            let expired = left.is_zero().then(|| state.idle.remove(0));
            drop(state);
            drop((expired, workers));
            thread::sleep(left);
        }
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SchemaParser for SchemaWorkers {
    fn parse(&mut self, schema: &ResolvedSchema) -> Result<SchemaTexts, registry::Error> {
        let parsed = || self.0.parsed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(texts) = parsed().get(schema) {
            return Ok(texts);
        }
        let texts = self.ask_for_registry(&WorkerJob::Parse(Cow::Borrowed(schema)))?;
        parsed().insert(schema, &texts);
        Ok(texts)
    }

    fn check(
        &mut self,
        reader: &ResolvedSchema,
        writer: &ResolvedSchema,
    ) -> Result<Vec<String>, registry::Error> {
        let job = WorkerJob::Check { reader: Cow::Borrowed(reader), writer: Cow::Borrowed(writer) };
        self.ask_for_registry(&job)
    }

    fn convert(&mut self, schema: &ResolvedSchema) -> Result<String, registry::Error> {
        self.ask_for_registry(&WorkerJob::Convert(Cow::Borrowed(schema)))
    }
}

/// One child. Dropping it ends the process.
struct WorkerProcess {
    child: Child,
    /// The child's standard input and output. Unlike a pipe, a socket has timeouts.
    socket: BufReader<UnixStream>,
    /// The schemas in the child's slots.
    loaded: Vec<Arc<ResolvedSchema>>,
    /// The attachment of the child's last answer.
    results: Vec<u8>,
    used_at: Instant,
}

impl WorkerProcess {
    fn start() -> io::Result<WorkerProcess> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(SILENCE_MAX))?;
        ours.set_write_timeout(Some(SILENCE_MAX))?;
        let theirs = OwnedFd::from(theirs);
        // This path works even after an upgrade has replaced the program's file.
        let mut command = Command::new("/proc/self/exe");
        command.arg(COMMAND).env_clear().stderr(Stdio::null());
        let child = command.stdin(theirs.try_clone()?).stdout(theirs).spawn()?;
        Ok(WorkerProcess {
            child,
            socket: BufReader::new(ours),
            loaded: Vec::new(),
            results: Vec::new(),
            used_at: now(),
        })
    }

    /// Converts as many of the first payloads as one job allows.
    fn transcode(
        &mut self,
        direction: &Direction,
        payloads: &[SchemaPayload<'_>],
    ) -> Result<Vec<Result<Vec<u8>, Error>>, Error> {
        let mut sent = Vec::new();
        let mut attachment = Vec::new();
        for (schema, bytes) in payloads.iter().take(JOB_PAYLOADS_MAX) {
            let known = self.slot_of(schema);
            // Loading into full slots would drop the schemas of the earlier payloads.
            let would_drop = known.is_none() && self.is_full() && !sent.is_empty();
            if would_drop || attachment.len() >= JOB_BYTES_MAX {
                break;
            }
            sent.push((known.map_or_else(|| self.load(schema), Ok)?, bytes.len()));
            attachment.extend_from_slice(bytes);
        }
        let count = sent.len();
        let job = WorkerJob::Transcode { direction: Cow::Borrowed(direction), payloads: sent };
        let lengths: Vec<Result<usize, InvalidInput>> = self.ask(&job, &attachment)?;
        if !(1..=count).contains(&lengths.len()) {
            return Err(Error::Limit);
        }
        let mut rest = &self.results[..];
        let mut results = Vec::with_capacity(lengths.len());
        for length in lengths {
            results.push(match length {
                Ok(length) => Ok(rest.split_off(..length).ok_or(Error::Limit)?.to_vec()),
                Err(why) => Err(why.into()),
            });
        }
        Ok(results)
    }

    /// The slot in which the child has this schema.
    fn slot_of(&mut self, schema: &Arc<ResolvedSchema>) -> Option<usize> {
        let same = self.loaded.iter().position(|loaded| Arc::ptr_eq(loaded, schema));
        same.or_else(|| {
            let slot = self.loaded.iter().position(|loaded| loaded == schema)?;
            // The next payload need not compare the texts.
            self.loaded[slot] = Arc::clone(schema);
            Some(slot)
        })
    }

    fn is_full(&self) -> bool {
        let bytes: usize = self.loaded.iter().map(|schema| text_bytes(schema)).sum();
        bytes > LOADED_BYTES_MAX || self.loaded.len() == LOADED_MAX
    }

    /// Sends a schema to the child, and returns its slot.
    fn load(&mut self, schema: &Arc<ResolvedSchema>) -> Result<usize, Error> {
        if self.is_full() {
            self.loaded.clear();
        }
        let slot = self.loaded.len();
        self.ask::<()>(&WorkerJob::Load { slot, schema: Cow::Borrowed(&**schema) }, &[])?;
        self.loaded.push(Arc::clone(schema));
        Ok(slot)
    }

    fn ask<T: DeserializeOwned>(
        &mut self,
        job: &WorkerJob<'_>,
        attachment: &[u8],
    ) -> Result<T, Error> {
        let response: Result<T, InvalidInput> =
            frames::write(self.socket.get_mut(), job, attachment)
                .and_then(|()| {
                    frames::read(&mut self.socket, RESPONSE_BYTES_MAX, &mut self.results)
                })
                .map_err(|_| Error::Limit)?;
        self.used_at = now();
        Ok(response?)
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
