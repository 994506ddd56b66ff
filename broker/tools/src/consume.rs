//! `ringlog consume` prints the messages of a topic.

use std::io::{self, BufWriter, IsTerminal, StdoutLock, Write};
use std::ops::ControlFlow;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ringlog_client::{
    Admin, BootstrapServers, Consumer, Error, ErrorKind, Message, Payload, ReadOptions, Result,
    StartPosition, UncommittedReason, UndecodablePayload, counted,
};
use ringlog_schemas::{DecodingQueue, MessageDecoder, SchemaWorkers, names_schema};
use ringlog_wire::text::parse_size;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::connect::ConnectArgs;
use crate::filter::{FilterArgs, MessageFilter};
use crate::line::MessageLine;
use crate::names::TopicName;
use crate::output::{json_line, printable, warn};
use crate::registry::{DECODE_TIMEOUT, RegistryArgs, RegistrySchemas};
use crate::time;

/// How long the brokers may hold the fetches of one poll that finds nothing.
const WAIT: Duration = Duration::from_millis(500);
/// What stands for a key or a value that is null, as in Kafka's console consumer.
const NULL: &str = "null";

/// The arguments of `ringlog consume`.
#[derive(Args, Clone, Debug)]
pub struct ConsumeArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    topic: TopicName,
    /// Read only this partition. You can repeat this flag
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Begin with the oldest message, which is the default
    #[arg(long, group = "start")]
    from_beginning: bool,
    /// Begin at this offset in each partition
    #[arg(long, group = "start", value_parser = clap::value_parser!(i64).range(0..))]
    offset: Option<i64>,
    /// Begin at this time: 2026-12-24T18:00:00Z, or 15m for 15 minutes ago
    #[arg(long, group = "start", value_name = "TIME", value_parser = time::parse)]
    since: Option<i64>,
    /// Begin with the newest COUNT messages of all partitions together
    #[arg(long, group = "start", value_name = "COUNT")]
    last: Option<usize>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Wait for new messages until you press Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// Stop after printing this many messages
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    max_messages: Option<u64>,
    /// Leave out the messages of aborted and open transactions
    #[arg(long)]
    read_committed: bool,
    /// Cut each key and value to this size, such as 1K
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_bytes: Option<u64>,
    #[command(flatten)]
    registry: RegistryArgs,
    /// Do not decode Avro, Protobuf and JSON Schema
    #[arg(long)]
    raw: bool,
    /// What to print of each message, separated by tabs
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', default_value = "value")]
    print: Vec<OutputField>,
    /// Print each message as one line of JSON
    #[arg(long, conflicts_with = "print")]
    json: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum OutputField {
    Partition,
    Offset,
    Time,
    Key,
    Headers,
    Value,
    /// `aborted` or `undecided` if the message's transaction is not committed, and `-` otherwise
    Transaction,
}

/// Writes messages to standard output, and knows when to stop.
struct MessagePrinter<'a> {
    args: &'a ConsumeArgs,
    filter: MessageFilter,
    out: BufWriter<StdoutLock<'static>>,
    is_terminal: bool,
    decoder: Option<MessageDecoder<'static>>,
    undecoded: DecodingQueue,
    has_warned_of_schema: bool,
    /// How many messages that are not committed went into a pipe or a file without a mark.
    unmarked: u64,
    /// How many more messages may be printed.
    left: u64,
    /// The number of reports about messages that cannot be read.
    gaps: u64,
    failure: Option<io::Error>,
}

impl MessagePrinter<'_> {
    fn take(&mut self, message: Message) -> ControlFlow<()> {
        match &message.problem {
            Some(why) => {
                warn(&format!("partition {}: {why}", message.partition));
                self.gaps += 1;
            }
            None => self.print(message),
        }
        if self.is_done() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn print(&mut self, message: Message) {
        let needs_decoder = self.decoder.is_some() && names_schema(&message);
        if !needs_decoder && self.undecoded.is_empty() {
            self.failure = self.write(&message).err();
            return;
        }
        self.undecoded.push(message);
        if self.undecoded.is_full() {
            self.print_undecoded();
        }
    }

    fn print_undecoded(&mut self) {
        while let Some(decoder) = &self.decoder
            && !self.undecoded.is_empty()
            && self.failure.is_none()
        {
            let decoded = self.undecoded.take_decoded(decoder, self.args.topic.get());
            self.failure = decoded.iter().try_for_each(|message| self.write(message)).err();
        }
    }

    fn is_done(&self) -> bool {
        self.left == 0 || self.failure.is_some()
    }

    /// Writes a message if it is wanted. The filter needs its decoded form.
    fn write(&mut self, message: &Message) -> io::Result<()> {
        if self.left == 0 || !self.filter.matches(message) {
            return Ok(());
        }
        self.left -= 1;
        if self.args.json {
            return self.out.write_all(json_line(&MessageLine::of(message)).as_bytes());
        }
        let has_field =
            self.args.print.iter().any(|field| matches!(field, OutputField::Transaction));
        match message.transaction.filter(|_| !has_field) {
            Some(outcome) if self.is_terminal => write!(self.out, "[{}] ", outcome.name())?,
            outcome => self.unmarked += u64::from(outcome.is_some()),
        }
        for (place, field) in self.args.print.iter().enumerate() {
            if place > 0 {
                self.out.write_all(b"\t")?;
            }
            match field {
                OutputField::Partition => write!(self.out, "{}", message.partition)?,
                OutputField::Offset => write!(self.out, "{}", message.offset)?,
                OutputField::Time => write!(self.out, "{}", time::format(message.timestamp))?,
                OutputField::Key => self.write_payload(&message.key)?,
                OutputField::Value => self.write_payload(&message.value)?,
                OutputField::Headers => self.write_headers(message)?,
                OutputField::Transaction => write!(
                    self.out,
                    "{}",
                    message.transaction.map_or("-", UncommittedReason::name)
                )?,
            }
        }
        self.out.write_all(b"\n")
    }

    fn write_headers(&mut self, message: &Message) -> io::Result<()> {
        for (place, header) in message.headers.iter().enumerate() {
            let comma = if place > 0 { "," } else { "" };
            if self.is_terminal {
                write!(self.out, "{comma}{}=", printable(&header.name))?;
            } else {
                write!(self.out, "{comma}{}=", header.name)?;
            }
            self.write_payload(&header.value)?;
        }
        Ok(())
    }

    /// A file or a pipe gets the exact bytes, unless a schema applies to them. A terminal gets
    /// escapes in text, and hex in place of binary data.
    fn write_payload(&mut self, payload: &Option<Payload>) -> io::Result<()> {
        let Some(payload) = payload else { return write!(self.out, "{NULL}") };
        // Other binary data can begin like a schema id, and must pass unchanged.
        let is_exact = !matches!(payload.decoded, Some(Ok(_)));
        if is_exact && !self.is_terminal {
            if let Some(Err(why)) = &payload.decoded {
                self.warn_of_schema(why);
            }
            return self.out.write_all(&payload.bytes);
        }
        match (payload.readable(), &payload.decoded) {
            (Some(text), _) if self.is_terminal => write!(self.out, "{}", printable(text)),
            (Some(json), _) => write!(self.out, "{json}"),
            (None, Some(Err(why))) => {
                write!(self.out, "0x{} ({})", payload.hex(), printable(&why.0))
            }
            (None, _) => write!(self.out, "0x{}", payload.hex()),
        }
    }

    fn warn_of_schema(&mut self, why: &UndecodablePayload) {
        if !std::mem::replace(&mut self.has_warned_of_schema, true) {
            warn(&format!("some data is not decoded: {why}. With --raw, the command does not try"));
        }
    }

    /// Flushes the output. It also notices a closed pipe while there is nothing to write.
    fn flush(&mut self) {
        self.print_undecoded();
        self.failure = self.failure.take().or_else(|| self.out.flush().err());
        let stdout = io::stdout();
        let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
        let polled = poll(&mut watched, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
        if polled.is_ok() && watched[0].revents().contains(PollFlags::ERR) {
            self.failure.get_or_insert(io::ErrorKind::BrokenPipe.into());
        }
    }
}

/// Prints the messages. A reader that has seen enough (`| head`) is no failure.
///
/// # Errors
/// The topic cannot be read, some of its messages cannot, or the output cannot be written.
pub fn run(args: &ConsumeArgs) -> Result<()> {
    let brokers = args.connect.bootstrap()?;
    let registry = args.registry.client(&brokers.clone().with_timeout(DECODE_TIMEOUT))?;
    let mut printer = MessagePrinter {
        args,
        filter: MessageFilter::new(&args.filter)?,
        decoder: (!args.raw)
            .then(|| MessageDecoder::new(SchemaWorkers::default(), RegistrySchemas(registry))),
        undecoded: DecodingQueue::default(),
        has_warned_of_schema: false,
        unmarked: 0,
        out: BufWriter::with_capacity(64 << 10, io::stdout().lock()),
        is_terminal: io::stdout().is_terminal(),
        left: args.max_messages.unwrap_or(u64::MAX),
        gaps: 0,
        failure: None,
    };
    let done = read(args, &brokers, &mut printer);
    printer.flush();
    if printer.unmarked > 0 {
        let messages = counted(printer.unmarked as i64, "message", "messages");
        warn(&format!("{messages} came from aborted or open transactions. See --read-committed"));
    }
    match printer.failure {
        Some(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        Some(error) => Err(format!("standard output: {error}").into()),
        None if done.is_ok() && printer.gaps > 0 => {
            Err("some messages could not be read. `ringlog log verify` checks a broker's files"
                .into())
        }
        // Who names a registry expects JSON, and must learn that some of the output is not.
        None if done.is_ok() && printer.has_warned_of_schema && args.registry.url().is_some() => {
            Err("some data was printed without being decoded".into())
        }
        None => done,
    }
}

fn read(
    args: &ConsumeArgs,
    brokers: &BootstrapServers,
    printer: &mut MessagePrinter<'_>,
) -> Result<()> {
    let admin = &mut Admin::connect(brokers)?;
    let start = args.offset.map(StartPosition::Offset).or(args.since.map(StartPosition::Time));
    let mut options = ReadOptions {
        topic: args.topic.get().into(),
        partitions: args.partition.clone(),
        start: start.unwrap_or(StartPosition::Beginning),
        follow: args.follow,
        read_committed: args.read_committed,
        bytes_max: args.max_bytes.and_then(|it| it.try_into().ok()).unwrap_or(usize::MAX),
    };
    if let Some(count) = args.last {
        let (messages, behind) = admin.tail(&options, count)?;
        if let Some(why) =
            messages.iter().find(|it| it.offset < 0).and_then(|it| it.problem.clone())
        {
            return Err(Error::new(ErrorKind::Unavailable, why));
        }
        if messages.into_iter().try_for_each(|it| printer.take(it)).is_break() || !args.follow {
            return Ok(());
        }
        printer.flush();
        options.start = behind;
    }
    let mut consumer = Consumer::open(admin, &options)?;
    while !consumer.is_done() && !printer.is_done() {
        consumer.poll(admin, WAIT, &mut |message| printer.take(message))?;
        printer.flush();
    }
    Ok(())
}
