//! What this broker tells clients about itself.

use std::collections::BTreeMap;

use ringlog_wire::api::leader::NodeEndpoint;

use crate::config::Config;

/// What broker settings were fixed at the start, by Kafka's names.
pub fn statics(config: &Config) -> BTreeMap<String, String> {
    let id = config.node_id.to_string();
    let listen = config.listen;
    let (host, port) = (&config.advertised_host, config.advertised_port());
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    let mut statics = config.statics.clone();
    let (listener, roles) = match &config.cluster {
        Some(cluster) => (&*cluster.listener, "broker"),
        None => {
            statics.insert("broker.rack".into(), rack(config));
            ("PLAINTEXT", "broker,controller")
        }
    };
    let own = [
        ("advertised.listeners", format!("{listener}://{host}:{port}")),
        ("broker.id", id.clone()),
        ("listeners", format!("{listener}://{listen}")),
        ("log.dirs", config.data_dir.display().to_string()),
        ("node.id", id),
        ("process.roles", roles.to_string()),
    ];
    statics.extend(own.map(|(name, value)| (name.to_string(), value)));
    statics
}

/// The name of the machine as a rack: shards of one machine share their fate.
pub fn rack(config: &Config) -> String {
    format!("node-{}", config.node_id)
}

/// The broker that a single node appears as.
pub fn broker(config: &Config) -> NodeEndpoint {
    NodeEndpoint {
        node_id: config.node_id,
        host: config.advertised_host.clone(),
        port: i32::from(config.advertised_port()),
        rack: Some(rack(config)),
    }
}
