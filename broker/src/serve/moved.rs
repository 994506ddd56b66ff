//! Recognises that the operator has given a node's metadata another directory.
//!
//! As for Kafka, the operator moves or removes the metadata log. The former directory keeps its
//! `ringlog.properties`, so a controller cannot return to it without a log, and vote twice.

use std::path::PathBuf;

use ringlog_config::Config;
use ringlog_partition::datadir::several::{DIRECTORIES, ListedDirectory};
use ringlog_partition::datadir::{METADATA_DIR, RINGLOG_PROPERTIES, RootFiles};
use ringlog_shard::fs::DataDir;

use super::inspect::{read, read_root};

/// The directory that had the node's metadata at the last start, and has no metadata log now.
pub(super) struct FormerDir {
    pub data: DataDir,
    pub root: RootFiles,
    /// The content of its `ringlog.properties`.
    pub ours: Option<Vec<u8>>,
}

impl FormerDir {
    /// Looks for the directory whose place `first` takes. Later checks report the directories that
    /// cannot be read.
    pub fn find(config: &Config, first: &DataDir) -> Option<FormerDir> {
        let list_of = |data: &DataDir| ListedDirectory::parse(&read(data, DIRECTORIES).ok()??).ok();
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
            (was_first && !has_log(&data)?).then_some(FormerDir { data, root, ours })
        })
    }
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
