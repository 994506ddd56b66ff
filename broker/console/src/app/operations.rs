//! What the console's pages can ask for. Each operation runs with a Kafka client that has logged in
//! as the user, so the cluster checks the user's rights.

mod access;
mod schemas;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, Mutex};

use hyper::Method;
use ringlog_client::{
    Admin, ConfigScope, Error, ErrorKind, Message, PartitionSelection, ResetPlan, ResetTarget,
    TotalLag,
};
use ringlog_config::Config;
use ringlog_metadata::access::{Principal, Resource};
use ringlog_metrics::audit::{Actor, Change, Entrance, Outcome};
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::status::{LeaderChange, SharedStatus};
use ringlog_mirror::status::MirrorStatus;
use ringlog_schemas::{MessageDecoder, SchemaWorkers};
use ringlog_tools::acl::Acl;
use ringlog_tools::encoding::MessageEncoders;
use ringlog_tools::line::MessageLine;
use ringlog_tools::registry::{DECODE_TIMEOUT, RegistrySchemas, RestClient};
use ringlog_tools::settings;
use ringlog_wire::sasl::Secret;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::history::MetricsHistory;
use super::messages;
use super::problem::{ConsoleError, parse};
use crate::lock::lock;

/// How many groups are described at a time. Only their rows are kept.
const GROUPS_PER_STEP: usize = 500;
/// The most rows of each table of the traffic.
const BUSIEST_MAX: usize = 100;

/// The JSON of the response.
type OperationResult = Result<Vec<u8>, ConsoleError>;

pub(super) struct ConsoleOperation {
    method: Method,
    /// The path after `/api/`.
    name: &'static str,
    /// Whether the operation reads [`ConsoleCall::health`].
    pub needs_health: bool,
    pub run: fn(&mut Admin, &ConsoleCall<'_>) -> OperationResult,
}

const fn get(
    name: &'static str,
    run: fn(&mut Admin, &ConsoleCall<'_>) -> OperationResult,
) -> ConsoleOperation {
    ConsoleOperation { method: Method::GET, name, needs_health: false, run }
}

const fn post(
    name: &'static str,
    run: fn(&mut Admin, &ConsoleCall<'_>) -> OperationResult,
) -> ConsoleOperation {
    ConsoleOperation { method: Method::POST, name, needs_health: false, run }
}

static OPERATIONS: &[ConsoleOperation] = &[
    ConsoleOperation { method: Method::GET, name: "overview", needs_health: true, run: overview },
    get("cluster", cluster),
    get("capacity", |admin, _| {
        let status = admin.cluster_status()?;
        json(admin.capacity(&status)?)
    }),
    get("traffic", |admin, call| {
        let order = parse(json!(call.parameter::<String>("order")?).to_string().as_bytes())?;
        json(admin.traffic(order, BUSIEST_MAX)?)
    }),
    get("connections", |admin, _| json(admin.connections()?)),
    get("topics", |admin, _| json(admin.list_topics()?)),
    get("topic", topics::describe),
    get("topic/consumers", |admin, call| {
        json(admin.readers_of(&call.parameter::<String>("name")?)?)
    }),
    post("topic/plan-trim", topics::plan_trim),
    post("topic/trim", topics::trim),
    post("topic/create", topics::create),
    post("topic/grow", topics::grow),
    post("topic/delete", topics::delete),
    // This changes nothing, but the offsets of 10,000 partitions do not fit into an address.
    post("messages", |admin, call| {
        json(messages::search(admin, parse(call.body)?, call.node.clocks, &call.decoder())?)
    }),
    get("message", message),
    get("message/whole", whole_message),
    post("produce", topics::produce),
    get("groups", groups),
    get("group", group),
    post("group/plan", plan_reset),
    post("group/reset", reset_group),
    post("group/delete", delete_group),
    get("subjects", schemas::subjects),
    get("subject", schemas::subject),
    get("subject/version", schemas::version),
    get("settings", settings),
    post("settings/change", change_settings),
    get("transactions", |admin, _| json(admin.open_transactions(None)?)),
    post("transaction/abort", abort_transaction),
    get("mirrors", mirrors),
    get("users", access::users),
    post("user/save", access::save_user),
    post("user/delete", access::delete_user),
    get("acls", |admin, _| json(admin.with_any(Acl::all)?)),
    post("acl/add", access::add_acl),
    post("acl/delete", access::delete_acl),
    get("quotas", access::quotas),
    post("quota/change", access::change_quota),
];

pub(super) fn find(method: &Method, name: &str) -> Result<&'static ConsoleOperation, Error> {
    let found = OPERATIONS.iter().find(|it| it.name == name && it.method == *method);
    found.ok_or_else(|| Error::new(ErrorKind::NotFound, "The console has no such operation."))
}

/// What the console knows about its own node.
pub(super) struct NodeInfo {
    pub id: i32,
    pub status: Arc<SharedStatus>,
    pub history: Mutex<MetricsHistory>,
    log_dirs: Vec<PathBuf>,
    started_ms: i64,
    clocks: Clocks,
    /// The registry has other workers, so that decoding cannot delay a registration.
    workers: SchemaWorkers,
    /// The address of `--schema-registry`.
    outside_registry: Option<Secret>,
    /// The decoder for that registry, which all users share.
    outside_decoder: Option<Arc<MessageDecoder<'static>>>,
}

impl NodeInfo {
    pub fn new(config: &Config, clocks: Clocks, status: &Arc<SharedStatus>) -> NodeInfo {
        let workers = SchemaWorkers::default();
        let outside_registry = config.console.schema_registry.clone();
        let outside_decoder = outside_registry.as_ref().map(|url| {
            Arc::new(MessageDecoder::new(workers.clone(), RegistrySchemas(registry_at(url))))
        });
        NodeInfo {
            id: config.node_id,
            status: status.clone(),
            history: Mutex::default(),
            log_dirs: config.log_dirs.clone(),
            started_ms: (clocks.wall_ms)(),
            clocks,
            workers,
            outside_registry,
            outside_decoder,
        }
    }
}

fn registry_at(url: &Secret) -> RestClient {
    let registry = RestClient::at(url.expose(), None, DECODE_TIMEOUT);
    registry.expect("the configuration has checked the address")
}

/// One request for an operation.
pub(super) struct ConsoleCall<'a> {
    pub query: &'a str,
    pub body: &'a [u8],
    /// The body of `/health`.
    pub health: Value,
    pub node: &'a NodeInfo,
    pub principal: &'a Principal,
    pub peer: IpAddr,
    /// The built-in schema registry, with the user's rights.
    pub registry: crate::registry::RegistrySession<'a>,
}

impl ConsoleCall<'_> {
    fn parameter<T: FromStr>(&self, name: &str) -> Result<T, ConsoleError> {
        let found = form_urlencoded::parse(self.query.as_bytes()).find(|(key, _)| key == name);
        let value = found.and_then(|(_, value)| value.parse().ok());
        value.ok_or_else(|| ConsoleError::invalid(format!("The request lacks a valid {name}.")))
    }

    fn decoder(&self) -> Arc<MessageDecoder<'_>> {
        match &self.node.outside_decoder {
            Some(decoder) => decoder.clone(),
            None => Arc::new(MessageDecoder::new(
                self.node.workers.clone(),
                RegistrySchemas(self.registry),
            )),
        }
    }

    fn encoders(&self, topic: &str) -> Result<MessageEncoders, Error> {
        let workers = &self.node.workers;
        match &self.node.outside_registry {
            Some(url) => MessageEncoders::of_topic(workers, registry_at(url), topic),
            None if self.registry.is_on() => {
                MessageEncoders::of_topic(workers, self.registry, topic)
            }
            None => Ok(MessageEncoders::default()),
        }
    }

    /// Writes the audit line for a change, and answers with its result. The broker's own line has
    /// the old and the new value, but only this line has the browser's address.
    fn audited(
        &self,
        action: &'static str,
        resource: &dyn Display,
        result: Result<impl Serialize, Error>,
    ) -> OperationResult {
        let result = result.map_err(ConsoleError::from);
        let outcome = result.as_ref().map_or_else(ConsoleError::outcome, |_| Outcome::Done);
        let actor = Actor::new(self.principal, self.peer, None, Entrance::Console);
        let auditor = self.node.status.audit_log.auditor(actor);
        auditor.record(Change { action, resource, old: &"", new: &"", outcome });
        json(result?)
    }
}

fn json(value: impl Serialize) -> OperationResult {
    Ok(serde_json::to_vec(&value).expect("the keys of maps are texts or numbers"))
}

fn overview(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    if !admin.may_describe_cluster()? {
        let why = "The overview needs the right Describe on the cluster.";
        return Err(Error::new(ErrorKind::NotAuthorized, why).into());
    }
    let node = call.node;
    let minutes = call.parameter::<u8>("minutes")?;
    let wall_ms = (node.clocks.wall_ms)();
    let disk = |path: &PathBuf| {
        let volume = rustix::fs::statvfs(path).ok()?;
        let [total, free] =
            [volume.f_blocks, volume.f_bavail].map(|count| count.saturating_mul(volume.f_frsize));
        Some(json!({ "path": path.display().to_string(), "total": total, "free": free }))
    };
    let disks: Vec<_> = node.log_dirs.iter().filter_map(disk).collect();
    let history = lock(&node.history).since(wall_ms - i64::from(minutes) * 60_000);
    json(json!({
        "now_ms": wall_ms,
        "started_ms": node.started_ms,
        "health": call.health,
        "disks": disks,
        "resident_bytes": ringlog_shard::process::stats().resident_bytes,
        "history": history,
    }))
}

fn cluster(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let status = admin.cluster_status()?;
    let elections = call.node.status.lock().elections.clone();
    // The cluster lists only the topics that the user may describe.
    let visible: BTreeSet<String> = if elections.is_empty() {
        BTreeSet::new()
    } else {
        admin.topic_names(true)?.into_iter().collect()
    };
    let show = |it: &LeaderChange| {
        let LeaderChange { at_ms, partition, from, to, .. } = it;
        json!({"at_ms": at_ms, "topic": &*it.topic, "partition": partition, "from": from, "to": to})
    };
    let elections = elections.iter().rev().filter(|it| visible.contains(&*it.topic)).map(show);
    json(json!({ "status": status, "elections": Value::from_iter(elections) }))
}

/// The parameter `scope` is a [`ConfigScope`] in JSON.
fn settings(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    json(admin.settings(&parse(call.parameter::<String>("scope")?.as_bytes())?)?)
}

fn change_settings(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Deserialize)]
    struct Change {
        scope: ConfigScope,
        set: BTreeMap<String, String>,
        delete: Vec<String>,
    }
    let Change { scope, set, delete } = parse(call.body)?;
    let resource = match &scope {
        ConfigScope::Topic(name) => Resource::topic(name).to_string(),
        ConfigScope::Group(name) => Resource::group(name).to_string(),
        ConfigScope::Broker(id) => format!("Broker:{id}"),
        ConfigScope::Cluster => "Broker:<default>".into(),
        ConfigScope::Loggers(id) => format!("Loggers:{id}"),
    };
    let changed = settings::check_change(admin, &scope, &set, &delete)
        .and_then(|()| admin.change_settings(&scope, &set, &delete))
        .map(|()| json!({ "overrides": settings::overrides(admin, &scope, &set, &delete) }));
    call.audited("change-setting", &resource, changed)
}

fn mirrors(admin: &mut Admin, _: &ConsoleCall<'_>) -> OperationResult {
    let mirrors = ringlog_mirror::cluster::list(admin)?;
    json(Vec::from_iter(mirrors.iter().map(MirrorStatus::overview)))
}

fn abort_transaction(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Deserialize)]
    struct RecordCoordinates {
        topic: String,
        partition: i32,
        start_offset: i64,
    }
    let RecordCoordinates { topic, partition, start_offset } = parse(call.body)?;
    let aborted = admin.abort_transaction(&topic, partition, start_offset);
    call.audited("end-transaction", &Resource::topic(&topic), aborted.map(drop))
}

#[derive(Deserialize)]
struct NameParameter {
    name: String,
}

/// The message that the parameters name. Each of its parts is cut to `bytes_max`.
fn named_message(
    admin: &mut Admin,
    call: &ConsoleCall<'_>,
    bytes_max: usize,
) -> Result<Message, ConsoleError> {
    let topic: String = call.parameter("topic")?;
    let partition = call.parameter("partition")?;
    Ok(messages::one(admin, &topic, partition, call.parameter("offset")?, bytes_max)?)
}

fn message(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let mut message = named_message(admin, call, messages::SHOWN_BYTES)?;
    call.decoder().decode(&call.parameter::<String>("topic")?, &mut message);
    json(message)
}

/// A message with its exact bytes, in the form that `ringlog produce --input json` reads.
fn whole_message(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let message = named_message(admin, call, messages::WHOLE_BYTES)?;
    if let Some(why) = message.problem {
        return Err(Error::refused(why).into());
    }
    if messages::is_cut(&message) {
        let why = "This message is too large for the console. `ringlog consume --json` prints it.";
        return Err(Error::refused(why).into());
    }
    json(MessageLine::of(&message))
}

fn group(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let mut group = admin.describe_group(&call.parameter::<String>("name")?)?;
    admin.explain_lag(std::slice::from_mut(&mut group));
    json(group)
}

fn groups(admin: &mut Admin, _: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Serialize)]
    struct GroupRow {
        name: String,
        kind: String,
        state: String,
        members: Option<usize>,
        topics: BTreeSet<String>,
        #[serde(flatten)]
        lag: TotalLag,
    }
    let mut rows = Vec::new();
    for listed in admin.list_groups()?.chunks(GROUPS_PER_STEP) {
        rows.extend(admin.describe_listed(listed.to_vec())?.into_iter().map(|group| GroupRow {
            members: (!group.is_undescribed).then_some(group.members.len()),
            topics: group.partitions.into_iter().map(|partition| partition.topic).collect(),
            name: group.name,
            kind: group.kind,
            state: group.state,
            lag: group.lag,
        }));
    }
    json(rows)
}

fn plan_reset(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Deserialize)]
    struct Reset {
        name: String,
        topics: Vec<PartitionSelection>,
        target: ResetTarget,
    }
    let Reset { name, topics, target } = parse(call.body)?;
    json(admin.plan_reset(&name, &topics, target)?)
}

/// Commits exactly the offsets that the user has seen in the preview.
fn reset_group(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let plan: ResetPlan = parse(call.body)?;
    call.audited("reset-offset", &Resource::group(&plan.group), admin.apply_reset(&plan))
}

fn delete_group(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let NameParameter { name } = parse(call.body)?;
    call.audited("delete-group", &Resource::group(&name), admin.delete_group(&name))
}
