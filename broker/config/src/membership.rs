//! The parts of the configuration that depend on the node's role.

use ringlog_metadata::config_value::is_true;
use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_wire::Address;

use crate::cluster::ControllerConfig;
use crate::listeners::Listener;
use crate::origin::ConfigReport;
use crate::role::{ControllerRole, NodeRole};
use crate::sources::ConfigInputs;
use crate::{cluster, default_listener, listeners, outgoing, settings};

/// The parts of the configuration that depend on the node's role.
pub(crate) struct MembershipConfig {
    pub listeners: Vec<Listener>,
    pub cluster: cluster::ClusterConfig,
    pub controller: Option<ControllerConfig>,
    pub is_broker: bool,
    pub defaults: BrokerDefaults,
}

impl MembershipConfig {
    pub fn resolve(
        sources: &ConfigInputs,
        node_id: Option<i32>,
        role: NodeRole,
        report: &mut ConfigReport,
    ) -> MembershipConfig {
        let is_single_node = matches!(role, NodeRole::SingleNode);
        let is_own_quorum = is_single_node || matches!(role, NodeRole::OnlyVoter(_));
        let listed = role.listed_address(node_id);
        let place = default_listener::ClusterPlace::of(&role, node_id);
        let (mut controllers, own) = role.into_controllers();
        let others = controllers.iter().filter(|address| Some(*address) != listed.as_ref());
        let others = Vec::from_iter(others.cloned());
        let is_broker = own.as_ref().is_none_or(|own| own.is_broker);
        let combined = own.as_ref().filter(|own| own.has_own_defaults && own.is_broker);
        let (listeners, inter_broker) = if is_broker {
            listeners::resolve(sources, &place, report)
        } else {
            listeners::check_controller_protocol(sources, report);
            Default::default()
        };
        listeners::warn_of_loopback(sources, &listeners, &inter_broker, &others, report);
        let mut defaults = settings::resolve(sources, own.is_some(), is_single_node, report);
        if let Some(own) = combined {
            cluster::replicate_by_default(&mut defaults, own.voters.len());
        }
        // Without its own address among the voters, the problem has been reported already.
        let own =
            own.filter(|own| own.voters.is_empty() && !own.has_own_defaults || listed.is_some());
        let mut controller = own.and_then(|own| {
            let ControllerRole { voters, bootstrap, .. } = own;
            let controller = listeners::of_controller(sources, listed.as_ref(), &others, report)?;
            let address = controller.address?;
            let other = listeners.iter().find(|it| listeners::overlap(it.address, address));
            if let Some(Listener { name, .. }) = other {
                let why =
                    format!("the controller and the broker's listener {name} have the same port");
                report.problem(sources.origins.of("--listen"), why);
            }
            let auto_join = sources.setting("controller.quorum.auto.join.enable");
            let joins_voters = auto_join.map_or(!voters.is_empty(), |it| is_true(&it.value));
            Some(ControllerConfig { voters, bootstrap, joins_voters, ..controller })
        });
        if is_single_node {
            controller = listeners.first().map(|first| unlisted_controller(sources, first, report));
        }
        let advertised = controller.as_ref().map(|own| own.advertised.clone());
        controllers.extend(advertised.filter(|it| !controllers.contains(it)));
        cluster::resolve_replica_counts(
            sources,
            is_single_node,
            is_own_quorum,
            &mut defaults,
            report,
        );
        let mut cluster = cluster::resolve(sources, controllers, inter_broker, &defaults, report);
        let advertised = listeners.iter().find(|listener| listener.name == cluster.listener);
        cluster.misplaced_loopback = advertised.map(|own| own.advertised.clone()).filter(|own| {
            Address::is_loopback_host(&own.host) && sources.network.are_all_elsewhere(&others)
        });
        if !is_single_node {
            outgoing::resolve(sources, is_broker, &mut cluster, report);
        }
        MembershipConfig { listeners, cluster, controller, is_broker, defaults }
    }
}

/// The controller of a single node. The metadata log has to name an address for every voter. That
/// is the controller listener of a Kafka configuration, so that Apache Kafka can take the directory
/// back, and otherwise the address of the broker's `first` listener.
fn unlisted_controller(
    sources: &ConfigInputs,
    first: &Listener,
    report: &mut ConfigReport,
) -> ControllerConfig {
    if let Some(given) =
        sources.option("--controller-listen", sources.flags.controller_listen.as_ref())
    {
        report.warn(
            given.origin,
            "has no effect on a single node. Give --voters to let other nodes join",
        );
    }
    match listeners::of_controller(sources, None, &[], &mut ConfigReport::default()) {
        Some(configured) => ControllerConfig { address: None, ..configured },
        None => ControllerConfig::new("CONTROLLER".into(), None, first.advertised.clone()),
    }
}
