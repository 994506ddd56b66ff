//! Decides who this node is: its id, and whether it runs alone or joins a cluster. That comes from
//! `--node-id` and `--join`, or from Kafka's `node.id`, `process.roles` and `controller.quorum.*`.
//!
//! Invariant: a configuration that describes a member of a larger cluster never starts a single
//! node. Such a node would accept writes that the rest of the cluster never sees.

use super::cluster::Address;
use super::listeners::is_own_controller;
use super::origin::{Given, Report};
use super::sources::{Sources, overrides};

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";

const NO_SHARED_QUORUM: &str = "Ringlog cannot be one of several controllers, and it does not \
    start alone in place of a cluster's member. Run the controllers with Apache Kafka, and give \
    Ringlog process.roles=broker and a node.id that no controller has";

/// What the configuration makes of this node.
pub(super) enum Role {
    /// It is its own controller.
    SingleNode,
    /// It joins the cluster of these controllers. After a problem the list may be incomplete.
    Member(Vec<Address>),
    /// It is meant to be a controller only. That is a problem, and makes all others irrelevant.
    Controller,
}

/// One item of a list of controllers. Only voters have ids.
struct Controller {
    id: Option<i32>,
    address: Address,
}

/// The node's id, if one was given.
pub(super) fn node_id(sources: &Sources, report: &mut Report) -> Option<i32> {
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
pub(super) fn resolve(sources: &Sources, node_id: Option<i32>, report: &mut Report) -> Role {
    let roles = sources.setting(ROLES);
    let has = |role: &str| roles.iter().flat_map(Given::items).any(|item| item == role);
    if let Some(roles) = &roles
        && (roles.items().any(|role| role != "broker" && role != "controller") || !has("broker"))
    {
        return refuse_roles(roles, report);
    }
    let lists = [VOTERS, BOOTSTRAP].map(|name| sources.setting(name));
    // `--join` agrees with process.roles=broker, and competes with the rest.
    let combined = roles.as_ref().filter(|_| has("controller"));
    let rival = lists.iter().flatten().chain(combined).max_by_key(|given| given.origin.level);
    let join = sources.option("--join", sources.flags.join.as_ref());
    if let Some(join) = join.filter(|join| overrides(join, rival, report)) {
        return member(parse(&join, false, report));
    }
    let [voters, bootstrap] = lists;
    let voters = voters.map(|given| (parse(&given, true, report), given));
    let bootstrap = bootstrap.map(|given| (parse(&given, false, report), given));
    let lists: Vec<_> = voters.into_iter().chain(bootstrap).collect();
    let Some(roles) = &roles else {
        return without_roles(sources, lists.first().map(|(_, given)| given), report);
    };
    if has("controller") {
        return combined_node(sources, node_id, &lists, report);
    }
    if lists.is_empty() {
        let why = format!("a broker needs its controllers. Set {BOOTSTRAP} or {VOTERS}");
        report.problem(&roles.origin, why);
    }
    if node_id.is_none() {
        report.problem(&roles.origin, "a broker needs an id of its own. Set node.id");
    }
    for (controllers, given) in &lists {
        if let Some(id) = node_id.filter(|id| controllers.iter().any(|it| it.id == Some(*id))) {
            let why = format!("{id} is a controller's id. Give this broker another node.id");
            report.problem(&given.origin, why);
        }
    }
    member(lists.into_iter().flat_map(|(controllers, _)| controllers))
}

fn refuse_roles(roles: &Given, report: &mut Report) -> Role {
    if roles.value == "controller" {
        let why = "this is the configuration of a controller without a broker, and Ringlog cannot \
                   be that. Run this node with Apache Kafka. Ringlog runs with \
                   process.roles=broker, or as a single node with process.roles=broker,controller";
        report.problem(&roles.origin, why);
        return Role::Controller;
    }
    let why = format!("expected broker or broker,controller, found {:?}", roles.value);
    report.problem(&roles.origin, why);
    Role::Member(Vec::new())
}

fn member(controllers: impl IntoIterator<Item = Controller>) -> Role {
    let mut addresses = Vec::new();
    for Controller { address, .. } in controllers {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Role::Member(addresses)
}

/// Without `process.roles` the node runs alone, unless something shows that it has a cluster.
fn without_roles(sources: &Sources, quorum: Option<&Given>, report: &mut Report) -> Role {
    if let Some(quorum) = quorum {
        let why = format!(
            "{ROLES} is missing. Set it to broker to join these controllers, or to \
             broker,controller for a single node"
        );
        report.problem(&quorum.origin, why);
    } else if let Some(zookeeper) = sources.setting("zookeeper.connect") {
        let why = "Ringlog cannot join a cluster that uses ZooKeeper. Migrate the cluster to KRaft \
                   first, or remove this setting to run a new single node";
        report.problem(zookeeper.origin, why);
    } else {
        return Role::SingleNode;
    }
    Role::Member(Vec::new())
}

/// A node that is both broker and controller runs alone, provided that it is the only controller.
fn combined_node(
    sources: &Sources,
    node_id: Option<i32>,
    lists: &[(Vec<Controller>, Given)],
    report: &mut Report,
) -> Role {
    // A stronger source may give a single node another id than its list of voters has.
    let was_own_id = |id: i32| {
        let mut ids = sources.settings.iter().filter(|setting| setting.name == "node.id");
        ids.any(|setting| setting.given.value.parse() == Ok(id))
    };
    let is_this_node = |Controller { id, address }: &Controller| {
        id.is_some_and(|id| id == node_id.unwrap_or(id))
            || id.is_none_or(was_own_id) && is_own_controller(sources, address)
    };
    for (controllers, given) in lists {
        let why = match &controllers[..] {
            [] => continue,
            [only] if is_this_node(only) => continue,
            [Controller { id: Some(id), .. }] => {
                format!("the only voter is node {id}, and this is another node. {NO_SHARED_QUORUM}")
            }
            [Controller { address, .. }] => format!(
                "{address} does not match this node's controller listener, so it seems to be \
                 another node. {NO_SHARED_QUORUM}. If it is this node, add the address to \
                 advertised.listeners"
            ),
            several => format!(
                "this node has the controller role in a quorum of {}. {NO_SHARED_QUORUM}",
                several.len()
            ),
        };
        report.problem(&given.origin, why);
        return Role::Member(Vec::new());
    }
    Role::SingleNode
}

/// Reads a list of `HOST:PORT`, each with `ID@` in front of it if the list `needs_ids`.
fn parse(given: &Given, needs_ids: bool, report: &mut Report) -> Vec<Controller> {
    let one = |text: &str| {
        let (id, address) = match text.split_once('@') {
            Some((id, address)) => (Some(id.parse().ok()?), address),
            None if needs_ids => return None,
            None => (None, text),
        };
        Some(Controller { id, address: Address::parse(address)? })
    };
    let controllers: Option<Vec<_>> = given.items().map(one).collect();
    controllers.filter(|all| !all.is_empty()).unwrap_or_else(|| {
        let form = if needs_ids { "ID@HOST:PORT" } else { "HOST:PORT" };
        let why = format!("expected controllers as {form},{form}, found {:?}", given.value);
        report.problem(&given.origin, why);
        Vec::new()
    })
}
