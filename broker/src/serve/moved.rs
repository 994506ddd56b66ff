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
    pub root: RootFiles,
    /// The content of its `ringlog.properties`.
    pub ours: Option<Vec<u8>>,
}

impl FormerDir {
    /// Looks for the directory whose place `first` takes. Later checks report the directories that
    /// cannot be read.
    pub fn find(config: &Config, first: &DataDir) -> Option<FormerDir> {
        let has_log = |data: &DataDir| data.exists(METADATA_DIR).ok();
        let list_of = |data: &DataDir| ListedDirectory::parse(&read(data, DIRECTORIES).ok()??).ok();
        let others = |last: Option<PathBuf>| {
            let paths = config.log_dirs.iter().cloned().chain(last);
            paths.map(DataDir::at).filter(|it| !it.is_same_as(first))
        };
        let list = list_of(first).or_else(|| others(None).find_map(|it| list_of(&it)));
        let last = list.as_ref().and_then(|list| list.first());
        others(last.map(|it| it.path.clone().into())).find_map(|data| {
            let root = read_root(&data, config).ok()?;
            let ours = read(&data, RINGLOG_PROPERTIES).ok()?;
            let was_first = match last {
                Some(last) => last.id == root.directory,
                None => ours.is_some() || has_log(first)?,
            };
            (was_first && !has_log(&data)?).then_some(FormerDir { root, ours })
        })
    }
}
