//! Decides who this node is: its id, and its roles in a cluster. That comes from `--node-id`,
//! `--voters`, `--join` and `--roles`, or from Kafka's
//! `node.id`, `process.roles` and `controller.quorum.*`.
//!
//! Invariant: a configuration that describes a member of a larger cluster never starts a single
//! node. Such a node would accept writes that the rest of the cluster never sees.

use std::collections::BTreeMap;

use ringlog_wire::Address;

use crate::listeners::{is_own_controller, of_controller};
use crate::origin::{ConfigDialect, ConfigReport, GivenValue};
use crate::sources::{ConfigInputs, overrides};

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";

/// What the configuration makes of this node.
pub(crate) enum NodeRole {
    /// It is its own controller.
    SingleNode,
    /// It is its own controller, and has a controller listener at which other nodes can join it.
    /// This is its address in the list of voters, if there is such a list.
    OnlyVoter(Option<Address>),
    /// It joins the cluster of these controllers. After a problem the list may be incomplete.
    Member(Vec<Address>),
    /// It is one of a cluster's controllers.
    Controller(ControllerRole),
}

impl NodeRole {
    /// The address that the list of voters gives this node.
    pub fn listed_address(&self, node_id: Option<i32>) -> Option<Address> {
        match self {
            NodeRole::OnlyVoter(listed) => listed.clone(),
            NodeRole::Controller(own) => own.voters.get(&node_id?).cloned(),
            NodeRole::SingleNode | NodeRole::Member(_) => None,
        }
    }

    /// Where the node looks for controllers, and its own controller if that has a listener.
    pub fn into_controllers(self) -> (Vec<Address>, Option<ControllerRole>) {
        match self {
            NodeRole::SingleNode => (Vec::new(), None),
            NodeRole::OnlyVoter(_) => {
                (Vec::new(), Some(ControllerRole { is_broker: true, ..Default::default() }))
            }
            NodeRole::Member(controllers) => (controllers, None),
            NodeRole::Controller(own) => {
                (own.voters.values().chain(&own.bootstrap).cloned().collect(), Some(own))
            }
        }
    }
}

/// What a controller knows about its quorum from the configuration.
#[derive(Default)]
pub(crate) struct ControllerRole {
    /// Whether the node is a broker too.
    pub is_broker: bool,
    pub voters: BTreeMap<i32, Address>,
    pub bootstrap: Vec<Address>,
    /// Whether the voters were given to Ringlog. A configuration that was written for Kafka keeps
    /// Kafka's defaults for replicas and listeners.
    pub has_own_defaults: bool,
}

/// One item of a list of controllers. Only voters have ids.
struct ControllerAddress {
    id: Option<i32>,
    address: Address,
}

/// The node's id, if one was given.
pub(crate) fn node_id(sources: &ConfigInputs, report: &mut ConfigReport) -> Option<i32> {
    // -1 is the default of `broker.id`, and means that it is not set.
    let synonym = sources.setting("broker.id").filter(|given| given.value != "-1");
    let settings = [synonym, sources.setting("node.id")];
    let setting = settings.iter().flatten().max_by_key(|given| given.origin.level);
    if let [Some(synonym), Some(id)] = &settings
        && synonym.origin.level == id.origin.level
        && synonym.value != id.value
    {
        report.problem(&synonym.origin, format!("this must be the same as {}", id.origin));
    }
    let option = sources.option("--node-id", sources.flags.node_id);
    let option = option.filter(|option| overrides(option, setting, report));
    if let Some(option) = option.as_ref().filter(|option| option.value.starts_with('-')) {
        report.problem(&option.origin, format!("expected 0 or more, found {}", option.value));
    }
    // A setting that is not an id is reported with the other settings.
    Some(option.as_ref().or(setting)?.value.parse().unwrap_or(-1))
}

/// Decides the role of the node with the id `node_id`.
pub(crate) fn resolve(
    sources: &ConfigInputs,
    node_id: Option<i32>,
    report: &mut ConfigReport,
) -> NodeRole {
    let setting = sources.setting(ROLES);
    let option = sources.option("--roles", sources.flags.roles.as_ref());
    let option = option.filter(|it| overrides(it, setting.as_ref(), report));
    let roles = option.clone().or(setting);
    let has = |role: &str| roles.iter().flat_map(GivenValue::items).any(|item| item == role);
    if let Some(roles) = &roles
        && (roles.items().any(|it| it != "broker" && it != "controller")
            || roles.items().count() == 0)
    {
        let why =
            format!("expected broker, controller or broker,controller, found {:?}", roles.value);
        report.problem(&roles.origin, why);
        return NodeRole::Member(Vec::new());
    }
    let is_broker = roles.is_none() || has("broker");
    let lists = [VOTERS, BOOTSTRAP].map(|name| sources.setting(name));
    // `--join` agrees with process.roles=broker and with --roles, and competes with the rest.
    let combined = roles.as_ref().filter(|_| has("controller") && option.is_none());
    let strongest = |also: Option<&GivenValue>| {
        lists.iter().flatten().chain(also).max_by_key(|it| it.origin.level).cloned()
    };
    let join = sources.option("--join", sources.flags.join.as_ref());
    let voters = sources.option("--voters", sources.flags.voters.as_ref());
    let voters = voters.filter(|it| overrides(it, strongest(join.as_ref()).as_ref(), report));
    let join =
        join.filter(|it| voters.is_none() && overrides(it, strongest(combined).as_ref(), report));
    let is_from_flag = voters.is_some();
    if let Some(join) = join.as_ref()
        && (option.is_none() || !has("controller"))
    {
        return member(parse(join, false, report));
    }
    let [voters, bootstrap] = if is_from_flag || join.is_some() { [voters, join] } else { lists };
    let voters = voters.map(|given| (parse(&given, true, report), given));
    let bootstrap = bootstrap.map(|given| (parse(&given, false, report), given));
    let has_voters = voters.is_some();
    let lists: Vec<_> = voters.into_iter().chain(bootstrap).collect();
    if has("controller") || has_voters && roles.is_none() {
        let mut settings = sources.effective_settings();
        let has_own_defaults = is_from_flag
            || has_voters
                && settings.any(|it| it.name == VOTERS && it.written_for == ConfigDialect::Ringlog);
        if has("broker") && !has_own_defaults && is_only_controller(sources, node_id, &lists) {
            return only_controller(sources, lists);
        }
        let role = ControllerRole { is_broker, has_own_defaults, ..Default::default() };
        return controller(role, node_id, lists, report);
    }
    let Some(roles) = &roles else { return without_roles(sources, lists, report) };
    if lists.is_empty() {
        let why =
            format!("a broker needs its controllers. Give --join, or set {BOOTSTRAP} or {VOTERS}");
        report.problem(&roles.origin, why);
    }
    if node_id.is_none() {
        report.problem(
            &roles.origin,
            "a broker needs an id of its own. Give --node-id, or set node.id",
        );
    }
    for (controllers, given) in &lists {
        if let Some(id) = node_id.filter(|id| controllers.iter().any(|it| it.id == Some(*id))) {
            let why = format!(
                "{id} is a controller's id. Give this broker another node.id, or take the node \
                 out of this list if it is no longer a voter"
            );
            report.problem(&given.origin, why);
        }
    }
    member(lists.into_iter().flat_map(|(controllers, _)| controllers))
}

/// As in Kafka, a node opens the controller listener that its configuration describes.
fn only_controller(
    sources: &ConfigInputs,
    lists: Vec<(Vec<ControllerAddress>, GivenValue)>,
) -> NodeRole {
    if lists.is_empty() || of_controller(sources, None, &[], &mut ConfigReport::default()).is_none()
    {
        return NodeRole::SingleNode;
    }
    let mut listed = lists.into_iter().flat_map(|(controllers, _)| controllers);
    NodeRole::OnlyVoter(listed.find(|it| it.id.is_some()).map(|it| it.address))
}

/// Completes the role of a controller with its `lists` of controllers.
fn controller(
    mut role: ControllerRole,
    node_id: Option<i32>,
    lists: Vec<(Vec<ControllerAddress>, GivenValue)>,
    report: &mut ConfigReport,
) -> NodeRole {
    if lists.is_empty() {
        report.problem(
            ROLES,
            format!("a controller needs its quorum. Give --voters or set {BOOTSTRAP}"),
        );
    }
    for (controllers, given) in lists {
        let ids: Vec<i32> = controllers.iter().filter_map(|it| it.id).collect();
        if node_id.is_none() {
            report.problem(
                &given.origin,
                "a node of a cluster needs its own id. Give --node-id or set node.id",
            );
        } else if !ids.is_empty() && node_id.is_some_and(|id| !ids.contains(&id)) {
            let why = "this list does not have this node's id. Add the node to the list, or give \
                       --roles broker to make it only a broker";
            report.problem(&given.origin, why);
        }
        for ControllerAddress { id, address } in controllers {
            match id {
                Some(id)
                    if role.voters.iter().any(|(other, at)| (*other == id) != (*at == address)) =>
                {
                    report.problem(
                        &given.origin,
                        format!("the id or the address of {id}@{address} appears twice"),
                    );
                }
                Some(id) => drop(role.voters.insert(id, address)),
                None => role.bootstrap.push(address),
            }
        }
    }
    NodeRole::Controller(role)
}

fn member(controllers: impl IntoIterator<Item = ControllerAddress>) -> NodeRole {
    let mut addresses = Vec::new();
    for ControllerAddress { address, .. } in controllers {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    NodeRole::Member(addresses)
}

/// Without `process.roles` the node runs alone, unless something shows that it has a cluster.
fn without_roles(
    sources: &ConfigInputs,
    lists: Vec<(Vec<ControllerAddress>, GivenValue)>,
    report: &mut ConfigReport,
) -> NodeRole {
    if !lists.is_empty() {
        return member(lists.into_iter().flat_map(|(controllers, _)| controllers));
    } else if let Some(zookeeper) = sources.setting("zookeeper.connect") {
        let why = "Ringlog cannot join a cluster that uses ZooKeeper. Migrate the cluster to KRaft \
                   first, or remove this setting to run a new single node";
        report.problem(zookeeper.origin, why);
    } else {
        return NodeRole::SingleNode;
    }
    NodeRole::Member(Vec::new())
}

/// Whether the lists name no controller but this node.
fn is_only_controller(
    sources: &ConfigInputs,
    node_id: Option<i32>,
    lists: &[(Vec<ControllerAddress>, GivenValue)],
) -> bool {
    // A stronger source may give a single node another id than its list of voters has.
    let was_own_id = |id: i32| {
        let mut ids = sources.settings.iter().filter(|setting| setting.name == "node.id");
        ids.any(|setting| setting.given.value.parse() == Ok(id))
    };
    let is_this_node = |ControllerAddress { id, address }: &ControllerAddress| {
        id.is_some_and(|id| id == node_id.unwrap_or(id))
            || id.is_none_or(was_own_id) && is_own_controller(sources, address)
    };
    lists
        .iter()
        .all(|(controllers, _)| controllers.len() <= 1 && controllers.iter().all(is_this_node))
}

/// Reads a list of `HOST:PORT`, each with `ID@` in front of it if the list `needs_ids`.
fn parse(given: &GivenValue, needs_ids: bool, report: &mut ConfigReport) -> Vec<ControllerAddress> {
    let one = |text: &str| {
        let (id, address) = match text.split_once('@') {
            Some((id, address)) => (Some(id.parse().ok()?), address),
            None if needs_ids => return None,
            None => (None, text),
        };
        Some(ControllerAddress { id, address: Address::parse(address)? })
    };
    let controllers: Option<Vec<_>> = given.items().map(one).collect();
    controllers.filter(|all| !all.is_empty()).unwrap_or_else(|| {
        let form = if needs_ids { "ID@HOST:PORT" } else { "HOST:PORT" };
        let why = format!("expected controllers as {form},{form}, found {:?}", given.value);
        report.problem(&given.origin, why);
        Vec::new()
    })
}
