//! Where each value of the configuration was given, so that a message names what the operator
//! wrote, and so that the stronger of two sources wins.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

/// The kinds of sources, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SourcePriority {
    Default,
    File,
    /// A file that was mounted for Kafka's image. It overrides the defaults of Ringlog's image.
    MountedFile,
    KafkaVariable,
    RinglogVariable,
    CommandLine,
}

/// The place of a value: `--memory`, `KAFKA_NODE_ID` or `server.properties:3: node.id`.
#[derive(Clone, Debug)]
pub(crate) struct ConfigOrigin {
    pub origin: String,
    pub level: SourcePriority,
}

impl ConfigOrigin {
    pub fn new(origin: impl Into<String>, level: SourcePriority) -> ConfigOrigin {
        ConfigOrigin { origin: origin.into(), level }
    }
}

impl Display for ConfigOrigin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.origin)
    }
}

/// A value with the place where it was given.
#[derive(Clone, Debug)]
pub(crate) struct GivenValue {
    pub value: String,
    pub origin: ConfigOrigin,
}

impl GivenValue {
    /// The items of a value that is a comma-separated list. Empty items are left out.
    pub fn items(&self) -> impl Iterator<Item = &str> {
        self.value.split(',').map(str::trim).filter(|item| !item.is_empty())
    }
}

/// Whom the operator wrote a setting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigDialect {
    /// `--set` or the TOML file. An unknown name is a mistake there.
    Ringlog,
    /// `server.properties` or a `KAFKA_*` variable. Kafka starts in spite of unknown names, so real
    /// configurations have settings of plugins and of older versions.
    Kafka,
}

/// One of Kafka's broker settings, as one source gives it.
#[derive(Clone, Debug)]
pub(crate) struct GivenSetting {
    pub name: String,
    pub given: GivenValue,
    pub written_for: ConfigDialect,
}

impl GivenSetting {
    pub fn new(
        name: &str,
        value: &str,
        origin: ConfigOrigin,
        written_for: ConfigDialect,
    ) -> GivenSetting {
        let given = GivenValue { value: value.trim().to_string(), origin };
        GivenSetting { name: name.trim().to_string(), given, written_for }
    }
}

/// The place where each of Ringlog's options was given.
#[derive(Clone, Debug, Default)]
pub struct ConfigOrigins(BTreeMap<String, ConfigOrigin>);

impl ConfigOrigins {
    /// Notes that the value of `flag`, such as `--memory`, was given at `origin`.
    pub(crate) fn set(&mut self, flag: &str, origin: ConfigOrigin) {
        self.0.insert(flag.to_string(), origin);
    }

    /// The place of the value of `flag`. It is the command line unless another place was noted.
    pub(crate) fn of(&self, flag: &str) -> ConfigOrigin {
        self.0
            .get(flag)
            .cloned()
            .unwrap_or_else(|| ConfigOrigin::new(flag, SourcePriority::CommandLine))
    }

    /// An error about an option begins with its flag, as in `--memory: expected …`. This replaces
    /// the flag with the place where the value was given.
    pub fn attribute(&self, error: &str) -> String {
        let (flag, rest) =
            error.split_at_checked(error.find([':', ' ']).unwrap_or(0)).unwrap_or(("", error));
        format!("{}{rest}", self.of(flag))
    }
}

/// Collects everything that is wrong with a configuration, so that all of it is reported at once.
#[derive(Debug, Default)]
pub(crate) struct ConfigReport {
    /// Each of these stops the start.
    pub problems: Vec<String>,
    /// These go to the log.
    pub warnings: Vec<String>,
}

impl ConfigReport {
    pub fn problem(&mut self, origin: impl Display, why: impl Display) {
        self.problems.push(format!("{origin}: {why}"));
    }

    pub fn warn(&mut self, origin: impl Display, why: impl Display) {
        self.warnings.push(format!("{origin}: {why}"));
    }

    /// Warns that `winner` takes the place of `loser`.
    pub fn overridden(&mut self, loser: &GivenValue, winner: &GivenValue) {
        let why = format!("has no effect, because it is overridden by {}", winner.origin);
        self.warn(&loser.origin, why);
    }

    /// Returns the value of `result`, or notes its error as a problem at `origin`.
    pub fn check<T>(&mut self, origin: impl Display, result: Result<T, impl Display>) -> Option<T> {
        result.map_err(|why| self.problem(origin, why)).ok()
    }
}
