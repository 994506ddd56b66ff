//! `ringlog produce` writes the messages on standard input to a topic.

use std::io::{self, BufRead, BufReader, IsTerminal, Read};

use anyhow::Context;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use ringlog_client::{Admin, Error, NewMessage, Producer, RecordMetadata, Result, counted};
use ringlog_wire::batch::Compression;
use ringlog_wire::frame::FRAME_BYTES_MAX;
use ringlog_wire::text;

use crate::connect::ConnectArgs;
use crate::encoding::{EncodedPrefix, EncodingArgs, MessageEncoders};
use crate::line::MessageLine;
use crate::names::TopicName;
use crate::output::{json_line, say, warn};

/// The most bytes of input, and of messages, that are collected before they are sent.
const CHUNK_BYTES: usize = 1 << 20;
/// The longest line in bytes. It has room for the largest message as Base64.
const LINE_BYTES_MAX: u64 = 2 * FRAME_BYTES_MAX as u64;

/// The arguments of `ringlog produce`.
#[derive(Args, Clone, Debug)]
pub struct ProduceArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    topic: TopicName,
    /// The key of every message
    #[arg(long)]
    key: Option<String>,
    /// Take the text before the first SEPARATOR of each line as the key
    #[arg(
        long,
        value_name = "SEPARATOR",
        conflicts_with_all = ["key", "input"],
        value_parser = NonEmptyStringValueParser::new()
    )]
    key_separator: Option<String>,
    /// Add a header to every message. You can repeat this flag
    #[arg(long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, String)>,
    /// Write to this partition [default: the key decides, as in Kafka's Java client]
    #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// How standard input is divided into messages
    #[arg(long, value_name = "FORMAT", default_value = "lines")]
    input: InputFormat,
    #[command(flatten)]
    encoding: EncodingArgs,
    /// How the batches are compressed
    #[arg(long, value_name = "CODEC", default_value = "none")]
    compression: Codec,
    /// Print the partition and the offset of each message as one line of JSON, or `null` if it was
    /// not acknowledged
    #[arg(long)]
    json: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum InputFormat {
    /// Each line of text is the value of a message
    Lines,
    /// All input is the value of one message, byte for byte
    Whole,
    /// Each line is a message in the form that `ringlog consume --json` prints
    Json,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
pub(crate) enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Compression {
        match codec {
            Codec::None => Compression::None,
            Codec::Gzip => Compression::Gzip,
            Codec::Snappy => Compression::Snappy,
            Codec::Lz4 => Compression::Lz4,
            Codec::Zstd => Compression::Zstd,
        }
    }
}

fn header(text: &str) -> anyhow::Result<(String, String)> {
    let (name, value) = text.split_once('=').context("expected NAME=VALUE")?;
    Ok((name.into(), value.into()))
}

/// What the next line of the input stands for.
pub(crate) enum InputLine {
    Message(NewMessage),
    /// The line is empty, in a format in which that is no message.
    Blank,
    /// The line is a copy of a message whose transaction was aborted.
    Aborted,
    /// The input has ended.
    End,
}

/// Reads up to the end of a line, or of all input. Returns `None` if no line is left.
pub(crate) fn read_line(input: &mut dyn BufRead, is_whole: bool) -> Result<Option<Vec<u8>>> {
    let mut input = input.take(LINE_BYTES_MAX);
    let mut bytes = Vec::new();
    let count =
        if is_whole { input.read_to_end(&mut bytes) } else { input.read_until(b'\n', &mut bytes) };
    let count = count.map_err(|error| format!("standard input: {error}"))?;
    if input.limit() == 0 {
        return Err(Error::invalid("a message must be smaller than 100 MiB"));
    }
    if !is_whole {
        bytes.pop_if(|last| *last == b'\n');
        bytes.pop_if(|last| *last == b'\r');
    }
    Ok((count > 0 || is_whole).then_some(bytes))
}

/// The message of a line. With a `separator`, the text in front of the first one is the key.
pub(crate) fn split_line(line: Vec<u8>, separator: Option<&str>) -> Result<InputLine> {
    let Some(separator) = separator else {
        return Ok(InputLine::Message(NewMessage { value: Some(line), ..NewMessage::default() }));
    };
    if line.is_empty() {
        return Ok(InputLine::Blank);
    }
    let at = line.windows(separator.len()).position(|it| it == separator.as_bytes());
    let at = at.ok_or_else(|| Error::invalid(format!("it has no {separator:?}")))?;
    let key = Some(line[..at].to_vec());
    let value = Some(line[at + separator.len()..].to_vec());
    Ok(InputLine::Message(NewMessage { key, value, ..NewMessage::default() }))
}

impl ProduceArgs {
    /// Standard input, as text unless it is one payload that must pass untouched.
    fn input(&self, encoders: &MessageEncoders) -> Box<dyn Read> {
        if self.input == InputFormat::Whole && !encoders.encodes_values() {
            Box::new(io::stdin())
        } else {
            Box::new(text::reader(io::stdin()))
        }
    }

    /// Reads the next line.
    fn read(
        &self,
        input: &mut dyn BufRead,
        encoders: &MessageEncoders,
        is_first: bool,
    ) -> Result<InputLine> {
        let is_whole = self.input == InputFormat::Whole;
        if is_whole && !is_first {
            return Ok(InputLine::End);
        }
        let Some(bytes) = read_line(input, is_whole)? else { return Ok(InputLine::End) };
        let is_json = self.input == InputFormat::Json || encoders.encodes_values();
        if is_json && !is_whole && bytes.trim_ascii().is_empty() {
            return Ok(InputLine::Blank);
        }
        let line = match self.input {
            InputFormat::Json => MessageLine::parse(&bytes)?,
            InputFormat::Lines | InputFormat::Whole => {
                split_line(bytes, self.key_separator.as_deref())?
            }
        };
        let InputLine::Message(mut message) = line else { return Ok(line) };
        message.partition = self.partition.or(message.partition);
        message.key = self.key.clone().map(String::into_bytes).or(message.key);
        let headers = self.header.iter().cloned();
        message.headers.extend(headers.map(|(name, value)| (name, Some(value.into_bytes()))));
        Ok(InputLine::Message(message))
    }
}

/// Writes the messages, and says how many were written, also after a failure.
///
/// # Errors
/// A line is malformed, or a message cannot be written.
pub fn run(args: &ProduceArgs) -> Result<()> {
    let brokers = args.connect.bootstrap()?;
    let admin = &mut Admin::connect(&brokers)?;
    let encoders = MessageEncoders::new(&args.encoding, &brokers)?;
    let mut producer = Producer::open(admin, args.topic.get(), args.compression.into(), true)?;
    let mut is_first = true;
    let mut aborted = 0_u64;
    let read = |input: &mut dyn BufRead| {
        let line = args.read(input, &encoders, std::mem::take(&mut is_first))?;
        aborted += u64::from(matches!(line, InputLine::Aborted));
        Ok(line)
    };
    let mut count = 0;
    let done = write(admin, &mut producer, &encoders, args.input(&encoders), read, |written| {
        count += written.iter().flatten().count();
        if args.json && !written.is_empty() {
            say(written.iter().map(json_line).collect::<String>().trim_end());
        }
    });
    if aborted > 0 {
        let messages = counted(aborted as i64, "message", "messages");
        warn(&format!("left out {messages} of aborted transactions"));
    }
    if !args.json && (done.is_ok() || count > 0) {
        let plural = if count == 1 { "" } else { "s" };
        say(&format!("wrote {count} message{plural} to topic {}", args.topic.get()));
    }
    done
}

/// Writes the messages that `read` makes of the `input`. `report` gets the place of each message
/// that was sent, or `None` if it was not acknowledged.
pub(crate) fn write(
    admin: &mut Admin,
    producer: &mut Producer,
    encoders: &MessageEncoders,
    input: impl Read,
    mut read: impl FnMut(&mut dyn BufRead) -> Result<InputLine>,
    mut report: impl FnMut(&[Option<RecordMetadata>]),
) -> Result<()> {
    if io::stdin().is_terminal() {
        warn("type the messages, and press Ctrl-D at the end");
    }
    let mut input = BufReader::with_capacity(CHUNK_BYTES, input);
    let mut chunk = Vec::new();
    let mut line_numbers = Vec::new();
    let mut chunk_bytes = 0;
    let mut number = 0_u64;
    loop {
        number += 1;
        let next = read(&mut input).map(|line| match line {
            InputLine::Message(message) => {
                chunk_bytes += message.size();
                chunk.push(message);
                line_numbers.push(number);
                true
            }
            InputLine::Blank | InputLine::Aborted => true,
            InputLine::End => false,
        });
        // Messages wait for each other only while the next line has arrived already.
        if next == Ok(true) && chunk_bytes < CHUNK_BYTES && input.buffer().contains(&b'\n') {
            continue;
        }
        let mut start = 0;
        while start < chunk.len() {
            let EncodedPrefix { count, failure } = encode_chunk(encoders, &mut chunk[start..]);
            let messages = &chunk[start..start + count];
            let mut written = vec![None; count];
            let sent = producer.send(admin, messages, &mut |place, at| written[place] = Some(at));
            report(&written);
            sent?;
            start += count;
            if let Some(error) = failure {
                return Err(error.about(format_args!("line {}", line_numbers[start])));
            }
        }
        if !next.map_err(|error| error.about(format_args!("line {number}")))? {
            return Ok(());
        }
        chunk.clear();
        line_numbers.clear();
        chunk_bytes = 0;
    }
}

/// Encodes messages until they fill a chunk. With its schema's defaults, a short line can become a
/// large message.
fn encode_chunk(encoders: &MessageEncoders, messages: &mut [NewMessage]) -> EncodedPrefix {
    let mut done = EncodedPrefix { count: 0, failure: None };
    let mut bytes = 0;
    while done.count < messages.len() && done.failure.is_none() && bytes < CHUNK_BYTES {
        let rest = &mut messages[done.count..];
        let EncodedPrefix { count, failure } = encoders.encode_some(rest);
        bytes += rest[..count].iter().map(NewMessage::size).sum::<usize>();
        done = EncodedPrefix { count: done.count + count, failure };
    }
    done
}
