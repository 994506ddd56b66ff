//! Chooses where a node listens if the operator has not said so.
//!
//! A node that runs alone stays on this machine. A node of a cluster on several machines must be
//! reachable from the others, so it listens on an address that they can connect to.

use std::net::IpAddr;

use ringlog_wire::Address;

use crate::role::NodeRole;
use crate::sources::{ConfigInputs, HostNetwork};

/// The host of a default listener.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DefaultHost {
    /// What the node binds. An empty host stands for all addresses.
    pub bound: String,
    /// What the node advertises, if that is not what follows from `bound`.
    pub advertised: Option<String>,
}

impl DefaultHost {
    fn bound_to(host: impl Into<String>) -> DefaultHost {
        DefaultHost { bound: host.into(), advertised: None }
    }
}

/// What the default of a broker's listener depends on.
pub(crate) enum ClusterPlace {
    /// The node is its own cluster, or it is a controller with a configuration of Kafka's.
    Unlisted,
    /// The node has both roles, and Ringlog's list of voters gives it this address.
    Voter { own: Address, others: Vec<Address> },
    /// The node is only a broker, and joins these controllers.
    Member(Vec<Address>),
}

impl ClusterPlace {
    pub fn of(role: &NodeRole, node_id: Option<i32>) -> ClusterPlace {
        match (role, role.listed_address(node_id)) {
            (NodeRole::Controller(controller), Some(own)) if controller.has_own_defaults => {
                let others = controller.voters.values().filter(|address| **address != own);
                ClusterPlace::Voter { others: others.cloned().collect(), own }
            }
            (NodeRole::Member(controllers), _) => ClusterPlace::Member(controllers.clone()),
            _ => ClusterPlace::Unlisted,
        }
    }
}

/// The host of the broker's listener. `has_advertised_listeners` says that the setting is given.
pub(crate) fn of_broker(
    sources: &ConfigInputs,
    place: &ClusterPlace,
    has_advertised_listeners: bool,
) -> DefaultHost {
    let ConfigInputs { flags, network, .. } = sources;
    // Kafka's default is open to other machines. Ringlog's own default is not.
    let is_kafkas = sources.properties_file.is_some() || has_advertised_listeners;
    let joins_by_flag = flags.voters.is_some() || flags.join.is_some();
    match place {
        ClusterPlace::Voter { own, others } => of_voter(network, own, others),
        ClusterPlace::Member(controllers)
            if !has_advertised_listeners && (joins_by_flag || !is_kafkas) =>
        {
            match of_member(network, controllers) {
                Some(_) if flags.advertised_host.is_some() => DefaultHost::bound_to(""),
                Some(host) => host,
                None => of_unlisted(is_kafkas),
            }
        }
        ClusterPlace::Member(_) | ClusterPlace::Unlisted => of_unlisted(is_kafkas),
    }
}

fn of_unlisted(is_kafkas: bool) -> DefaultHost {
    DefaultHost::bound_to(if is_kafkas { "" } else { "127.0.0.1" })
}

/// A voter listens at its host in the list of voters, which is where the others look for it.
pub(crate) fn of_voter(network: &HostNetwork, own: &Address, others: &[Address]) -> DefaultHost {
    if is_loopback_only_here(network, &own.host, others) {
        return DefaultHost { bound: String::new(), advertised: Some(own.host.clone()) };
    }
    DefaultHost::bound_to(&own.host)
}

/// Whether `host` is a name that leads to a loopback address on this machine, although some of the
/// `others` are on other machines. Debian's `/etc/hosts` maps a machine's own name to 127.0.1.1.
pub(crate) fn is_loopback_only_here(network: &HostNetwork, host: &str, others: &[Address]) -> bool {
    !Address::is_loopback_host(host) && network.is_loopback(host) && has_remote(network, others)
}

/// Whether one of the addresses is not known to be a loopback address.
pub(crate) fn has_remote(network: &HostNetwork, addresses: &[Address]) -> bool {
    addresses.iter().any(|address| !network.is_loopback(&address.host))
}

/// A broker listens on the address from which it reaches its controllers, because the cluster is
/// on that network. Returns `None` if all controllers are at loopback addresses.
fn of_member(network: &HostNetwork, controllers: &[Address]) -> Option<DefaultHost> {
    let mut is_any_unknown = false;
    for controller in controllers {
        match (network.look_up)(&controller.host).and_then(network.source_address) {
            Some(source) if source.is_loopback() => {}
            Some(source) => return Some(at_source(network, controller, source)),
            None => is_any_unknown = true,
        }
    }
    // The name service may not know the controllers yet. Kafka's default needs no lookup.
    is_any_unknown.then(|| DefaultHost::bound_to(""))
}

/// A cluster that is known by names usually has certificates for names. So this machine's name is
/// preferred there, provided that it leads to the right address.
fn at_source(network: &HostNetwork, controller: &Address, source: IpAddr) -> DefaultHost {
    let uses_names = controller.host.parse::<IpAddr>().is_err();
    if uses_names && (network.look_up)(&network.host_name) == Some(source) {
        return DefaultHost::bound_to(&network.host_name);
    }
    DefaultHost::bound_to(source.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The machine `host_name` has the address 10.0.0.4.
    fn network(host_name: &str) -> HostNetwork {
        HostNetwork {
            host_name: host_name.into(),
            has_ipv6: false,
            look_up: |host| {
                let ip = match host {
                    "a" => "10.0.0.1",
                    "d" => "10.0.0.4",
                    "debian" | "alias" => "127.0.1.1",
                    "localhost" => "127.0.0.1",
                    literal => literal,
                };
                ip.parse().ok()
            },
            source_address: |to| Some(if to.is_loopback() { to } else { [10, 0, 0, 4].into() }),
        }
    }

    fn addresses(hosts: &str) -> Vec<Address> {
        hosts.split(' ').map(|host| Address { host: host.into(), port: 9093 }).collect()
    }

    #[test]
    fn a_broker_listens_where_its_cluster_can_reach_it() {
        for (host_name, controllers, expected) in [
            ("d", "localhost 127.0.0.2 alias", None),
            ("d", "a", Some("d")),
            ("d", "10.0.0.1", Some("10.0.0.4")),
            ("d", "unknown localhost a", Some("d")),
            ("debian", "a", Some("10.0.0.4")),
            ("unknown", "a", Some("10.0.0.4")),
            ("d", "unknown", Some("")),
        ] {
            let found = of_member(&network(host_name), &addresses(controllers));
            assert_eq!(found, expected.map(DefaultHost::bound_to), "{host_name} {controllers}");
        }
    }

    #[test]
    fn a_voter_whose_name_is_loopback_only_here_listens_on_all_addresses() {
        for (own, others, bound) in [
            ("d", "a", "d"),
            ("debian", "a", ""),
            ("debian", "unknown", ""),
            ("debian", "debian alias", "debian"),
            ("localhost", "a", "localhost"),
        ] {
            let found = of_voter(&network(own), &addresses(own)[0], &addresses(others));
            assert_eq!(found.bound, bound, "{own} {others}");
            assert_eq!(found.advertised.unwrap_or(found.bound), own);
        }
    }
}
