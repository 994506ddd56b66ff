//! The child process. It is this program with the argument [`COMMAND`].
//!
//! It reads a [`WorkerJob`] from each line of its standard input, and answers with a line that
//! holds a `Result<_, Invalid>`. Both are JSON, with binary data in Base64. It ends when its input
//! does.

use std::borrow::Cow;
use std::io::{self, Write};
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_registry::{ResolvedSchema, SchemaFormat};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::avro::AvroSchema;
use crate::format::{Incompatibility, InvalidInput, ParsedSchema, SchemaCodec, shortened};
use crate::json;
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;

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
pub(crate) enum WorkerJob<'a> {
    /// The answer is the schema's texts.
    Parse(Cow<'a, ResolvedSchema>),
    /// The answer is a list of incompatibilities.
    Check { reader: Cow<'a, ResolvedSchema>, writer: Cow<'a, ResolvedSchema> },
    /// The answer is a Protobuf schema's descriptor, or an Avro schema with its imports.
    Convert(Cow<'a, ResolvedSchema>),
    /// Keeps a schema in a slot, and frees all later slots.
    Load { slot: usize, schema: Cow<'a, ResolvedSchema> },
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
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(serve_jobs)?;
    thread.join().map_err(|_| io::Error::other("a job has panicked"))?
}

fn serve_jobs() -> io::Result<()> {
    let mut slots = Vec::new();
    for line in io::stdin().lines() {
        let used_seconds = clock_gettime(ClockId::ProcessCPUTime).tv_sec as u64;
        limit(Resource::Cpu, used_seconds + CPU_SECONDS_MAX)?;
        let response = run(serde_json::from_str(&line?)?, &mut slots);
        writeln!(io::stdout(), "{}", serde_json::to_string(&response)?)?;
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
    codec: Option<Result<Box<dyn SchemaCodec>, InvalidInput>>,
}

impl LoadedSchema {
    fn codec(&mut self) -> Result<&dyn SchemaCodec, InvalidInput> {
        match self.codec.get_or_insert_with(|| codec(&self.schema)) {
            Ok(codec) => Ok(&**codec),
            Err(why) => Err(InvalidInput::new(format!("the schema is invalid: {why}"))),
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

fn run(job: WorkerJob<'_>, slots: &mut Vec<LoadedSchema>) -> Result<Value, InvalidInput> {
    Ok(match job {
        WorkerJob::Parse(schema) => match schema.format {
            SchemaFormat::Avro => json!(AvroSchema::parse(&schema)?.texts()?),
            SchemaFormat::Protobuf => json!(ProtobufSchema::parse(&schema)?.texts()?),
            SchemaFormat::Json => json!(JsonSchema::parse(&schema)?.texts()?),
        },
        WorkerJob::Check { reader, writer } => match reader.format {
            SchemaFormat::Avro => check::<AvroSchema>(&reader, &writer)?.into(),
            SchemaFormat::Protobuf => check::<ProtobufSchema>(&reader, &writer)?.into(),
            SchemaFormat::Json => check::<JsonSchema>(&reader, &writer)?.into(),
        },
        WorkerJob::Convert(schema) => match schema.format {
            SchemaFormat::Avro => AvroSchema::parse(&schema)?.resolved()?.into(),
            SchemaFormat::Protobuf => ProtobufSchema::parse(&schema)?.serialized()?.into(),
            SchemaFormat::Json => schema.text.clone().into(),
        },
        WorkerJob::Load { slot, schema } => {
            slots.truncate(slot);
            slots.push(LoadedSchema { schema: schema.into_owned(), codec: None });
            Value::Null
        }
        WorkerJob::Decode { slot, data } => {
            let data = STANDARD.decode(data).map_err(InvalidInput::new)?;
            match slots[slot].schema.format {
                // JSON is readable even if its schema is not.
                SchemaFormat::Json => json::compact(&data)?.into(),
                SchemaFormat::Avro | SchemaFormat::Protobuf => {
                    slots[slot].codec()?.decode(&data)?.into()
                }
            }
        }
        WorkerJob::Encode { slot, json, message } => {
            STANDARD.encode(slots[slot].codec()?.encode(&json, message.as_deref())?).into()
        }
    })
}

fn check<T: ParsedSchema>(
    reader: &ResolvedSchema,
    writer: &ResolvedSchema,
) -> Result<Vec<String>, InvalidInput> {
    let found = T::parse(reader)?.check(&T::parse(writer)?);
    let describe = |it: &Incompatibility| shortened(&it.to_string());
    Ok(found.iter().take(INCOMPATIBILITIES_MAX).map(describe).collect())
}
