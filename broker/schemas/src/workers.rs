//! The parent's side of the child processes.
//!
//! Invariant: without recent work, there is neither a child nor a thread.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_client::now;
use ringlog_registry::{
    self as registry, RegistryErrorCode, ResolvedSchema, SchemaParser, SchemaTexts,
};
use serde::de::DeserializeOwned;

use crate::child::{COMMAND, WorkerJob};
use crate::source::text_bytes;
use crate::{Error, InvalidInput};

/// The most children of one pool. While a hostile schema occupies one, the others go on.
pub const WORKERS_MAX: usize = 4;
/// How long a job waits for a free child.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a child may be silent. Its limit of CPU time ends it much sooner, unless it is stopped.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A child ends when it has had no job for this long.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);
/// The most bytes of a child's answer.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
/// A child drops its loaded schemas when their texts exceed this many bytes.
const LOADED_BYTES_MAX: usize = 2 << 20;
/// The most schemas that a child keeps. Each one in Protobuf has a copy of its standard imports.
const LOADED_MAX: usize = 64;

/// A pool of child processes, which start when they are needed. Clones share the pool.
#[derive(Clone, Default)]
pub struct SchemaWorkers(Arc<WorkerPool>);

#[derive(Default)]
struct WorkerPool {
    state: Mutex<PoolState>,
    job_ended: Condvar,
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
    pub(crate) fn decode(
        &self,
        schema: &Arc<ResolvedSchema>,
        data: &[u8],
    ) -> Result<String, Error> {
        self.with_worker(|worker| {
            let slot = worker.load(schema)?;
            worker.ask(&WorkerJob::Decode { slot, data: STANDARD.encode(data) })
        })
    }

    pub(crate) fn encode(
        &self,
        schema: &Arc<ResolvedSchema>,
        json: &str,
        message: Option<String>,
    ) -> Result<Vec<u8>, Error> {
        let data: String = self.with_worker(|worker| {
            let slot = worker.load(schema)?;
            worker.ask(&WorkerJob::Encode { slot, json: json.into(), message })
        })?;
        Ok(STANDARD.decode(data).map_err(InvalidInput::new)?)
    }

    fn ask_for_registry<T: DeserializeOwned>(
        &self,
        job: &WorkerJob<'_>,
    ) -> Result<T, registry::Error> {
        self.with_worker(|worker| worker.ask(job)).map_err(|error| {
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
            let pool = self.clone();
            let thread = thread::Builder::new().name("schema-reaper".into());
            state.has_reaper = thread.spawn(move || pool.end_idle_children()).is_ok();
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

    fn end_idle_children(&self) {
        loop {
            let mut state = self.state();
            let Some(oldest) = state.idle.first() else {
                state.has_reaper = false;
                return;
            };
            let left = (oldest.used_at + IDLE_TIME_MAX).saturating_duration_since(now());
            let expired = left.is_zero().then(|| state.idle.remove(0));
            drop(state);
            drop(expired);
            thread::sleep(left);
        }
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SchemaParser for SchemaWorkers {
    fn parse(&mut self, schema: &ResolvedSchema) -> Result<SchemaTexts, registry::Error> {
        self.ask_for_registry(&WorkerJob::Parse(Cow::Borrowed(schema)))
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
            used_at: now(),
        })
    }

    /// Returns the schema's slot, and sends the schema if the child lacks it.
    fn load(&mut self, schema: &Arc<ResolvedSchema>) -> Result<usize, Error> {
        if let Some(slot) = self.loaded.iter().position(|it| it == schema) {
            return Ok(slot);
        }
        let bytes: usize = self.loaded.iter().map(|it| text_bytes(it)).sum();
        if bytes > LOADED_BYTES_MAX || self.loaded.len() == LOADED_MAX {
            self.loaded.clear();
        }
        let slot = self.loaded.len();
        self.ask::<()>(&WorkerJob::Load { slot, schema: Cow::Borrowed(&**schema) })?;
        self.loaded.push(Arc::clone(schema));
        Ok(slot)
    }

    fn ask<T: DeserializeOwned>(&mut self, job: &WorkerJob<'_>) -> Result<T, Error> {
        let response: Result<T, InvalidInput> = self.exchange(job).map_err(|_| Error::Limit)?;
        self.used_at = now();
        Ok(response?)
    }

    fn exchange<T: DeserializeOwned>(&mut self, job: &WorkerJob<'_>) -> io::Result<T> {
        let mut line = serde_json::to_vec(job)?;
        line.push(b'\n');
        self.socket.get_mut().write_all(&line)?;
        line.clear();
        self.socket.by_ref().take(RESPONSE_BYTES_MAX).read_until(b'\n', &mut line)?;
        let response = line.strip_suffix(b"\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(serde_json::from_slice(response)?)
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
