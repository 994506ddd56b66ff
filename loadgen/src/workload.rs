//! Workload files, and how they combine with the command line.
//!
//! The keys of a TOML file are the long names of the [`RunOptions`]. Those in its table
//! `fixed-batches` apply only if the user asks for batches of a fixed size. A file is turned into
//! options that precede the user's, so both are parsed and checked by the same code.

use std::path::Path;
use std::sync::LazyLock;

use anyhow::{anyhow, bail};
use clap::{CommandFactory, Parser};
use toml::{Table, Value};

use crate::error::Error;
use crate::options::RunOptions;
use crate::produce::payload::PayloadKind;

mod openmessaging;

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../workloads/", $name, ".toml")))),*]
    };
}

/// The names and texts of the workloads that are built into the program.
pub const BUILT_IN: &[(&str, &str)] = files! {
    "production" "sticky" "keyed" "wide" "single" "lz4" "zstd" "bulk" "fanout"
    "many" "skewed" "burst" "retention" "backlog" "replay"
};

/// The options that say where a run writes, and what it is for. A file from someone else must not
/// choose that.
const ONLY_ON_THE_COMMAND_LINE: [&str; 10] = [
    "p99-goal",
    "metrics-port",
    "bootstrap-server",
    "command-config",
    "topic",
    "append",
    "keep-free",
    "hdr-log",
    "ack-log",
    "json",
];

/// A built-in workload has at least this many partitions and clients for each shard of the brokers.
const LOAD_PER_SHARD: usize = 2;

/// The options of the two ways to batch. The way of the command line replaces that of a file.
const LINGERING: [&str; 2] = ["linger-ms", "batch-bytes"];
const FIXED: [&str; 2] = ["batch-messages", "partitions-per-request"];

/// The long name of the option that has this name or alias, such as `linger-ms` for `linger.ms`.
pub fn option_named(name: &str) -> Option<&'static str> {
    argument_named(name)?.get_long()
}

/// The option of a run that has this name or alias.
pub(crate) fn argument_named(name: &str) -> Option<&'static clap::Arg> {
    static COMMAND: LazyLock<clap::Command> = LazyLock::new(RunOptions::command);
    let has_name = |option: &&clap::Arg| {
        option.get_long() == Some(name)
            || option.get_all_aliases().is_some_and(|it| it.contains(&name))
    };
    COMMAND.get_arguments().find(has_name)
}

/// Whether a word of a command line gives one of these options.
fn is_of(names: [&str; 2], word: &str) -> bool {
    let name = word.strip_prefix("--").and_then(|rest| option_named(rest.split('=').next()?));
    name.is_some_and(|name| names.contains(&name))
}

/// Parses and checks the options of a run. The `words` of the command line override the workload
/// that they name, and that overrides `defaults`.
///
/// # Errors
/// [`Error::Usage`] says what is wrong with an option or with the file.
pub fn resolve(defaults: &[&str], words: &[String]) -> Result<RunOptions, Error> {
    resolve_for(0, defaults, words)
}

/// Whether a workload with this name is built in, and so grows with the brokers.
pub fn is_built_in(name: &str) -> bool {
    BUILT_IN.iter().any(|workload| workload.0 == name)
}

/// The options that make a workload large enough for so many `shards`.
fn enlarge(
    RunOptions { topics, producing, consuming, .. }: &RunOptions,
    shards: usize,
) -> [String; 2] {
    let least = LOAD_PER_SHARD * shards;
    let partitions =
        topics.partitions.max(least.div_ceil(topics.busy_topics.unwrap_or(topics.count).max(1)));
    let clients = match producing.producers {
        0 => format!("--consumers={}", consuming.consumers.max(least)),
        producers => format!("--producers={}", producers.max(least)),
    };
    [format!("--partitions={partitions}"), clients]
}

/// Like [`resolve`], for brokers that have so many `shards` together.
///
/// # Errors
/// An option is invalid or conflicts with another, or the workload cannot be read.
pub fn resolve_for(
    shards: usize,
    defaults: &[&str],
    words: &[String],
) -> Result<RunOptions, Error> {
    let parse = |file: &[String]| {
        let given = file.iter().chain(words).map(String::as_str);
        let all = ["ringlog-loadgen"].iter().chain(defaults).copied().chain(given);
        RunOptions::try_parse_from(all).map_err(|error| {
            let text = error.to_string();
            let reason =
                text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
            Error::Usage(reason.into())
        })
    };
    let mut options = parse(&[])?;
    if options.search.p99_goal.is_some() && options.producing.rate > 0 {
        return Err(Error::Usage("--p99-goal searches for the rate, so give no --rate".into()));
    }
    if let Some(name) = options.workload.take() {
        let with_file = || -> anyhow::Result<RunOptions> {
            let file = read(&name)?;
            let mut all = file.always;
            if options.producing.fixed_batches || words.iter().any(|it| is_of(FIXED, it)) {
                all.retain(|it| !is_of(LINGERING, it));
                all.extend(file.fixed_batches);
            }
            if words.iter().any(|it| is_of(LINGERING, it)) {
                all.retain(|it| !is_of(FIXED, it));
            }
            if is_built_in(&name) {
                all.extend(enlarge(&parse(&all)?, shards));
            }
            Ok(parse(&all)?)
        };
        options = with_file().map_err(|why| Error::Usage(format!("workload {name}: {why:#}")))?;
    }
    options.check()?;
    Ok(options)
}

/// A workload file as words of a command line.
#[derive(Default)]
struct WorkloadFile {
    always: Vec<String>,
    fixed_batches: Vec<String>,
}

fn read(name: &str) -> anyhow::Result<WorkloadFile> {
    let text = match BUILT_IN.iter().find(|workload| workload.0 == name) {
        Some((_, text)) => text.to_string(),
        None => std::fs::File::open(name).and_then(ringlog_wire::text::read).map_err(|error| {
            anyhow!("{error}. `ringlog-loadgen workloads` lists the built-in workloads")
        })?,
    };
    let extension = Path::new(name).extension().unwrap_or_default();
    if extension.eq_ignore_ascii_case("yaml") || extension.eq_ignore_ascii_case("yml") {
        let always = openmessaging::words(&text, Path::new(name))?;
        return Ok(WorkloadFile { always, ..WorkloadFile::default() });
    }
    let mut table = text.parse::<Table>()?;
    let folder = Path::new(name).parent().unwrap_or(Path::new(""));
    if table.contains_key("full-load") || table.contains_key("fixed-rate") {
        bail!(
            "rename the table `full-load` to `fixed-batches`, and move the keys of `fixed-rate` \
               to the top of the file"
        );
    }
    let fixed_batches = match table.remove("fixed-batches") {
        Some(Value::Table(section)) => words(section, folder)?,
        Some(_) => bail!("`fixed-batches` must be a table"),
        None => Vec::new(),
    };
    Ok(WorkloadFile { always: words(table, folder)?, fixed_batches })
}

/// Turns a table into options. `folder` holds its file.
fn words(table: Table, folder: &Path) -> anyhow::Result<Vec<String>> {
    let mut words = Vec::new();
    for (key, value) in table {
        if let Value::Table(inner) = value {
            // To TOML, `linger.ms` is the key `ms` of a table `linger`.
            let dotted = inner.into_iter().map(|(rest, value)| (format!("{key}.{rest}"), value));
            words.extend(self::words(dotted.collect(), folder)?);
            continue;
        }
        let Some(key) = option_named(&key) else {
            bail!("unknown key `{key}`. `ringlog-loadgen run --help` lists the keys");
        };
        if ONLY_ON_THE_COMMAND_LINE.contains(&key) {
            bail!("`{key}` can only be given on the command line");
        }
        let values = match value {
            Value::Array(values) if key == "topic-config" => values,
            value => vec![value],
        };
        for value in values {
            let text = value.as_str().map_or_else(|| value.to_string(), String::from);
            words.push(match text.parse() {
                Ok(PayloadKind::Sample(path)) if key == "payload" => sample_word(folder, &path)?,
                _ => format!("--{key}={text}"),
            });
        }
    }
    Ok(words)
}

/// The option for a payload file in `folder`. Someone else's workload must not be able to send
/// any file of this machine to a broker.
fn sample_word(folder: &Path, file: &Path) -> anyhow::Result<String> {
    if file.file_name() != Some(file.as_os_str()) || file.to_string_lossy().starts_with('.') {
        bail!("give the payload {} with --payload instead", file.display());
    }
    Ok(format!("--payload={}", folder.join(file).display()))
}
