//! The child process. It is this program with the argument [`COMMAND`].
//!
//! It reads a [`Job`] from each line of its standard input, and answers with a line that holds a
//! `Result<_, Invalid>`. Both are JSON, with binary data in Base64. It ends when its input does.

use std::borrow::Cow;
use std::io::{self, Write};
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_registry::{Format, Resolved};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::avro::Avro;
use crate::format::{Codec, Incompatibility, Invalid, Parsed, shortened};
use crate::json;
use crate::json_schema::JsonSchema;
use crate::protobuf::Protobuf;

/// The subcommand for which the program must call [`serve`].
pub const COMMAND: &str = "schema-worker";
/// The most memory of a child, in bytes.
const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// The size of the stack in bytes, whatever `ulimit` says.
const STACK_BYTES: usize = 16 << 20;
/// The most CPU time for one job, in seconds.
const CPU_SECONDS_MAX: u64 = 5;
/// The most incompatibilities that are reported for two schemas.
const INCOMPATIBILITIES_MAX: usize = 50;

/// What a child is asked to do.
#[derive(Serialize, Deserialize)]
pub(crate) enum Job<'a> {
    /// The answer is the schema's texts.
    Parse(Cow<'a, Resolved>),
    /// The answer is a list of incompatibilities.
    Check { reader: Cow<'a, Resolved>, writer: Cow<'a, Resolved> },
    /// The answer is the descriptor of a Protobuf schema.
    Serialize(Cow<'a, Resolved>),
    /// Keeps a schema in a slot, and frees all later slots.
    Load { slot: usize, schema: Cow<'a, Resolved> },
    /// The answer is the data as JSON.
    Decode { slot: usize, data: String },
    /// The answer is the data.
    Encode { slot: usize, json: String, message: Option<String> },
}

/// Does the work of a child, until its standard input ends.
///
/// # Errors
/// A limit cannot be set, or the parent is gone.
#[allow(clippy::disallowed_methods, reason = "the child is not simulated")]
pub fn serve() -> io::Result<()> {
    // If a container runs out of memory, the kernel should end this process and not the broker.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    limit(Resource::Core, 0)?;
    limit(Resource::Data, MEMORY_BYTES_MAX)?;
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(answer_jobs)?;
    thread.join().map_err(|_| io::Error::other("a job has panicked"))?
}

fn answer_jobs() -> io::Result<()> {
    let mut slots = Vec::new();
    for line in io::stdin().lines() {
        let used_seconds = clock_gettime(ClockId::ProcessCPUTime).tv_sec as u64;
        limit(Resource::Cpu, used_seconds + CPU_SECONDS_MAX)?;
        let answer = run(serde_json::from_str(&line?)?, &mut slots);
        writeln!(io::stdout(), "{}", serde_json::to_string(&answer)?)?;
    }
    Ok(())
}

fn limit(resource: Resource, value: u64) -> io::Result<()> {
    let maximum = getrlimit(resource).maximum;
    let current = Some(value.min(maximum.unwrap_or(u64::MAX)));
    Ok(setrlimit(resource, Rlimit { current, maximum })?)
}

/// A loaded schema. It is parsed when it is first needed.
struct Slot {
    schema: Resolved,
    codec: Option<Result<Box<dyn Codec>, Invalid>>,
}

impl Slot {
    fn codec(&mut self) -> Result<&dyn Codec, Invalid> {
        match self.codec.get_or_insert_with(|| codec(&self.schema)) {
            Ok(codec) => Ok(&**codec),
            Err(why) => Err(Invalid::new(format!("the schema is invalid: {why}"))),
        }
    }
}

fn codec(schema: &Resolved) -> Result<Box<dyn Codec>, Invalid> {
    Ok(match schema.format {
        Format::Avro => Box::new(Avro::parse(schema)?),
        Format::Protobuf => Box::new(Protobuf::parse(schema)?),
        Format::Json => Box::new(JsonSchema::parse(schema)?),
    })
}

fn run(job: Job<'_>, slots: &mut Vec<Slot>) -> Result<Value, Invalid> {
    Ok(match job {
        Job::Parse(schema) => match schema.format {
            Format::Avro => json!(Avro::parse(&schema)?.texts()?),
            Format::Protobuf => json!(Protobuf::parse(&schema)?.texts()?),
            Format::Json => json!(JsonSchema::parse(&schema)?.texts()?),
        },
        Job::Check { reader, writer } => match reader.format {
            Format::Avro => check::<Avro>(&reader, &writer)?.into(),
            Format::Protobuf => check::<Protobuf>(&reader, &writer)?.into(),
            Format::Json => check::<JsonSchema>(&reader, &writer)?.into(),
        },
        Job::Serialize(schema) => Protobuf::parse(&schema)?.serialized().into(),
        Job::Load { slot, schema } => {
            slots.truncate(slot);
            slots.push(Slot { schema: schema.into_owned(), codec: None });
            Value::Null
        }
        Job::Decode { slot, data } => {
            let data = STANDARD.decode(data).map_err(Invalid::new)?;
            match slots[slot].schema.format {
                // JSON is readable even if its schema is not.
                Format::Json => json::compact(&data)?.into(),
                Format::Avro | Format::Protobuf => slots[slot].codec()?.decode(&data)?.into(),
            }
        }
        Job::Encode { slot, json, message } => {
            STANDARD.encode(slots[slot].codec()?.encode(&json, message.as_deref())?).into()
        }
    })
}

fn check<T: Parsed>(reader: &Resolved, writer: &Resolved) -> Result<Vec<String>, Invalid> {
    let found = T::parse(reader)?.check(&T::parse(writer)?);
    let describe = |it: &Incompatibility| shortened(&it.to_string());
    Ok(found.iter().take(INCOMPATIBILITIES_MAX).map(describe).collect())
}
