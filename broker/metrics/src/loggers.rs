//! The levels of the log, which `kafka-configs --entity-type broker-loggers` shows and changes.
//!
//! A logger is a path such as `ringlog_broker::node::cluster`, or `root`. Operators rely on these
//! names, so they stay when code moves to another crate. A logger without a level of its own has
//! the level of the nearest logger above it. Changes last until the process ends, as in Kafka.
//!
//! Invariant: the [audit logger](crate::audit) keeps the level that it had at the start, so no
//! client can turn it off.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use tracing::level_filters::LevelFilter;

use crate::audit;

/// The logger above all others.
pub const ROOT: &str = "root";

/// The loggers that always exist. `--log` may name more.
const BUILT_IN: [&str; 13] = [
    ROOT,
    "ringlog_broker",
    "ringlog_broker::api::guard",
    "ringlog_broker::node::change_log",
    "ringlog_broker::node::clients",
    "ringlog_broker::node::cluster",
    "ringlog_broker::node::controller",
    "ringlog_broker::node::coordinators",
    "ringlog_broker::node::data",
    "ringlog_broker::node::disk",
    "ringlog_broker::node::logs",
    "ringlog_broker::node::peers",
    "ringlog_broker::serve",
];

/// The loggers whose code is not where their name says, each with the `tracing` targets of that
/// code. A target comes after the targets above it.
const TARGETS: [(&str, &str); 16] = [
    ("ringlog_broker::bucket", "ringlog_bucket"),
    ("ringlog_broker::config", "ringlog_config"),
    ("ringlog_broker::http", "ringlog_console"),
    ("ringlog_broker::http::console", "ringlog_console::app"),
    ("ringlog_broker::lag", "ringlog_console::lag"),
    ("ringlog_broker::node", "ringlog_node"),
    ("ringlog_broker::node", "ringlog_metrics"),
    ("ringlog_broker::node::cluster", "ringlog_cluster::membership"),
    ("ringlog_broker::node::controller", "ringlog_cluster::controller"),
    ("ringlog_broker::node::data", "ringlog_node::requests"),
    ("ringlog_broker::node::disk", "ringlog_dirs"),
    ("ringlog_broker::node::disk", "ringlog_store"),
    ("ringlog_broker::node::peers", "ringlog_net"),
    ("ringlog_broker::api", "ringlog_api"),
    ("ringlog_broker::control", "ringlog_cluster::controller"),
    ("ringlog_broker::restore", "ringlog_tools::restore"),
];

/// Kafka's names of the levels. Ringlog logs nothing as FATAL, so that level turns a logger off.
pub const LEVELS: [(&str, LevelFilter); 6] = [
    ("FATAL", LevelFilter::OFF),
    ("ERROR", LevelFilter::ERROR),
    ("WARN", LevelFilter::WARN),
    ("INFO", LevelFilter::INFO),
    ("DEBUG", LevelFilter::DEBUG),
    ("TRACE", LevelFilter::TRACE),
];

type Levels = BTreeMap<String, LevelFilter>;

/// Replaces the filter of the process's log. The filter has the syntax of `--log`.
type SetFilter = Box<dyn Fn(&str) + Send>;

static LOGGERS: OnceLock<Mutex<Loggers>> = OnceLock::new();

/// The loggers of the process.
pub struct Loggers {
    names: BTreeSet<String>,
    /// The loggers that have a level of their own.
    levels: Levels,
    /// What no client can change: the level of the audit logger, and the parts of `--log` that
    /// select by span or field.
    other_directives: Vec<String>,
    set_filter: SetFilter,
}

/// Makes the levels of the process's log changeable. `filter` is the filter that it has now.
pub fn install(filter: &str, set_filter: impl Fn(&str) + Send + 'static) {
    LOGGERS.get_or_init(|| Mutex::new(Loggers::new(filter, Box::new(set_filter))));
}

/// Locks the loggers. There are none if the program that embeds the broker has not installed them.
pub fn lock() -> Option<MutexGuard<'static, Loggers>> {
    Some(LOGGERS.get()?.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Translates a filter that names loggers into one that names the targets of `tracing`.
pub fn with_targets(filter: &str) -> String {
    let (levels, _) = parse(filter);
    let mut directives = Vec::new();
    if levels.keys().any(|name| name != ROOT) {
        // Each target gets a level, so that none inherits the level of an unrelated logger.
        directives.extend(TARGETS.map(|(name, to)| format!("{to}={}", level_of(&levels, name))));
    }
    // Of two directives for one target, the later one applies.
    for directive in filter.split(',') {
        let translate = |(name, to)| Some(format!("{to}{}", directive.trim().strip_prefix(name)?));
        directives.push(directive.to_string());
        directives.extend(TARGETS.into_iter().filter_map(translate));
    }
    directives.join(",")
}

/// Writes JSON log lines, each in one call, with the logger's name in their field `target`.
pub struct WithLoggerNames<W>(pub W);

impl<W: Write> Write for WithLoggerNames<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        const FIELD: &str = r#""target":""#;
        let mut line = String::from_utf8_lossy(bytes).into_owned();
        if let Some((head, target_and_rest)) = line.rsplit_once(FIELD) {
            let mut targets = TARGETS.iter().rev();
            let renamed = targets.find_map(|(name, target)| {
                Some(format!("{head}{FIELD}{name}{}", target_and_rest.strip_prefix(target)?))
            });
            line = renamed.unwrap_or(line);
        }
        self.0.write_all(line.as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Writes text log lines, each in one call, and escapes the line breaks inside them. Many lines
/// quote a client, which could otherwise begin a line of its own, such as an audit line.
pub struct SingleLines<W>(pub W);

impl<W: Write> Write for SingleLines<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(line) = bytes.strip_suffix(b"\n")
            && !line.contains(&b'\n')
            && !line.contains(&b'\r')
        {
            return self.0.write_all(bytes).map(|()| bytes.len());
        }
        let text = String::from_utf8_lossy(bytes);
        let text = text.strip_suffix('\n').unwrap_or(&text);
        let line = text.replace('\n', "\\n").replace('\r', "\\r") + "\n";
        self.0.write_all(line.as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Splits a filter into the levels of loggers and the other directives.
fn parse(filter: &str) -> (Levels, Vec<String>) {
    let mut levels = BTreeMap::new();
    let mut other_directives = Vec::new();
    for directive in filter.split(',').map(str::trim).filter(|it| !it.is_empty()) {
        let (name, level) = match directive.split_once('=') {
            Some(both) => both,
            None if directive.parse::<LevelFilter>().is_ok() => (ROOT, directive),
            None => (directive, "trace"),
        };
        match level.parse() {
            Ok(level) if !name.contains('[') => _ = levels.insert(name.to_string(), level),
            _ => other_directives.push(directive.to_string()),
        }
    }
    (levels, other_directives)
}

/// The level that applies to a logger.
fn level_of(levels: &Levels, name: &str) -> LevelFilter {
    // Of the names that `name` begins with, the longest sorts last.
    let nearest = levels.iter().rfind(|(above, _)| name.starts_with(*above));
    *nearest.map(|(_, level)| level).or(levels.get(ROOT)).unwrap_or(&LevelFilter::OFF)
}

impl Loggers {
    fn new(filter: &str, set_filter: SetFilter) -> Loggers {
        let (mut levels, mut other_directives) = parse(filter);
        other_directives.push(format!("{}={}", audit::LOGGER, level_of(&levels, audit::LOGGER)));
        levels.retain(|name, _| !name.starts_with(audit::LOGGER));
        let names = BUILT_IN.into_iter().map(String::from).chain(levels.keys().cloned()).collect();
        Loggers { names, levels, other_directives, set_filter }
    }

    /// Whether there is a logger of this name.
    pub fn contains(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// Every logger with the name of the level that applies to it.
    pub fn all(&self) -> impl Iterator<Item = (&str, &'static str)> {
        self.names.iter().map(|name| (name.as_str(), self.level_name(name)))
    }

    /// Kafka's name of the level that applies to a logger.
    pub fn level_name(&self, logger: &str) -> &'static str {
        let level = level_of(&self.levels, logger);
        let known = LEVELS.iter().find(|(_, known)| *known == level);
        known.unwrap_or(&LEVELS[0]).0
    }

    /// Gives a logger a level of its own, or with `None` takes that away.
    pub fn set(&mut self, name: &str, level: Option<LevelFilter>) {
        match level {
            Some(level) => self.levels.insert(name.to_string(), level),
            None => self.levels.remove(name),
        };
        let directives = self.levels.iter().map(|(name, level)| match name.as_str() {
            ROOT => level.to_string(),
            _ => format!("{name}={level}"),
        });
        let directives: Vec<_> = directives.chain(self.other_directives.clone()).collect();
        (self.set_filter)(&directives.join(","));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn no_text_can_begin_a_line_of_its_own() {
        let mut log = SingleLines(Vec::new());
        log.write_all(b"WARN why=a\r\nINFO audit\n").unwrap();
        assert_eq!(log.0, b"WARN why=a\\r\\nINFO audit\n");
    }

    #[test]
    fn a_change_keeps_the_rest_of_the_filter_and_reaches_the_loggers_below() {
        let (sender, filters) = channel();
        let set_filter = Box::new(move |filter: &str| sender.send(filter.to_string()).unwrap());
        let mut loggers = Loggers::new("warn,mio,[span]=info,ringlog_broker=debug", set_filter);
        let level = |loggers: &Loggers, name| loggers.all().find(|it| it.0 == name).unwrap().1;
        assert_eq!(level(&loggers, "ringlog_broker::serve"), "DEBUG");
        assert_eq!((level(&loggers, "mio"), level(&loggers, ROOT)), ("TRACE", "WARN"));

        loggers.set(ROOT, Some(LevelFilter::OFF));
        let fixed = "[span]=info,ringlog_broker::audit=debug";
        assert_eq!(
            filters.try_recv().unwrap(),
            format!("mio=trace,ringlog_broker=debug,off,{fixed}")
        );
        loggers.set("ringlog_broker", None);
        assert_eq!(filters.try_recv().unwrap(), format!("mio=trace,off,{fixed}"));
        assert_eq!(level(&loggers, "ringlog_broker::serve"), "FATAL");
    }
}
