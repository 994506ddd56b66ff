//! Recognises that the operator has given a node's metadata another directory.
//!
//! As for Kafka, the operator moves or removes the metadata log. The former directory keeps its
//! `ringlog.properties`, so a controller cannot return to it without a log, and vote twice.

use std::path::PathBuf;

use ringlog_config::Config;
use ringlog_partition::datadir::several::{DIRECTORIES, ListedDirectory};
use ringlog_partition::datadir::{self, DataDirIdentity, METADATA_DIR, RINGLOG_PROPERTIES};
use ringlog_shard::fs::DataDir;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;

use super::root_files::{read, read_root};

/// The directory that had the node's metadata at the last start, and has no metadata log now.
pub(super) struct FormerDir {
    pub data: DataDir,
    pub identity: DataDirIdentity,
    /// The content of its `ringlog.properties`.
    pub ours: Option<Vec<u8>>,
}

impl FormerDir {
    /// Looks for the directory whose place `first` takes. Later checks report the directories that
    /// cannot be read.
    pub fn find(config: &Config, first: &DataDir) -> Option<FormerDir> {
        let is_given_up = |it: &FormerDir| config.lost_dirs.contains(&it.identity.directory);
        FormerDir::find_present(config, first)
            .or_else(|| FormerDir::find_vanished(config, first).filter(is_given_up))
    }

    /// Looks for a former directory that is gone, and that only the lists still name. It may be
    /// unmounted and have a newer log, so only the operator can give it up.
    pub fn find_vanished(config: &Config, first: &DataDir) -> Option<FormerDir> {
        let mut dirs = others(config, first, None).chain([first.clone()]);
        let (list, root) = dirs.find_map(|it| list_of(&it).zip(read_root(&it, config).ok()))?;
        let ListedDirectory { id, path } = list.first()?;
        let data = DataDir::at(path.into());
        let is_moved_here = first.exists(METADATA_DIR).ok()?
            && read_root(first, config).map_or(true, |own| own.directory != *id);
        (is_moved_here && !data.exists(META_PROPERTIES).ok()?).then(|| FormerDir {
            data,
            identity: DataDirIdentity { cluster_id: root.cluster_id, directory: *id },
            ours: config.controller.as_ref().map(|_| datadir::single_node_properties()),
        })
    }

    fn find_present(config: &Config, first: &DataDir) -> Option<FormerDir> {
        let find = |list: &[ListedDirectory]| FormerDir::find_listed(config, first, list.first());
        let of_others = others(config, first, None).find_map(|it| list_of(&it));
        // If `first` has had the metadata before, its own list is from that time. The others have
        // no list if one of them has been the only directory since.
        match (list_of(first), of_others) {
            (None, theirs) => find(&theirs.unwrap_or_default()),
            (Some(own), Some(theirs)) => find(&own).or_else(|| find(&theirs)),
            (Some(own), None) => find(&own).or_else(|| find(&[]).filter(|it| it.ours.is_some())),
        }
    }

    /// `last` is the directory that had the metadata, if a list tells that.
    fn find_listed(
        config: &Config,
        first: &DataDir,
        last: Option<&ListedDirectory>,
    ) -> Option<FormerDir> {
        let has_log = |data: &DataDir| data.exists(METADATA_DIR).ok();
        others(config, first, last.map(|it| it.path.clone().into())).find_map(|data| {
            let root = read_root(&data, config).ok()?;
            let ours = read(&data, RINGLOG_PROPERTIES).ok()?;
            let was_first = match last {
                Some(last) => last.id == root.directory,
                None => ours.is_some() || has_log(first)?,
            };
            let identity =
                DataDirIdentity { cluster_id: root.cluster_id, directory: root.directory };
            (was_first && !has_log(&data)?).then_some(FormerDir { data, identity, ours })
        })
    }
}

fn list_of(data: &DataDir) -> Option<Vec<ListedDirectory>> {
    ListedDirectory::parse(&read(data, DIRECTORIES).ok()??).ok()
}

/// The log directories and one `more`, except for `first`.
fn others(
    config: &Config,
    first: &DataDir,
    more: Option<PathBuf>,
) -> impl Iterator<Item = DataDir> {
    let paths = config.log_dirs.iter().cloned().chain(more);
    paths.map(DataDir::at).filter(|it| !it.is_same_as(first))
}
