//! The format of the files in `perf/features`. Unknown keys are errors.
//!
//! A *scenario* is a list of steps that run in order. A step with a `name` is a timed *case*, and
//! becomes a row of the table. The other steps set up and clean up. A scenario has to delete what
//! it has created on Kafka, because the next scenario gets the same Kafka.
//!
//! | key of a scenario | meaning |
//! |--|--|
//! | `size` | The usual size. The seed draws `n` within 25 % of it. The large run has `10 * n`. |
//! | `kafka = false` | Kafka lacks the whole feature. |
//! | `flags` | Further flags for Ringlog. They override the runner's own options. |
//! | `settings` | `KEY=VALUE` for both brokers. The scenario then gets a Kafka of its own. |
//! | `peer = true` | A second Ringlog runs at `{peer}` and `{peer_http}`, and is not measured. |
//!
//! | key of any step | meaning |
//! |--|--|
//! | `name` | The name of the row. |
//! | `times` | How often the action runs, as an integer expression. `{i}` counts from 0. |
//! | `kafka` | Whether the step also runs on Kafka. See [`Step::on_kafka`] for the default. |
//! | `on_peer = true` | The step talks to the peer. |
//! | `until` | A condition. The step and its timing last until the condition holds. |
//! | `covers` | Further APIs, commands or routes that the case times, for the coverage test. |
//!
//! A step has at most one action:
//!
//! * **`api`** sends a Kafka request. `request` has its fields, by their names in `wire/src/api`.
//!   `version` defaults to the highest one that the broker serves and that has all these fields.
//!   - Any error code fails the step. `error = "NAME"` demands that code instead, and `retry`
//!     lists codes after which a client sends the request again. Set-up steps also wait for
//!     coordinators and leaders.
//!   - `expect = { "topics.partitions" = "n*4" }` demands that a field of the response adds up to
//!     at least this number. Arrays and bytes count with their length.
//!   - `save = { id = "topics.topic_id" }` keeps the values of a field. Later requests get the last
//!     value as `{id}`, and any value that the step has seen as `{id[i]}`.
//!   - `listener` is `"plain"`, `"tls"` or `"sasl"`. The last one needs a SCRAM-SHA-256 `user`,
//!     whose password is `password`. All others are the super user `User:ANONYMOUS`.
//!   - `connection = "new"` connects again for each `i`. With `"each"`, each `i` has a lasting
//!     connection, and all requests are sent before the first response is read.
//! * **`sequence`** is a list of such requests, which are all sent for each `i`.
//! * **`command`** has the words of `ringlog …`, which are split as a shell does. The broker's
//!   address comes from the environment. `kafka_command` is a Java class with its arguments, which
//!   runs on Kafka's side instead. `input = { lines = "n", text = "k{j}" }` is the standard input.
//!   Without `lines`, it has the text once. `exit` is the expected exit code.
//! * **`http = "GET /path"`** calls Ringlog's HTTP port over a lasting connection. It may have a
//!   `body`, `headers`, and another `status` than 200. For this and for a command, `contains`
//!   demands a text in the output, and `save = { id = "0.id" }` reads the output as JSON.
//! * **`broker`** is `"stop"`, `"kill"` or `"start"`. The scenario then gets its own, cold Kafka.
//! * **`file`** writes `input` to this path.
//!
//! `until` has a `command` or an `http` call, whose output `contains` or `lacks` a text. Or it has
//! an `api` and a `request`, whose response has a `field` that adds up to `at_least` a number.
//!
//! Any string may have placeholders. Braces that hold anything else stay as they are.
//!
//! | placeholder | value |
//! |--|--|
//! | `{n}`, `{i}` | The size, and the index of the repetition. |
//! | `{j}`, `{k}` | The index of the line or the innermost `each`, and of the `each` around it. |
//! | `{i*500+j}` | Integer arithmetic with `+ - * / %` and parentheses. |
//! | `{p}` | A prefix for names, which is different in each run. |
//! | `{dir}`, `{data}` | A temporary folder, and the broker's data directory. |
//! | `{broker}`, `{sasl}`, `{tls}`, `{http}` | The broker's addresses, as `HOST:PORT`. |
//! | `{controller_port}` | The port that is reserved for the controller of the broker. |
//! | `{tls_config}` | A client's properties file for `{tls}`. |
//! | `{now}` | The time at which the run began, in milliseconds since 1970. |
//!
//! In a `request`, an array element with `each = COUNT` is repeated. An array of plain values has
//! the form `[{ each = "n", value = "g{j}" }]`. The string `"null"` makes a nullable field null. A
//! field of bytes takes a string, or one of the tables that [`super::request`] lists.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use ringlog_testkit::{Failure, schema};
use ringlog_wire::ErrorCode;
use serde::Deserialize;

use super::template::{Count, Template};
use super::tree::Pattern;

/// The file beside the scenarios that lists the commands without a case.
const EXEMPTIONS: &str = "exempt";
/// The APIs that only read, besides those that describe or list something.
const OTHER_READING_APIS: [&str; 6] =
    ["ApiVersions", "Fetch", "FindCoordinator", "Metadata", "OffsetFetch", "OffsetForLeaderEpoch"];

/// One file of `perf/features`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    #[serde(skip)]
    pub name: String,
    pub size: u32,
    #[serde(default = "yes")]
    pub kafka: bool,
    #[serde(default)]
    pub flags: Vec<Template>,
    #[serde(default)]
    pub settings: Vec<String>,
    #[serde(default)]
    pub peer: bool,
    #[serde(rename = "step")]
    pub steps: Vec<Step>,
}

fn yes() -> bool {
    true
}

/// An action with its repetitions.
#[derive(Deserialize)]
#[serde(try_from = "toml::Table")]
pub struct Step {
    pub name: Option<String>,
    pub times: Count,
    kafka: Option<bool>,
    pub on_peer: bool,
    pub action: Action,
    pub until: Option<Condition>,
}

/// What a step does for each `i`.
pub enum Action {
    Requests(Route, Vec<Call>),
    Command(CommandCall),
    Http(HttpCall),
    Broker(Transition),
    File(FileContent),
    /// The step only waits for its condition.
    Nothing,
}

/// How requests reach the broker.
#[derive(Default)]
pub struct Route {
    pub listener: Listener,
    pub user: Option<Template>,
    pub connection: ConnectionUse,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "lowercase")]
pub enum Listener {
    #[default]
    Plain,
    Sasl,
    Tls,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum ConnectionUse {
    #[default]
    Shared,
    New,
    Each,
}

/// A Kafka request, and what its response has to say.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    pub api: ApiName,
    pub version: Option<i16>,
    #[serde(default)]
    pub request: Pattern,
    pub error: Option<ErrorName>,
    #[serde(default)]
    pub retry: Vec<ErrorName>,
    #[serde(default)]
    pub expect: BTreeMap<String, Count>,
    #[serde(default)]
    pub save: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
pub struct ApiName(pub &'static schema::Schema);

impl TryFrom<String> for ApiName {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let found = schema::ALL.iter().find(|schema| schema.api.name == name);
        found.map(Self).ok_or_else(|| format!("there is no API {name}"))
    }
}

#[derive(Clone, Copy, Deserialize, PartialEq)]
#[serde(try_from = "String")]
pub struct ErrorName(pub ErrorCode);

impl TryFrom<String> for ErrorName {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let found = ErrorCode::ALL.iter().copied().find(|code| code.name() == name);
        found.map(Self).ok_or_else(|| format!("there is no error code {name}"))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommandCall {
    pub command: Template,
    pub kafka_command: Option<Template>,
    pub input: Option<Input>,
    #[serde(default)]
    pub exit: i32,
    pub contains: Option<Template>,
    #[serde(default)]
    pub save: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpCall {
    pub http: Template,
    pub body: Option<Template>,
    #[serde(default)]
    pub headers: BTreeMap<String, Template>,
    pub status: Option<u16>,
    pub contains: Option<Template>,
    #[serde(default)]
    pub save: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transition {
    Start,
    Stop,
    Kill,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileContent {
    pub file: Template,
    pub input: Input,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Input {
    pub lines: Option<Count>,
    pub text: Template,
}

/// What `until` waits for.
pub enum Condition {
    Command(CommandCall, TextCondition),
    Http(HttpCall, TextCondition),
    /// The call succeeds, which includes its `expect`.
    Request(Call),
}

pub struct TextCondition {
    pub contains: Option<Template>,
    pub lacks: Option<Template>,
}

/// What becomes of a step in a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    Skipped,
    Untimed,
    Timed,
}

/// Removes a key from a table, and converts its value.
fn take<T: for<'de> Deserialize<'de>>(
    table: &mut toml::Table,
    key: &str,
) -> Result<Option<T>, Failure> {
    let value = table.remove(key).map(toml::Value::try_into).transpose();
    Ok(value.map_err(|error| format!("{key}: {error}"))?)
}

impl TryFrom<toml::Table> for Step {
    type Error = Failure;

    fn try_from(mut table: toml::Table) -> Result<Self, Failure> {
        // Only the coverage test reads this key.
        take::<Vec<String>>(&mut table, "covers")?;
        let step = Step {
            name: take(&mut table, "name")?,
            times: take(&mut table, "times")?.unwrap_or(Count::ONE),
            kafka: take(&mut table, "kafka")?,
            on_peer: take(&mut table, "on_peer")?.unwrap_or(false),
            until: take(&mut table, "until")?.map(Condition::of).transpose()?,
            action: Action::of(table)?,
        };
        if matches!(step.action, Action::Nothing) && step.until.is_none() {
            return Err("a step needs an action or `until`".into());
        }
        Ok(step)
    }
}

impl Action {
    /// Whether a repetition changes neither the broker nor the saved values.
    pub fn only_reads(&self) -> bool {
        let Action::Requests(_, calls) = self else { return false };
        calls.iter().all(|call| {
            let name = call.api.0.api.name;
            let reads = name.contains("Describe") || name.starts_with("List");
            call.save.is_empty() && (reads || OTHER_READING_APIS.contains(&name))
        })
    }

    fn of(mut table: toml::Table) -> Result<Self, Failure> {
        if table.contains_key("command") {
            return Ok(Action::Command(table.try_into()?));
        }
        if table.contains_key("http") {
            return Ok(Action::Http(table.try_into()?));
        }
        if table.contains_key("file") {
            return Ok(Action::File(table.try_into()?));
        }
        if table.contains_key("api") {
            let route = Route::take(&mut table)?;
            return Ok(Action::Requests(route, vec![table.try_into()?]));
        }
        let action = if let Some(calls) = take(&mut table, "sequence")? {
            Action::Requests(Route::take(&mut table)?, calls)
        } else {
            take(&mut table, "broker")?.map_or(Action::Nothing, Action::Broker)
        };
        match table.keys().next() {
            Some(key) => Err(format!("unknown field `{key}`").into()),
            None => Ok(action),
        }
    }
}

impl Route {
    fn take(table: &mut toml::Table) -> Result<Self, Failure> {
        let route = Route {
            listener: take(table, "listener")?.unwrap_or_default(),
            user: take(table, "user")?,
            connection: take(table, "connection")?.unwrap_or_default(),
        };
        if route.user.is_some() != (route.listener == Listener::Sasl) {
            return Err("`user` and `listener = \"sasl\"` need each other".into());
        }
        Ok(route)
    }
}

impl Condition {
    fn of(mut table: toml::Table) -> Result<Self, Failure> {
        if table.contains_key("api") {
            let field: Option<String> = take(&mut table, "field")?;
            let at_least: Option<Count> = take(&mut table, "at_least")?;
            if field.is_some() != at_least.is_some() {
                return Err("`field` and `at_least` need each other".into());
            }
            let mut call: Call = table.try_into()?;
            call.expect.extend(field.zip(at_least));
            return Ok(Condition::Request(call));
        }
        let contains = take(&mut table, "contains")?;
        let text = TextCondition { contains, lacks: take(&mut table, "lacks")? };
        if table.contains_key("http") {
            return Ok(Condition::Http(table.try_into()?, text));
        }
        Ok(Condition::Command(table.try_into()?, text))
    }
}

impl Step {
    /// What becomes of the step on Ringlog.
    pub fn on_ringlog(&self) -> Role {
        if self.name.is_some() { Role::Timed } else { Role::Untimed }
    }

    /// What becomes of the step on Kafka. Every step runs there, except for HTTP calls, and for
    /// named commands that have neither a `kafka_command` nor `kafka = true`.
    pub fn on_kafka(&self) -> Role {
        let runs = match &self.action {
            Action::Http(_) => self.on_peer && self.kafka != Some(false),
            Action::Command(call) => {
                self.kafka.unwrap_or(self.name.is_none() || call.kafka_command.is_some())
            }
            Action::Requests(..) | Action::Broker(_) | Action::File(_) | Action::Nothing => {
                self.kafka.unwrap_or(true)
            }
        };
        if !runs {
            return Role::Skipped;
        }
        // Kafka has no HTTP port at which the end of the work would show.
        if matches!(self.until, Some(Condition::Http(..))) {
            return Role::Untimed;
        }
        self.on_ringlog()
    }
}

impl Scenario {
    /// Reads the text of a file.
    pub fn parse(name: &str, text: &str) -> Result<Self, Failure> {
        let scenario: Self = toml::from_str(text).map_err(|error| format!("{name}: {error}"))?;
        if !scenario.peer && scenario.steps.iter().any(|step| step.on_peer) {
            return Err(format!("{name}: `on_peer` needs `peer = true`").into());
        }
        Ok(Self { name: name.into(), ..scenario })
    }

    /// Whether a step stops or starts Kafka.
    pub fn restarts(&self) -> bool {
        let mut steps = self.steps.iter().filter(|step| step.on_kafka() != Role::Skipped);
        steps.any(|step| matches!(step.action, Action::Broker(_)) && !step.on_peer)
    }

    /// Whether the scenario cannot use the warm Kafka of the others.
    pub fn needs_own_kafka(&self) -> bool {
        self.restarts() || !self.settings.is_empty()
    }
}

/// Reads the selected scenarios, or all in `folder` if none is selected.
pub fn load(folder: &Path, selected: &[String]) -> Result<Vec<Scenario>, Failure> {
    let mut paths = Vec::new();
    for name in selected {
        let is_path = name.ends_with(".toml");
        paths.push(if is_path { name.into() } else { folder.join(format!("{name}.toml")) });
    }
    if selected.is_empty() {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            let is_toml = path.extension().is_some_and(|ending| ending == "toml");
            if is_toml && path.file_stem().is_some_and(|stem| stem != EXEMPTIONS) {
                paths.push(path);
            }
        }
        paths.sort();
    }
    let mut scenarios = Vec::new();
    for path in paths {
        let text =
            fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        scenarios.push(Scenario::parse(&name, &text)?);
    }
    Ok(scenarios)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_step(step: &str) -> Result<Scenario, Failure> {
        Scenario::parse("test", &format!("size = 1\n[[step]]\n{step}"))
    }

    #[test]
    fn the_scenarios_of_the_repository_are_valid() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("features");
        assert!(!load(&folder, &[]).unwrap().is_empty());
    }

    #[test]
    fn mistakes_are_named() {
        for (step, complaint) in [
            ("api = 'Metadata'\nreqest = {}", "reqest"),
            ("api = 'Metadta'", "there is no API Metadta"),
            ("api = 'Metadata'\nerror = 'OOPS'", "there is no error code OOPS"),
            ("api = 'Metadata'\ntimes = 'n+'", "n+"),
            ("api = 'Metadata'\nuser = 'a'", "need each other"),
            ("command = 'topic list'\nhttp = 'GET /'", "http"),
            ("broker = 'stop'\nexit = 1", "exit"),
            ("until = { http = 'GET /', contain = 'a' }", "contain"),
            ("name = 'a'", "needs an action"),
            ("command = 'topic list'\non_peer = true", "peer = true"),
        ] {
            let failure = with_step(step).err().expect(step).to_string();
            assert!(failure.contains(complaint), "{failure}");
        }
    }

    #[test]
    fn kafka_runs_only_the_steps_that_it_can() {
        for (step, role) in [
            ("api = 'Metadata'", Role::Untimed),
            ("name = 'a'\napi = 'Metadata'", Role::Timed),
            ("name = 'a'\napi = 'Metadata'\nkafka = false", Role::Skipped),
            ("name = 'a'\napi = 'Metadata'\nuntil = { http = 'GET /' }", Role::Untimed),
            ("command = 'topic list'", Role::Untimed),
            ("name = 'a'\ncommand = 'topic list'", Role::Skipped),
            ("name = 'a'\ncommand = 'topic list'\nkafka = true", Role::Timed),
            ("name = 'a'\ncommand = 'topic list'\nkafka_command = 'Topics'", Role::Timed),
            ("name = 'a'\nhttp = 'GET /'", Role::Skipped),
        ] {
            assert_eq!(with_step(step).unwrap().steps[0].on_kafka(), role, "{step}");
        }
    }
}
