//! `kafka-console-consumer`.
//!
//! Invariant: an offset is committed only after its message has reached standard output.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, IsTerminal, StdoutLock, Write};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use clap::{ArgGroup, Args};
use regex::Regex;
use ringlog_client::{
    Admin, Assignment, Consumer, Error, ErrorKind, GroupMember, Membership, Message,
    PartitionOffsets, ReadOptions, Result, StartPosition, now,
};
use ringlog_wire::api::list_offsets::{EARLIEST, LATEST};
use ringlog_wire::security::ClientProperties;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use super::connect::ServerArgs;
use super::formatter::{self, MessageFormatter};
use super::topics::whole_names;
use crate::output::warn;

/// How long one round of fetches waits for messages. A signal is noticed after this time.
const WAIT: Duration = Duration::from_millis(200);
/// How often the consumer sends a heartbeat, commits, and looks for new partitions.
const UPKEEP_EVERY: Duration = Duration::from_secs(1);
/// A shell adds this to the number of the signal that has ended a process.
const SIGNAL_EXIT_BASE: i32 = 128;

/// The flags of `kafka-console-consumer`.
#[derive(Args)]
#[command(group = ArgGroup::new("topics").required(true))]
#[command(mut_arg("command_config", |flag| flag.visible_alias("consumer.config")))]
pub struct ConsumerArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// The topic. The script waits for a topic that does not exist
    #[arg(long, group = "topics")]
    topic: Option<String>,
    /// A regular expression for the names of the topics
    #[arg(long, group = "topics", alias = "whitelist", value_name = "REGEX")]
    include: Option<String>,
    /// Begin with the oldest message where the group has no offset. The default is the next one
    #[arg(long)]
    from_beginning: bool,
    /// Join this group, and commit the offsets
    #[arg(long)]
    group: Option<String>,
    /// Read only this partition
    #[arg(long, conflicts_with = "include", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Where to begin in that partition: an offset, earliest or latest
    #[arg(long, requires = "partition", conflicts_with = "from_beginning", value_parser = offset)]
    offset: Option<i64>,
    /// Stop after this many messages
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    max_messages: Option<i64>,
    /// Stop when no message has come for this long
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u64>,
    /// Whether to leave out the messages of aborted and open transactions
    #[arg(long, value_parser = ["read_committed", "read_uncommitted"])]
    isolation_level: Option<String>,
    /// print.key, print.value, print.timestamp, print.partition, print.offset, print.headers,
    /// key.separator, line.separator, headers.separator, null.literal, key.deserializer or
    /// value.deserializer
    #[arg(long, visible_alias = "property", value_name = "KEY=VALUE")]
    formatter_property: Vec<String>,
    /// group.id, client.id, auto.offset.reset, enable.auto.commit, isolation.level, or a setting
    /// for TLS or SASL
    #[arg(long, visible_alias = "consumer-property", value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// Has no effect, because there is only Kafka's default formatter
    #[arg(long, value_name = "CLASS", value_parser = formatter::CLASSES)]
    formatter: Option<String>,
}

/// Reads `--offset`. As in ListOffsets, negative numbers stand for the two ends.
fn offset(text: &str) -> anyhow::Result<i64> {
    match text.to_lowercase().as_str() {
        "earliest" => Ok(EARLIEST),
        "latest" => Ok(LATEST),
        number => Ok(number.parse::<u64>()?.try_into()?),
    }
}

/// What the flags and the consumer's settings say together.
struct ConsumerSettings {
    group: Option<String>,
    commits: bool,
    /// Where to begin in a partition without an offset: an offset, [`EARLIEST`] or [`LATEST`].
    start: i64,
    read_committed: bool,
}

impl ConsumerSettings {
    /// Takes the settings out of `properties`, so that a warning names only the unused ones.
    fn take(args: &ConsumerArgs, properties: &mut ClientProperties) -> Result<ConsumerSettings> {
        let group = match (args.group.clone(), properties.take("group.id")) {
            (Some(one), Some(other)) if one != other => {
                return Err(Error::invalid("--group and group.id name different groups"));
            }
            (one, other) => one.or(other),
        };
        if group.is_some() && args.partition.is_some() {
            return Err(Error::invalid("a member of a group cannot choose its --partition"));
        }
        let start = match (properties.take("auto.offset.reset").as_deref(), args.from_beginning) {
            (Some("earliest"), _) | (None, true) => EARLIEST,
            (Some("latest") | None, false) => LATEST,
            _ => {
                let why = "auto.offset.reset must be earliest, or latest without --from-beginning";
                return Err(Error::invalid(why));
            }
        };
        let isolation = args.isolation_level.clone().or(properties.take("isolation.level"));
        let read_committed = match isolation.map(|level| level.to_lowercase()).as_deref() {
            Some("read_committed") => true,
            Some("read_uncommitted") | None => false,
            Some(_) => {
                let why = "isolation.level must be read_committed or read_uncommitted";
                return Err(Error::invalid(why));
            }
        };
        let commits = properties.take("enable.auto.commit");
        Ok(ConsumerSettings {
            group,
            commits: commits
                .map_or(Ok(true), |text| super::parse_bool("enable.auto.commit", &text))?,
            start: args.offset.unwrap_or(start),
            read_committed,
        })
    }
}

/// Writes messages to standard output, and counts them.
struct MessagePrinter {
    formatter: MessageFormatter,
    out: BufWriter<StdoutLock<'static>>,
    count: u64,
    count_max: u64,
    /// Why a message that the consumer has passed was not printed.
    failure: Option<Error>,
    /// Whether the reader has seen enough (`| head`), which is no failure.
    is_closed: bool,
}

impl MessagePrinter {
    fn take(&mut self, message: &Message) -> ControlFlow<()> {
        match self.line(message) {
            Ok(line) => {
                self.count += 1;
                let written = self.out.write_all(&line);
                self.note(written);
            }
            Err(error) => self.failure = Some(error),
        }
        if self.is_done() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn line(&self, message: &Message) -> Result<Vec<u8>> {
        match &message.problem {
            Some(why) => Err(format!("partition {}: {why}", message.partition).into()),
            None => self.formatter.format(message),
        }
    }

    fn flush(&mut self) {
        let flushed = self.out.flush();
        self.note(flushed);
    }

    fn note(&mut self, written: io::Result<()>) {
        match written {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => self.is_closed = true,
            Err(error) => self.failure = Some(format!("standard output: {error}").into()),
        }
    }

    fn is_done(&self) -> bool {
        self.count >= self.count_max || self.failure.is_some() || self.is_closed
    }
}

/// A running `kafka-console-consumer`.
struct ConsoleConsumer<'a> {
    args: &'a ConsumerArgs,
    settings: ConsumerSettings,
    include: Option<Regex>,
    admin: Admin,
    member: Option<GroupMember>,
    /// The partitions that the flags named at the start. All messages of any other one are new.
    first_subscription: Assignment,
    /// The partitions that the flags name now.
    subscription: Assignment,
    /// A reader for each topic of the assignment, or `None` while there is no assignment.
    readers: Option<BTreeMap<String, Consumer>>,
    /// How far the messages have reached standard output.
    printed: PartitionOffsets,
    committed: PartitionOffsets,
}

/// Runs `kafka-console-consumer`.
pub fn run(args: &ConsumerArgs) -> Result<()> {
    let mut printer = MessagePrinter {
        formatter: MessageFormatter::new(&args.formatter_property, io::stdout().is_terminal())?,
        out: BufWriter::new(io::stdout().lock()),
        count: 0,
        // Kafka takes -1 to mean all messages.
        count_max: args.max_messages.and_then(|count| count.try_into().ok()).unwrap_or(u64::MAX),
        failure: None,
        is_closed: false,
    };
    let mut properties = args.server.properties(&args.command_property)?;
    let mut consumer = ConsoleConsumer {
        args,
        settings: ConsumerSettings::take(args, &mut properties)?,
        include: args.include.as_deref().map(whole_names).transpose()?,
        admin: args.server.admin_with(properties, "console-consumer")?,
        member: None,
        first_subscription: Assignment::new(),
        subscription: Assignment::new(),
        readers: None,
        printed: PartitionOffsets::new(),
        committed: PartitionOffsets::new(),
    };
    let signal = watch_signals().map_err(|error| format!("signals: {error}"))?;
    let done = consumer.consume(&mut printer, &signal);
    let closed = consumer.close();
    let _ = writeln!(io::stderr(), "Processed a total of {} messages", printer.count);
    done.and(closed).and(printer.failure.map_or(Ok(()), Err))?;
    match signal.load(Ordering::Relaxed) {
        0 => Ok(()),
        number => std::process::exit(SIGNAL_EXIT_BASE + number as i32),
    }
}

/// Returns the place at which the number of a stop signal appears. A second one ends the process.
fn watch_signals() -> io::Result<Arc<AtomicUsize>> {
    let received = Arc::<AtomicUsize>::default();
    let is_stopping = Arc::<AtomicBool>::default();
    for signal in [SIGINT, SIGTERM] {
        let code = SIGNAL_EXIT_BASE + signal;
        flag::register_conditional_shutdown(signal, code, Arc::clone(&is_stopping))?;
        flag::register(signal, Arc::clone(&is_stopping))?;
        flag::register_usize(signal, Arc::clone(&received), signal as usize)?;
    }
    Ok(received)
}

impl ConsoleConsumer<'_> {
    fn consume(&mut self, printer: &mut MessagePrinter, signal: &AtomicUsize) -> Result<()> {
        self.member = self.settings.group.as_deref().map(GroupMember::new);
        self.subscription = self.subscribed_partitions()?;
        self.first_subscription = self.subscription.clone();
        if self.subscription.is_empty() {
            warn("no such topic or partition exists yet, so the consumer waits for it");
        }
        let timeout = self.args.timeout_ms.map_or(Duration::MAX, Duration::from_millis);
        let mut upkeep_at = now() + UPKEEP_EVERY;
        let mut idle_since = now();
        let mut has_warned = false;
        while !printer.is_done() && signal.load(Ordering::Relaxed) == 0 {
            let count = printer.count;
            let was_assigned = self.readers.is_some();
            let step = if !was_assigned {
                self.assign()
            } else if now() >= upkeep_at {
                let step = self.upkeep();
                upkeep_at = now() + UPKEEP_EVERY;
                step
            } else {
                self.poll(printer)
            };
            // The timeout begins anew with an assignment, so a slow rebalance does not use it up.
            if printer.count > count || !was_assigned && step.is_ok() {
                idle_since = now();
            }
            match step {
                Ok(()) => has_warned = false,
                // Like Kafka's consumer, this one outlasts a restart of the brokers.
                Err(error) if error.is_transient() => {
                    if !std::mem::replace(&mut has_warned, true) {
                        warn(&format!("trying again: {error}"));
                    }
                    std::thread::sleep(WAIT);
                }
                Err(error) => return Err(error),
            }
            if now() - idle_since > timeout {
                warn(&format!("no message has come for {} ms", timeout.as_millis()));
                break;
            }
        }
        Ok(())
    }

    /// The existing partitions that the flags name.
    fn subscribed_partitions(&mut self) -> Result<Assignment> {
        let names = Vec::from_iter(self.args.topic.clone());
        let topics = match self.admin.layout(&names) {
            Err(error) if error.kind == ErrorKind::NotFound => Vec::new(),
            topics => topics?,
        };
        let mut subscription = Assignment::new();
        for topic in topics {
            let is_included = match &self.include {
                Some(pattern) => !topic.is_internal && pattern.is_match(&topic.name),
                None => true,
            };
            for index in topic.partitions.iter().map(|partition| partition.partition) {
                if is_included && self.args.partition.is_none_or(|chosen| chosen == index) {
                    subscription.entry(topic.name.clone()).or_default().push(index);
                }
            }
        }
        Ok(subscription)
    }

    /// Gets an assignment, and opens its readers.
    fn assign(&mut self) -> Result<()> {
        let mut assignment = self.subscription.clone();
        if let Some(member) = &mut self.member {
            let topics = self.subscription.keys().cloned().collect();
            let Some(own) = member.join(&mut self.admin, topics)? else { return Ok(()) };
            assignment = own;
            // Other members may have read these partitions in the meantime.
            self.committed = member.committed(&mut self.admin)?;
            self.printed = self.committed.clone();
        }
        let mut readers = BTreeMap::new();
        let mut printed = PartitionOffsets::new();
        for (topic, partitions) in assignment {
            if partitions.is_empty() {
                continue;
            }
            let offsets = self.start_offsets(&topic, &partitions)?;
            printed.extend(offsets.iter().map(|(index, at)| ((topic.clone(), *index), *at)));
            let options = ReadOptions {
                topic: topic.clone(),
                partitions,
                start: StartPosition::Offsets(offsets),
                follow: true,
                read_committed: self.settings.read_committed,
                bytes_max: usize::MAX,
            };
            readers.insert(topic, Consumer::open(&mut self.admin, &options)?);
        }
        self.printed = printed;
        self.readers = Some(readers);
        Ok(())
    }

    /// Where to go on in each partition. One that is left out is read from its beginning.
    fn start_offsets(&mut self, topic: &str, partitions: &[i32]) -> Result<BTreeMap<i32, i64>> {
        let ConsumerSettings { start, read_committed, .. } = self.settings;
        let mut offsets = BTreeMap::new();
        let mut at_end = Vec::new();
        for &index in partitions {
            let is_old = self.first_subscription.get(topic).is_some_and(|old| old.contains(&index));
            if let Some(offset) = self.printed.get(&(topic.into(), index)) {
                offsets.insert(index, *offset);
            } else if start >= 0 {
                offsets.insert(index, start);
            } else if start == LATEST && is_old {
                at_end.push(index);
            }
        }
        if !at_end.is_empty() {
            offsets.extend(self.admin.list_offsets(topic, &at_end, LATEST, read_committed)?);
        }
        Ok(offsets)
    }

    /// Prints what one round of fetches brings.
    fn poll(&mut self, printer: &mut MessagePrinter) -> Result<()> {
        let readers = self.readers.as_mut().expect("an assignment comes first");
        if readers.is_empty() {
            std::thread::sleep(WAIT);
        }
        let wait = WAIT / readers.len().max(1) as u32;
        let mut outcome = Ok(());
        for (topic, reader) in readers {
            let polled = reader.poll(&mut self.admin, wait, &mut |message| printer.take(&message));
            outcome = outcome.and(polled);
            printer.flush();
            if printer.failure.is_none() && !printer.is_closed {
                for (index, offset) in reader.positions() {
                    self.printed.insert((topic.clone(), index), offset);
                }
            }
            if printer.is_done() {
                break;
            }
        }
        outcome
    }

    /// Commits, and gives the assignment up if the group or the topics have changed.
    fn upkeep(&mut self) -> Result<()> {
        self.commit()?;
        if let Some(member) = &mut self.member
            && member.heartbeat(&mut self.admin)? == Membership::Outdated
        {
            self.readers = None;
        }
        let subscription = self.subscribed_partitions()?;
        if subscription != self.subscription {
            self.subscription = subscription;
            self.readers = None;
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        let Some(member) = &mut self.member else { return Ok(()) };
        if !self.settings.commits || self.readers.is_none() || self.printed == self.committed {
            return Ok(());
        }
        match member.commit(&mut self.admin, &self.printed)? {
            Membership::Stable => self.committed = self.printed.clone(),
            Membership::Outdated => warn("the group has rebalanced, so messages may come again"),
        }
        Ok(())
    }

    /// Commits, and leaves the group.
    fn close(mut self) -> Result<()> {
        let committed = self.commit();
        let left = self.member.map_or(Ok(()), |member| member.leave(&mut self.admin));
        committed.and(left)
    }
}
