//! Inspects and takes a broker's further log directories, beside the one that has its metadata.
//!
//! A directory that cannot be read, or whose disk is not mounted, is *absent*. The broker starts
//! without it. A directory that is readable and not this broker's stops the start, before anything
//! is changed. [`ringlog_partition::datadir::several`] has the rules.

use std::path::Path;
use std::sync::Arc;

use anyhow::anyhow;
use ringlog_config::{Config, absolute, random_uuid};
use ringlog_dirs::blocking::BlockingDisk;
use ringlog_dirs::log_dirs::AbsentDir;
use ringlog_metadata::ids;
use ringlog_partition::datadir::several::{DIRECTORIES, ListedDirectory, LogMoveNames};
use ringlog_partition::datadir::{
    self, DataDirError, DataDirKind, DataDirUser, FoundDirectories, RootFiles,
};
use ringlog_shard::fs::{DataDir, FileLock};
use ringlog_storage::journal::JournalFiles;
use ringlog_wire::Uuid;

use super::copies::LogDirListing;
use super::identity;
use super::inspect::DataDirContents;
use super::moved::FormerDir;
use super::root_files::{list, parse_root, read, read_root_files, was_used};

/// A further log directory that can be used.
pub(super) struct AdditionalLogDir {
    /// Its position in `log.dirs`.
    pub disk: usize,
    pub data: DataDir,
    /// Its id, which is new if it has to be formatted.
    pub id: Uuid,
    /// `None` if it has to be formatted.
    pub root: Option<RootFiles>,
    pub found: FoundDirectories,
    pub lock: Option<Arc<FileLock>>,
}

/// What a start knows about the further log directories.
#[derive(Default)]
pub(super) struct AdditionalLogDirs {
    pub usable: Vec<AdditionalLogDir>,
    /// The directories of `log.dirs` that are absent.
    pub absent: Vec<AbsentDir>,
    /// All directories of the last start, if there were several.
    pub listed: Vec<ListedDirectory>,
    /// Those of them that were not found, and were not declared lost.
    pub missing: Vec<ListedDirectory>,
}

/// Why a directory cannot be used.
enum LogDirProblem {
    /// The operating system reports an error.
    Unreadable(anyhow::Error),
    /// It has files, but is not formatted. They may lie in the mount point of its disk.
    Foreign(DataDirError),
    /// A node has used it, and it lacks `meta.properties`. The text names the remedy.
    LacksIdentity(String),
    /// It has the metadata of a node of this cluster, which only the first directory may have.
    HasMetadata {
        cluster_id: String,
    },
    Refused(anyhow::Error),
}

fn name(path: &Path) -> String {
    absolute(path).display().to_string()
}

fn refusal(path: &Path, why: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("the log directory {}: {why:#}", path.display())
}

impl AdditionalLogDirs {
    /// Reads all directories without changing them. `first` is the one that has the metadata.
    ///
    /// # Errors
    /// Why the broker must not start.
    pub fn inspect(
        config: &Config,
        first: &DataDir,
        contents: Option<&DataDirContents>,
    ) -> anyhow::Result<AdditionalLogDirs> {
        let mut dirs = AdditionalLogDirs::default();
        let mut troubled = Vec::new();
        if !config.is_broker && contents.is_none() {
            check_no_metadata_elsewhere(config)?;
        }
        let paths = config.log_dirs.iter().enumerate().filter(|_| config.is_broker);
        for (disk, path) in paths.filter(|(_, path)| **path != config.data_dir) {
            match inspect_one(config, disk, path) {
                Ok(additional) => dirs.usable.push(additional),
                Err(LogDirProblem::Refused(why)) => return Err(refusal(path, why)),
                Err(LogDirProblem::HasMetadata { cluster_id }) => {
                    let why = explain_metadata(config, first, contents, path, &cluster_id);
                    return Err(refusal(path, why));
                }
                Err(trouble) => troubled.push((path, trouble)),
            }
        }
        dirs.read_list(config, first, contents)?;
        for (path, trouble) in troubled {
            match trouble {
                LogDirProblem::Unreadable(why) => dirs.note_absent(path, &format!("{why:#}")),
                LogDirProblem::Foreign(why) if !dirs.is_missing(path) => {
                    return Err(refusal(path, why));
                }
                LogDirProblem::LacksIdentity(why) if !dirs.is_missing(path) => {
                    return Err(refusal(path, why));
                }
                LogDirProblem::LacksIdentity(problem) => {
                    let problem_without_path = identity::MISSING_IN_SHORT.into();
                    dirs.absent.push(AbsentDir { path: name(path), problem, problem_without_path });
                }
                _ => dirs.note_absent(path, NOT_MOUNTED),
            }
        }
        for additional in std::mem::take(&mut dirs.usable) {
            if additional.root.is_none() && dirs.is_missing(additional.data.root()) {
                dirs.note_absent(additional.data.root(), NOT_MOUNTED)
            } else {
                dirs.usable.push(additional)
            }
        }
        dirs.check_given_up(config)?;
        dirs.check_first(config, first, contents)?;
        dirs.check_identities(config, first, contents)?;
        Ok(dirs)
    }

    fn read_list(
        &mut self,
        config: &Config,
        first: &DataDir,
        contents: Option<&DataDirContents>,
    ) -> anyhow::Result<()> {
        // If the metadata has been elsewhere, `first` may have a list from before that time.
        let former = FormerDir::find(config, first);
        let mut by_age = Vec::from_iter(self.usable.iter().map(|it| &it.data));
        match &former {
            Some(former) => by_age.insert(0, &former.data),
            None if first.exists(datadir::METADATA_DIR)? => by_age.insert(0, first),
            None if config.log_dirs.contains(&config.data_dir) => by_age.insert(0, first),
            None => by_age.push(first),
        }
        for data in by_age {
            let in_dir = |why| refusal(data.root(), why);
            if let Some(bytes) = read(data, DIRECTORIES).map_err(in_dir)? {
                let damaged = |why| anyhow!(DataDirError::Damaged { file: DIRECTORIES, why });
                self.listed = ListedDirectory::parse(&bytes)
                    .map_err(|why| in_dir(damaged(why.to_string())))?;
                break;
            }
        }
        let is_found = |id: Uuid| {
            contents.is_some_and(|it| it.root.directory == id)
                || self.usable.iter().any(|it| it.id == id)
        };
        let is_missing =
            |it: &&ListedDirectory| !is_found(it.id) && !config.lost_dirs.contains(&it.id);
        self.missing = self.listed.iter().filter(is_missing).cloned().collect();
        Ok(())
    }

    fn is_missing(&self, path: &Path) -> bool {
        self.missing.iter().any(|it| it.path == name(path))
    }

    fn note_absent(&mut self, path: &Path, why: &str) {
        let id = self.missing.iter().find(|it| it.path == name(path)).map(|it| it.id);
        self.absent.push(absent(name(path), why, id));
    }

    /// Checks that no directory which the operator has given up is still in the way.
    fn check_given_up(&self, config: &Config) -> anyhow::Result<()> {
        let mut lost = self.listed.iter().filter(|it| config.lost_dirs.contains(&it.id));
        let why =
            "it is given up, and cannot be used. Replace its disk, or take it out of log.dirs";
        match lost.find(|lost| self.absent.iter().any(|it| it.path == lost.path)) {
            Some(lost) => Err(refusal(lost.path.as_ref(), why)),
            None => Ok(()),
        }
    }

    /// Checks that the directory for the metadata is the one that had it before, or may succeed it.
    fn check_first(
        &self,
        config: &Config,
        first: &DataDir,
        contents: Option<&DataDirContents>,
    ) -> anyhow::Result<()> {
        let own = contents.map(|it| it.root.directory);
        let is_used = self.usable.iter().any(|it| it.root.is_some());
        let has_log = first.exists(datadir::METADATA_DIR)?;
        let is_moved = (has_log && own.is_some() || can_fetch_metadata(config, first))
            && FormerDir::find(config, first).is_some();
        let is_retired = |old: &ListedDirectory| {
            let mut configured = config.log_dirs.iter().chain([&config.data_dir]);
            configured.all(|path| name(path) != old.path)
                && (!has_log || self.listed.iter().any(|it| Some(it.id) == own))
                && self.missing.iter().any(|it| it.id == old.id)
                && can_fetch_metadata(config, first)
        };
        let why = match self.listed.first() {
            _ if own.is_none()
                && is_used
                && !is_moved
                && (self.listed.is_empty() || config.is_own_quorum()) =>
            {
                "it is empty, but other log directories are in use, so it should have this node's \
                 metadata. Mount its disk, or correct metadata.log.dir. To keep the metadata here, \
                 move __cluster_metadata-0 into this directory"
                    .into()
            }
            Some(old @ ListedDirectory { id, path })
                if own != Some(*id)
                    && !config.lost_dirs.contains(id)
                    && !is_moved
                    && !is_retired(old) =>
            {
                let mut remedy = String::from("Mount that disk");
                if Path::new(path) != config.data_dir {
                    let how = how_to_move(config, path.as_ref());
                    remedy += &format!(", or name its directory in metadata.log.dir. {how}");
                }
                format!(
                    "this node's metadata was in {path}. {remedy}. If it is lost for good, and the \
                     cluster has other controllers, start with --lost-dirs {id}"
                )
            }
            _ if config.log_dirs.contains(&config.data_dir) || !config.is_broker => return Ok(()),
            _ if contents.is_some_and(|it| !it.found.partitions.is_empty()) => {
                "it has replicas, so it has to be one of log.dirs".into()
            }
            _ if self.usable.is_empty() => "none of log.dirs can be used".into(),
            _ => return Ok(()),
        };
        Err(anyhow!("--data-dir {}: {why}. Nothing was touched.", config.data_dir.display()))
    }

    /// Checks that the directories are different ones, and belong together.
    fn check_identities(
        &self,
        config: &Config,
        first: &DataDir,
        contents: Option<&DataDirContents>,
    ) -> anyhow::Result<()> {
        let cluster_id = contents.map(|it| &it.root.cluster_id).or(config.cluster_id.as_ref());
        let cluster_id = cluster_id.or(self.cluster_id());
        let mut seen = vec![(first, contents.map(|it| it.root.directory))];
        for AdditionalLogDir { data, id, root, .. } in &self.usable {
            let twin = seen.iter().find(|(it, other)| it.is_same_as(data) || *other == Some(*id));
            let why = match (twin, root.as_ref().map(|it| &it.cluster_id)) {
                (Some((twin, _)), _) => format!("it is {}, or a copy of it", twin.root().display()),
                (_, Some(own)) if Some(own) != cluster_id => format!("it belongs to cluster {own}"),
                _ => {
                    seen.push((data, Some(*id)));
                    continue;
                }
            };
            return Err(refusal(data.root(), why + ". Nothing was touched."));
        }
        // Only Apache Kafka can know whether a copy that it has left is complete.
        let all = || {
            contents.map(|it| &it.found).into_iter().chain(self.usable.iter().map(|it| &it.found))
        };
        let has_log = |future: &str| {
            let live = LogMoveNames::of_future(future).map(|names| names.live);
            all().flat_map(|it| &it.partitions).any(|(name, ..)| Some(name) == live.as_ref())
        };
        match all().flat_map(|it| &it.futures).find(|(name, ..)| !has_log(name)) {
            Some((name, ..))
                if self.listed.is_empty() || contents.is_some_and(|it| it.is_takeover) =>
            {
                Err(DataDirError::UnfinishedMove { name: name.clone() }.into())
            }
            _ => Ok(()),
        }
    }

    /// The cluster to which the formatted directories belong.
    pub fn cluster_id(&self) -> Option<&String> {
        self.usable.iter().find_map(|it| Some(&it.root.as_ref()?.cluster_id))
    }

    /// Locks the directories. One that cannot be written is absent from now on.
    ///
    /// # Errors
    /// Another broker has one of them, or no log directory is left.
    pub fn lock(&mut self, config: &Config) -> anyhow::Result<()> {
        for mut additional in std::mem::take(&mut self.usable) {
            match try_writing(&additional.data).and_then(|()| additional.data.lock(datadir::LOCK)) {
                Ok(None) => return Err(refusal(additional.data.root(), LOCKED)),
                Ok(lock) => {
                    additional.lock = lock.map(Arc::new);
                    self.usable.push(additional);
                }
                Err(error) => {
                    let path = name(additional.data.root());
                    let listed =
                        additional.root.map(|_| ListedDirectory { id: additional.id, path });
                    self.missing.extend(listed);
                    self.note_absent(
                        additional.data.root(),
                        &format!("it cannot be written ({error})"),
                    );
                }
            }
        }
        self.check_given_up(config)?;
        let has_none = self.usable.is_empty() && !config.log_dirs.contains(&config.data_dir);
        match self.absent.first().filter(|_| has_none) {
            Some(AbsentDir { path, problem, .. }) => Err(refusal(path.as_ref(), problem)),
            None => Ok(()),
        }
    }

    /// The ids of the usable log directories, in the order of `log.dirs`.
    pub fn ids(&self, config: &Config, first: Uuid) -> Vec<Uuid> {
        let id = |(disk, path): (usize, &std::path::PathBuf)| {
            if *path == config.data_dir {
                Some(first)
            } else {
                self.usable.iter().find(|it| it.disk == disk).map(|it| it.id)
            }
        };
        config.log_dirs.iter().enumerate().filter_map(id).collect()
    }

    /// The broker epoch of the last stop, if that was clean in every directory.
    pub fn clean_epoch(&self, config: &Config, first: Option<&RootFiles>) -> Option<i64> {
        let first =
            config.log_dirs.contains(&config.data_dir).then(|| first.and_then(|it| it.clean));
        let additional = self.usable.iter().filter_map(|it| Some(it.root.as_ref()?.clean));
        let epochs: Vec<_> = first.into_iter().chain(additional).collect();
        epochs
            .first()
            .copied()
            .flatten()
            .filter(|it| epochs.iter().all(|other| *other == Some(*it)))
    }
}

/// Whether the node gets its metadata from other nodes if `first` has none. In a directory from
/// `kafka-storage format`, a controller could begin a new log instead.
fn can_fetch_metadata(config: &Config, first: &DataDir) -> bool {
    config.controller.as_ref().is_none_or(|it| {
        it.voters.len().max(it.bootstrap.len()) > 1
            && first.exists(datadir::BOOTSTRAP_CHECKPOINT).is_ok_and(|exists| !exists)
    })
}

/// What to do about a further directory that has metadata of the cluster `cluster_id`. The operator
/// is told to remove files only if the node has other copies of them.
fn explain_metadata(
    config: &Config,
    first: &DataDir,
    contents: Option<&DataDirContents>,
    path: &Path,
    cluster_id: &str,
) -> String {
    let has_own = first.exists(datadir::RINGLOG_PROPERTIES).unwrap_or(false);
    match contents.map(|contents| &contents.root.cluster_id) {
        Some(own) if own != cluster_id => {
            format!("it belongs to cluster {cluster_id}, not to {own}. Nothing was touched.")
        }
        Some(_) if has_own && can_fetch_metadata(config, first) => BOTH_HAVE_METADATA.into(),
        _ if first.exists(datadir::METADATA_DIR).unwrap_or(true) => {
            format!("{HAS_METADATA}. Nothing was touched.")
        }
        _ => format!("{HAS_METADATA}. {}. Nothing was touched.", how_to_move(config, path)),
    }
}

/// The command that brings the metadata log from the directory `from` to the configured one.
fn how_to_move(config: &Config, from: &Path) -> String {
    let to = name(&config.data_dir);
    format!("To keep the metadata in {to}, run `mv {}/{} {to}/`", name(from), datadir::METADATA_DIR)
}

/// Keeps a controller from beginning anew in `metadata.log.dir`, while its log is in `log.dirs`.
fn check_no_metadata_elsewhere(config: &Config) -> anyhow::Result<()> {
    let has_metadata = |path| DataDir::create(path).and_then(|it| it.exists(datadir::METADATA_DIR));
    let mut others = config.log_dirs.iter().filter(|path| **path != config.data_dir);
    match others.find(|path| has_metadata(*path).unwrap_or(false)) {
        Some(path) => {
            let how = how_to_move(config, path);
            Err(refusal(path, format!("{HAS_METADATA}. {how}. Nothing was touched.")))
        }
        None => Ok(()),
    }
}

pub(super) const LOCKED: &str =
    "another broker has it locked; stop that broker or use another directory";
const HAS_METADATA: &str = "it has this node's metadata, so put it first in log.dirs, or name it \
    in metadata.log.dir";
const BOTH_HAVE_METADATA: &str = "it has this node's metadata, and so has the first directory. Put \
    the one first with which the node ran last. Remove __cluster_metadata-0 from the other one. \
    Nothing was touched.";
const NOT_MOUNTED: &str = "it has lost its files, or its disk is not mounted";

/// Describes an absent directory, which had this `id` if that is known.
pub(super) fn absent(path: String, why: &str, id: Option<Uuid>) -> AbsentDir {
    let give_up = id.map(|id| format!(". If it is lost for good, start with --lost-dirs {id}"));
    let problem =
        format!("{why}. Bring it back, and restart the broker{}", give_up.unwrap_or_default());
    AbsentDir { path, problem_without_path: problem.clone(), problem }
}

fn inspect_one(
    config: &Config,
    disk: usize,
    path: &Path,
) -> Result<AdditionalLogDir, LogDirProblem> {
    let unreadable = |error| LogDirProblem::Unreadable(anyhow!("it cannot be read ({error})"));
    let data = DataDir::create(path).map_err(unreadable)?;
    let entries = list(&data).map_err(unreadable)?;
    let kind = datadir::classify_additional(&entries);
    if kind.is_err() && was_used(&entries) {
        return Err(LogDirProblem::LacksIdentity(identity::explain_missing(config, &data)));
    }
    let (root, found) = match kind.map_err(LogDirProblem::Foreign)? {
        DataDirKind::Blank => (None, FoundDirectories::default()),
        DataDirKind::Ours => {
            let files = read_root_files(&data).map_err(LogDirProblem::Unreadable)?;
            let root = parse_root(config, &files).map_err(LogDirProblem::Refused)?;
            let ours =
                read(&data, datadir::RINGLOG_PROPERTIES).map_err(LogDirProblem::Unreadable)?;
            // A former first directory may have any format that this build knows.
            datadir::classify(&entries, ours.as_deref(), DataDirUser::Controller)
                .map_err(|it| LogDirProblem::Refused(it.into()))?;
            if entries.iter().any(|entry| entry.name == datadir::METADATA_DIR) {
                return Err(LogDirProblem::HasMetadata { cluster_id: root.cluster_id });
            }
            let found =
                FoundDirectories::sort(&entries).map_err(|it| LogDirProblem::Refused(it.into()))?;
            // Later in the start, an error of this disk would stop the whole broker.
            LogDirListing::read(&data).map_err(LogDirProblem::Unreadable)?;
            let journals = JournalFiles::find(&mut BlockingDisk(data.clone()));
            journals.map_err(|error| LogDirProblem::Unreadable(error.into()))?;
            super::journals::find(&data).map_err(LogDirProblem::Refused)?;
            (Some(root), found)
        }
    };
    let id =
        root.as_ref().map_or_else(|| ids::draw(&mut random_uuid, |_| false), |it| it.directory);
    Ok(AdditionalLogDir { disk, data, id, root, found, lock: None })
}

/// Finds a disk that fails, by a write that changes nothing. A full disk is no failure.
fn try_writing(data: &DataDir) -> std::io::Result<()> {
    if data.size(datadir::RESERVE).is_ok_and(|bytes| bytes > 0) {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        let written = data.write_at(datadir::RESERVE, 0, &[0]);
        match written.and_then(|()| data.sync_file(datadir::RESERVE)) {
            Err(error) if !matches!(error.kind(), QuotaExceeded | StorageFull) => {
                return Err(error);
            }
            _ => {}
        }
    }
    Ok(())
}
