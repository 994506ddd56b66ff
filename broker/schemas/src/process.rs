//! Runs the decoders in a child process. A hostile schema can make their libraries panic, loop or
//! take gigabytes, and the kernel then ends only that process.
//!
//! The child is this program with the argument [`COMMAND`]. It reads `id u32 | length u32 | data`
//! from its standard input, and answers each with a line of JSON. It ends when its input does.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use ringlog_client::{Decoded, Message, Payload, Undecodable, now};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::{PAYLOAD_BYTES_MAX, Registry};

/// The subcommand for which the program must call [`serve`].
pub const COMMAND: &str = "decode-schemas";
/// The child gets the registry's address in this variable, because it may hold a password.
const URL_VARIABLE: &str = "RINGLOG_SCHEMA_REGISTRY";
/// The most memory of the child, in bytes.
const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// The most CPU time for one payload, in seconds.
const CPU_SECONDS_MAX: u64 = 5;
/// How long a schema is not tried again after it has ended the child.
const BAN_TIME: Duration = Duration::from_secs(60);

/// What the child answers for one payload.
type Answer = Result<Decoded, Undecodable>;

/// Decodes messages with the schemas of one registry. Threads that share it take turns.
pub struct Decoder {
    url: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// It is started for the first payload that names a schema.
    worker: Option<Worker>,
    /// The ids of the schemas that have ended a child, each with the time of that.
    banned: HashMap<u32, Instant>,
}

impl Decoder {
    /// A decoder for the registry at `url`, which may have a user and a password.
    pub fn new(url: &str) -> Decoder {
        Decoder { url: url.into(), state: Mutex::default() }
    }

    /// Sets [`Payload::decoded`] for the key and the value of a message, if they name a schema.
    /// This can block for several seconds.
    pub fn decode(&self, message: &mut Message) {
        for payload in [&mut message.key, &mut message.value].into_iter().flatten() {
            if let Some((&[0, a, b, c, d], data)) = payload.bytes.split_first_chunk() {
                let answer = self.answer(u32::from_be_bytes([a, b, c, d]), payload, data);
                payload.decoded = Some(answer);
            }
        }
    }

    fn answer(&self, id: u32, payload: &Payload, data: &[u8]) -> Answer {
        if payload.size > PAYLOAD_BYTES_MAX {
            return Err(Undecodable("only payloads of up to 1 MiB are decoded".into()));
        } else if payload.is_cut() {
            return Err(Undecodable("only the beginning of the payload was read".into()));
        }
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.banned.retain(|_, since| now() < *since + BAN_TIME);
        if !state.banned.contains_key(&id) {
            let worker = state.worker.take().map_or_else(|| Worker::start(&self.url), Ok);
            let mut worker = worker
                .map_err(|error| Undecodable(format!("the decoder cannot start: {error}")))?;
            if let Ok(answer) = worker.ask(id, data) {
                state.worker = Some(worker);
                return answer;
            }
            state.banned.insert(id, now());
        }
        Err(Undecodable(format!(
            "the decoder has failed with schema {id}, or needed too much time or memory"
        )))
    }
}

struct Worker {
    child: Child,
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Worker {
    fn start(url: &str) -> io::Result<Worker> {
        // This path works even after an upgrade has replaced the program's file.
        let mut command = Command::new("/proc/self/exe");
        command.arg(COMMAND).env_clear().env(URL_VARIABLE, url);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (requests, answers) = pipes.expect("both are piped");
        Ok(Worker { child, requests, answers: BufReader::new(answers) })
    }

    fn ask(&mut self, id: u32, data: &[u8]) -> io::Result<Answer> {
        let head = [id, data.len() as u32].map(u32::to_be_bytes);
        self.requests.write_all(&[head.as_flattened(), data].concat())?;
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

/// Is the child of a [`Decoder`], until its standard input ends.
///
/// # Errors
/// A limit cannot be set, or a pipe has broken.
pub fn serve() -> io::Result<()> {
    limit(Resource::Core, 0)?;
    limit(Resource::Data, MEMORY_BYTES_MAX)?;
    let registry = Registry::new(&std::env::var(URL_VARIABLE).map_err(io::Error::other)?);
    let mut input = io::stdin().lock();
    let mut head = [[0; 4]; 2];
    while input.read_exact(head.as_flattened_mut()).is_ok() {
        let [id, length] = head.map(u32::from_be_bytes);
        let mut data = Vec::new();
        input.by_ref().take(length.into()).read_to_end(&mut data)?;
        let used_seconds = clock_gettime(ClockId::ProcessCPUTime).tv_sec as u64;
        limit(Resource::Cpu, used_seconds + CPU_SECONDS_MAX)?;
        let answer: Answer = registry.decode(id, &data);
        writeln!(io::stdout(), "{}", serde_json::to_string(&answer)?)?;
    }
    Ok(())
}

fn limit(resource: Resource, value: u64) -> io::Result<()> {
    let maximum = getrlimit(resource).maximum;
    let current = Some(value.min(maximum.unwrap_or(u64::MAX)));
    Ok(setrlimit(resource, Rlimit { current, maximum })?)
}
