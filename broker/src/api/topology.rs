//! Translates between node ids, which the metadata log uses, and the broker ids that clients see.
//! With `advertise = shard` every shard appears as a broker.

use std::collections::BTreeMap;

use ringlog_machines::metadata::placement;
use ringlog_wire::api::leader::NodeEndpoint;

use crate::config::{Advertise, Config};

/// The id under which clients know shard `shard`.
pub fn broker_of_shard(config: &Config, shard: usize) -> i32 {
    match config.advertise {
        Advertise::Node => config.node_id,
        Advertise::Shard => placement::shard_broker_id(config.node_id, shard),
    }
}

/// The shard that clients know as broker `id`; `None` if it is not of this node.
pub fn shard_of_broker(config: &Config, id: i32) -> Option<usize> {
    match config.advertise {
        Advertise::Node => (id == config.node_id).then_some(0),
        Advertise::Shard => {
            let (node, shard) = placement::node_and_shard(id)?;
            (node == config.node_id && shard < config.shards).then_some(shard)
        }
    }
}

/// What broker settings were fixed at the start, by Kafka's names, as clients see shard `shard`.
pub fn statics(config: &Config, shard: usize) -> BTreeMap<String, String> {
    let id = broker_of_shard(config, shard).to_string();
    let listen = config.listen_of(shard);
    let (host, port) = (&config.advertised_host, config.advertised_port_of(shard));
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

/// The brokers that a single node appears as.
pub fn brokers(config: &Config) -> Vec<NodeEndpoint> {
    let shards = match config.advertise {
        Advertise::Node => 1,
        Advertise::Shard => config.shards,
    };
    (0..shards)
        .map(|shard| NodeEndpoint {
            node_id: broker_of_shard(config, shard),
            host: config.advertised_host.clone(),
            port: i32::from(config.advertised_port_of(shard)),
            rack: Some(rack(config)),
        })
        .collect()
}
