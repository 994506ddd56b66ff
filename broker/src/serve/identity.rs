//! A directory whose `meta.properties` is missing or empty.
//!
//! Kafka's images format such a directory again, which gives it a new id. A voter then loses its
//! vote, and a replica counts as empty. So each start keeps a copy of the file, and the next start
//! goes on under the same ids. A directory without that copy is refused with a command.

use std::path::Path;

use ringlog_cluster::controller::load::LoadedMetadataLog;
use ringlog_config::{Config, absolute, random_uuid};
use ringlog_partition::datadir::several::{DIRECTORIES, ListedDirectory};
use ringlog_partition::datadir::{DataDirIdentity, IDENTITY, OwnedFiles};
use ringlog_shard::fs::DataDir;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_wire::Uuid;

use super::root_files::{parse_root, read, read_meta, read_root, read_root_files};

/// Makes `meta.properties` and its copy equal, in a directory that the node has accepted. A failure
/// does not stop the start, because a node must be able to start on a full disk.
pub(super) fn record(data: &DataDir) {
    if let Err(error) = try_record(data) {
        let dir = data.root().display();
        tracing::warn!("{META_PROPERTIES} and its copy in {dir} may differ: {error:#}");
    }
}

fn try_record(data: &DataDir) -> anyhow::Result<()> {
    let Some(meta) = read_meta(data)? else { return Ok(()) };
    if read(data, META_PROPERTIES)?.as_ref() != Some(&meta) {
        data.replace(META_PROPERTIES, &meta)?;
        let dir = data.root().display();
        tracing::warn!(
            "{META_PROPERTIES} in {dir} was missing or empty, and is back from its copy"
        );
    }
    if read(data, IDENTITY)?.as_ref() != Some(&meta) {
        data.replace(IDENTITY, &meta)?;
    }
    Ok(())
}

/// What `/health` says instead of [`explain_missing`], whose command has a path.
pub(super) const MISSING_IN_SHORT: &str =
    "meta.properties is missing. The log of this start has the command that writes it";

/// Why the node cannot use `data`, which has neither the file nor its copy, and the command that
/// writes the file.
pub(super) fn explain_missing(config: &Config, data: &DataDir) -> String {
    let node_id = config.node_id;
    let mut advice = String::new();
    let cluster_id = match known_cluster_id(config) {
        Some(id) => quoted(&id),
        // Nothing else has stored the id of such a cluster.
        None if config.is_single_node() && !config.has_bucket() => {
            advice += " The cluster gets a new id, unless you put the former one into the command.";
            quoted(&DataDirIdentity::draw(&mut random_uuid).cluster_id)
        }
        None => {
            advice += " First set CLUSTER_ID to the id of the cluster, which `ringlog cluster \
                       status` shows at another node. The node's earlier logs have it too.";
            "\"${CLUSTER_ID:?}\"".into()
        }
    };
    let directory = listed_id(data).or_else(|| id_of_only_voter(config, data));
    let directory_line = directory.map(|id| format!("directory.id={id}\\n")).unwrap_or_default();
    if directory.is_none() && !config.is_own_quorum() {
        advice += " The directory gets a new id, as a new disk does. So do this on one node at a \
                   time, while the others are healthy.";
    }
    let path = quoted(&absolute(data.root()).join(META_PROPERTIES).display().to_string());
    format!(
        "{META_PROPERTIES} is missing, so nothing proves whose records these are. If they belong \
         to node {node_id}, run `printf 'version=1\\nnode.id={node_id}\\n{directory_line}\
         cluster.id=%s\\n' {cluster_id} > {path}`, and start again.{advice} Nothing was touched"
    )
}

/// The cluster's id according to another directory of this node, or else to the configuration.
fn known_cluster_id(config: &Config) -> Option<String> {
    for path in config.log_dirs.iter().chain([&config.data_dir]) {
        if let Ok(root) = read_root(&DataDir::at(path.clone()), config) {
            return Some(root.cluster_id);
        }
    }
    config.cluster_id.clone()
}

/// The id that the directory at this path had, according to its own list of all directories.
fn listed_id(data: &DataDir) -> Option<Uuid> {
    let listed = ListedDirectory::parse(&read(data, DIRECTORIES).ok()??).ok()?;
    let own = absolute(data.root());
    Some(listed.iter().find(|dir| Path::new(&dir.path) == own)?.id)
}

/// The id under which this node is the only voter in the directory's metadata log. Among several
/// voters, the log proves nothing: it may be a part of the log, fetched by a new disk.
fn id_of_only_voter(config: &Config, data: &DataDir) -> Option<Uuid> {
    // Reading the log needs some identity, and does not depend on it.
    let meta = DataDirIdentity::draw(&mut random_uuid).meta_properties(config.node_id);
    let files = OwnedFiles { meta: Some(meta), ..read_root_files(data).ok()? };
    let root = parse_root(config, &files).ok()?;
    let image = LoadedMetadataLog::read(data, &root).ok()?.final_image().ok()?;
    match &image.quorum.voters[..] {
        [only] if only.id == config.node_id && config.is_own_quorum() => Some(only.directory),
        _ => None,
    }
}

/// A word of a shell's command that stands for exactly this text.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
