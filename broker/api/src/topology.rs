//! What this broker tells clients about itself.

use std::collections::BTreeMap;

use ringlog_config::{Config, Listener};
use ringlog_metadata::Endpoint;
use ringlog_partition::datadir::DataDirUser;

/// The broker settings that were fixed at the start, by Kafka's names.
pub fn statics(config: &Config) -> BTreeMap<String, String> {
    let list = |address_of: fn(&Listener) -> String| {
        let items = config.listeners.iter().map(|it| format!("{}://{}", it.name, address_of(it)));
        items.collect::<Vec<_>>().join(",")
    };
    let roles = if config.user() == DataDirUser::Broker { "broker" } else { "broker,controller" };
    let dirs: Vec<_> = config.log_dirs.iter().map(|dir| dir.display().to_string()).collect();
    let own = [
        ("advertised.listeners", list(|listener| listener.advertised.to_string())),
        ("broker.id", config.node_id.to_string()),
        ("listeners", list(|listener| listener.address.to_string())),
        ("log.dirs", dirs.join(",")),
        ("node.id", config.node_id.to_string()),
        ("process.roles", roles.to_string()),
    ];
    let mut statics = config.statics.clone();
    statics.extend(own.map(|(name, value)| (name.to_string(), value)));
    statics
}

/// The endpoints that this broker registers with the controller, one for each listener.
pub fn endpoints(config: &Config) -> Vec<Endpoint> {
    let endpoint = |listener: &Listener| Endpoint {
        name: listener.name.clone(),
        host: listener.advertised.host.clone(),
        port: listener.advertised.port,
        security_protocol: listener.protocol.id(),
    };
    config.listeners.iter().map(endpoint).collect()
}
