//! The child process. It is this program with the argument [`COMMAND`].
//!
//! It reads each [`WorkerJob`] from its standard input, and answers with a `Result<_, Invalid>`.
//! Both travel as [frames]. It ends when its input does.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::io::{self, BufRead};
use std::thread;

use ringlog_registry::{ResolvedSchema, SchemaFormat};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::avro::AvroSchema;
use crate::format::{
    Converter, Incompatibility, InvalidInput, ParsedSchema, SchemaCodec, shortened,
};
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::{frames, json};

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
/// A job leaves out its further payloads when its results have this many bytes. A payload of a few
/// bytes can become megabytes.
pub(crate) const RESULTS_BYTES_MAX: usize = 4 << 20;

/// What a child is asked to do.
#[derive(Serialize, Deserialize)]
pub(crate) enum WorkerJob<'a> {
    /// The answer is the schema's texts.
    Parse(Cow<'a, ResolvedSchema>),
    /// The answer is a list of incompatibilities.
    Check { reader: Cow<'a, ResolvedSchema>, writer: Cow<'a, ResolvedSchema> },
    /// The answer is a Protobuf schema's descriptor, or an Avro schema with its imports.
    Convert(Cow<'a, ResolvedSchema>),
    /// Keeps a schema in a slot, and frees all later slots.
    Load { slot: usize, schema: Cow<'a, ResolvedSchema> },
    /// Converts the payloads in the frame's attachment, each with its slot and its length. The
    /// answer has the length of each result, or its error. The results are attached.
    Transcode { direction: Cow<'a, Direction>, payloads: Vec<(usize, usize)> },
}

/// Which way payloads are converted.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Direction {
    /// From data to JSON.
    Decode,
    /// From JSON to data. `message` names a message type of Protobuf.
    Encode { message: Option<String> },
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
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(serve_jobs)?;
    thread.join().map_err(|_| io::Error::other("a job has panicked"))?
}

fn serve_jobs() -> io::Result<()> {
    let mut slots = Vec::new();
    let mut input = io::stdin().lock();
    let mut attachment = Vec::new();
    let mut results = Vec::new();
    while !input.fill_buf()?.is_empty() {
        let used_seconds = clock_gettime(ClockId::ProcessCPUTime).tv_sec as u64;
        limit(Resource::Cpu, used_seconds + CPU_SECONDS_MAX)?;
        let job = frames::read(&mut input, MEMORY_BYTES_MAX, &mut attachment)?;
        results.clear();
        let response = run(job, &attachment, &mut slots, &mut results);
        frames::write(&mut io::stdout().lock(), &response, &results)?;
    }
    Ok(())
}

fn limit(resource: Resource, value: u64) -> io::Result<()> {
    let maximum = getrlimit(resource).maximum;
    let current = Some(value.min(maximum.unwrap_or(u64::MAX)));
    Ok(setrlimit(resource, Rlimit { current, maximum })?)
}

/// A loaded schema. It is parsed when it is first needed.
struct LoadedSchema {
    schema: ResolvedSchema,
    codec: OnceCell<Result<Box<dyn SchemaCodec>, InvalidInput>>,
}

impl LoadedSchema {
    fn converter(&self, direction: &Direction) -> Result<Converter<'_>, InvalidInput> {
        // JSON is readable even if its schema is not.
        if let (Direction::Decode, SchemaFormat::Json) = (direction, self.schema.format) {
            return Ok(Box::new(json::append_on_one_line));
        }
        match (self.codec.get_or_init(|| codec(&self.schema)), direction) {
            (Ok(codec), Direction::Decode) => codec.decoder(),
            (Ok(codec), Direction::Encode { message }) => codec.encoder(message.as_deref()),
            (Err(why), _) => Err(InvalidInput::new(format!("the schema is invalid: {why}"))),
        }
    }
}

fn codec(schema: &ResolvedSchema) -> Result<Box<dyn SchemaCodec>, InvalidInput> {
    Ok(match schema.format {
        SchemaFormat::Avro => Box::new(AvroSchema::parse(schema)?),
        SchemaFormat::Protobuf => Box::new(ProtobufSchema::parse(schema)?),
        SchemaFormat::Json => Box::new(JsonSchema::parse(schema)?),
    })
}

/// Returns the job's answer. `results` gets its attachment.
fn run(
    job: WorkerJob<'_>,
    attachment: &[u8],
    slots: &mut Vec<LoadedSchema>,
    results: &mut Vec<u8>,
) -> Result<Box<RawValue>, InvalidInput> {
    Ok(match job {
        WorkerJob::Parse(schema) => to_raw_value(&match schema.format {
            SchemaFormat::Avro => AvroSchema::parse(&schema)?.texts()?,
            SchemaFormat::Protobuf => ProtobufSchema::parse(&schema)?.texts()?,
            SchemaFormat::Json => JsonSchema::parse(&schema)?.texts()?,
        }),
        WorkerJob::Check { reader, writer } => to_raw_value(&match reader.format {
            SchemaFormat::Avro => check::<AvroSchema>(&reader, &writer)?,
            SchemaFormat::Protobuf => check::<ProtobufSchema>(&reader, &writer)?,
            SchemaFormat::Json => check::<JsonSchema>(&reader, &writer)?,
        }),
        WorkerJob::Convert(schema) => to_raw_value(&match schema.format {
            SchemaFormat::Avro => AvroSchema::parse(&schema)?.resolved()?,
            SchemaFormat::Protobuf => ProtobufSchema::parse(&schema)?.serialized()?,
            SchemaFormat::Json => schema.text.clone(),
        }),
        WorkerJob::Load { slot, schema } => {
            slots.truncate(slot);
            slots.push(LoadedSchema { schema: schema.into_owned(), codec: OnceCell::new() });
            to_raw_value(&())
        }
        WorkerJob::Transcode { direction, payloads } => {
            to_raw_value(&transcode(slots, &direction, &payloads, attachment, results))
        }
    }?)
}

/// After this time, a batch takes no further payload, so that its caller can keep a deadline.
pub(crate) const BATCH_TIME: std::time::Duration = std::time::Duration::from_millis(250);

fn transcode(
    slots: &[LoadedSchema],
    direction: &Direction,
    payloads: &[(usize, usize)],
    mut attachment: &[u8],
    results: &mut Vec<u8>,
) -> Vec<Result<usize, InvalidInput>> {
    let converters = Vec::from_iter(slots.iter().map(|_| OnceCell::new()));
    let mut lengths = Vec::with_capacity(payloads.len());
    let began = ringlog_client::now();
    for &(slot, length) in payloads {
        let start = results.len();
        let is_late = !lengths.is_empty() && ringlog_client::now() - began >= BATCH_TIME;
        if start >= RESULTS_BYTES_MAX || is_late {
            break;
        }
        let payload = attachment.split_off(..length).expect("the parent has attached it");
        let converted = match converters[slot].get_or_init(|| slots[slot].converter(direction)) {
            Ok(convert) => convert(payload, results),
            Err(why) => Err(why.clone()),
        };
        if converted.is_err() {
            results.truncate(start);
        }
        lengths.push(converted.map(|()| results.len() - start));
    }
    lengths
}

fn check<T: ParsedSchema>(
    reader: &ResolvedSchema,
    writer: &ResolvedSchema,
) -> Result<Vec<String>, InvalidInput> {
    let found = T::parse(reader)?.check(&T::parse(writer)?);
    let describe = |it: &Incompatibility| shortened(&it.to_string());
    Ok(found.iter().take(INCOMPATIBILITIES_MAX).map(describe).collect())
}
