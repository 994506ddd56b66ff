//! Reads a data directory without changing it, and refuses one that this broker must not use. A
//! start and `ringlog check` both call [`inspect`], so they come to the same verdict.

use anyhow::{Context, anyhow, bail};
use ringlog_config::{Config, random_uuid};
use ringlog_metadata::cluster::admission::JoiningBroker;
use ringlog_metadata::cluster::retention_check::{RETENTION_REPORTS_FILE, RetentionReports};
use ringlog_metadata::{MetadataImage, format, tiering};
use ringlog_partition::datadir;
use ringlog_partition::datadir::several::DIRECTORIES;
use ringlog_partition::datadir::{
    DataDirEntry, DataDirError, DataDirIdentity, DataDirKind, DataDirUser, FileOperation,
    FoundDirectories, RootFiles, takeover,
};
use ringlog_shard::fs::DataDir;
use ringlog_storage::EPOCHS_NAME;
use ringlog_storage::checkpoint::meta;
use ringlog_wire::Uuid;
use ringlog_wire::records::MetadataRecord;

use super::identity;
use super::log_dirs::AdditionalLogDirs;
use super::moved::FormerDir;
use super::root_files::{list, parse_root, read, read_root_files, was_used};

/// What a data directory holds that has been formatted.
pub(super) struct DataDirContents {
    /// The files at its root. Their steps have to be run before any log is touched.
    pub root: RootFiles,
    pub found: FoundDirectories,
    /// Whether an Apache broker has run on it and Ringlog never has.
    pub is_takeover: bool,
    /// What the other brokers have told in earlier runs.
    pub retention_reports: RetentionReports,
    /// Whether Ringlog has formatted the directory for a controller, so it must have a metadata
    /// log.
    pub has_own_log: bool,
    /// Whether a controller has used the directory, and this node is only a broker.
    pub was_controller: bool,
    /// The id of the directory from which the operator has moved the metadata log here.
    pub moved_from: Option<Uuid>,
    /// The steps that have to run before a controller uses the directory.
    pub controller_steps: Vec<FileOperation>,
}

/// Returns what the directory holds, or `None` if it has to be formatted.
///
/// # Errors
/// Why the broker must not use the directory.
pub(super) fn inspect(data: &DataDir, config: &Config) -> anyhow::Result<Option<DataDirContents>> {
    let mut entries = list(data)?;
    let mut ours = read(data, datadir::RINGLOG_PROPERTIES)?;
    let mut files = read_root_files(data)?;
    let has_log = entries.iter().any(|entry| entry.name == datadir::METADATA_DIR);
    let former = if has_log { FormerDir::find(config, data) } else { None };
    // Such a directory has lost one file. One that was given a moved log has only that log.
    let has_lost_meta = files.meta.is_none() && was_used(&entries);
    if former.is_none()
        && !has_lost_meta
        && let Some(FormerDir { data, identity, .. }) = FormerDir::find_vanished(config, data)
    {
        bail!(
            "it has a metadata log, but this node's metadata was in {}, which is gone. Mount that \
             disk. If you have moved the log from there, start once with `--lost-dirs={}`",
            data.root().display(),
            identity.directory
        );
    }
    // A metadata log that was moved here gets the files that a format would have put beside it.
    let mut inherited = Vec::new();
    if ours.is_none()
        && let Some(former) = &former
    {
        if files.meta.is_none() {
            let others = entries.iter().filter(|it| it.name != datadir::METADATA_DIR);
            datadir::classify_additional(&Vec::from_iter(others.cloned()))?;
            let cluster_id = former.identity.cluster_id.clone();
            let identity =
                DataDirIdentity { cluster_id, ..DataDirIdentity::draw(&mut random_uuid) };
            let meta = identity.meta_properties(config.node_id);
            inherited.push(FileOperation::Replace(meta::META_PROPERTIES.into(), meta.clone()));
            files.meta = Some(meta);
            files.marker = None;
        }
        ours = former.ours.clone();
        inherited.extend(
            ours.clone().map(|it| FileOperation::Replace(datadir::RINGLOG_PROPERTIES.into(), it)),
        );
        entries.extend(
            inherited.iter().map(|it| DataDirEntry { name: it.path().into(), is_dir: false }),
        );
    }
    let kind = datadir::classify(&entries, ours.as_deref(), config.user());
    let lacks_only_identity = match &kind {
        Ok(DataDirKind::Ours) => files.meta.is_none(),
        Err(DataDirError::Foreign { .. }) => has_lost_meta,
        _ => false,
    };
    if lacks_only_identity {
        bail!(identity::explain_missing(config, data));
    }
    if kind? == DataDirKind::Blank {
        return Ok(None);
    }
    let mut root = parse_root(config, &files)?;
    let found = FoundDirectories::sort(&entries)?;
    super::journals::find(data)?;
    if let Some(given) = config.cluster_id.as_ref().filter(|it| **it != root.cluster_id) {
        bail!(
            "it belongs to cluster {0}, not to {given}. Start with --cluster-id={0}, or choose \
             another --data-dir",
            root.cluster_id
        );
    }
    // A further directory may have become the first. If it must not, that is refused later.
    let has = |name: &str| entries.iter().any(|entry| entry.name == name);
    let is_from_kafka = has_log || has(datadir::BOOTSTRAP_CHECKPOINT);
    let was_additional = ours.is_none() && has(DIRECTORIES) && !is_from_kafka;
    let steps = datadir::controller_steps(ours.as_deref().or(was_additional.then_some(&[])));
    let has_own_log = ours.is_some() && (steps.is_empty() || config.is_own_quorum());
    let knows_retention = has_own_log
        || was_additional
        || config.has_kafka_configuration
        || takeover::has_explicit_retention(&config.statics);
    let checked = match config.user() {
        DataDirUser::Broker => takeover::check(&entries, &root, config.node_id, knows_retention),
        DataDirUser::Controller | DataDirUser::SingleNode => {
            takeover::check_combined(&entries, knows_retention || !config.is_broker)
        }
    };
    checked?;
    let retention_reports = RetentionReports::parse(
        &read(data, RETENTION_REPORTS_FILE)?.unwrap_or_default(),
    )
    .map_err(|why| DataDirError::Damaged { file: RETENTION_REPORTS_FILE, why: why.to_string() })?;
    // `kafka-storage format` may put a first snapshot on a new disk.
    let is_only_formatted = has_log
        && found.partitions.is_empty()
        && data
            .list(datadir::METADATA_DIR)?
            .iter()
            .map(|it| &it.name)
            .eq([datadir::QUORUM_CHECKPOINT]);
    let is_takeover = takeover::is_first_start(&entries) && !is_only_formatted;
    let was_controller =
        config.controller.is_none() && (has_own_log || takeover::has_voted(&root, config.node_id));
    // A single node's directory keeps its format, so that it can start as one again.
    let steps = if config.is_single_node() { Vec::new() } else { steps };
    if config.controller.is_none() {
        root.steps.append(&mut inherited);
    }
    Ok(Some(DataDirContents {
        root,
        found,
        is_takeover,
        retention_reports,
        has_own_log,
        was_controller,
        moved_from: former.map(|it| it.identity.directory),
        controller_steps: [inherited, steps].concat(),
    }))
}

/// What decides whether the broker may join its cluster. Its first directory has the id `first` and
/// these `contents`.
pub(super) fn applicant(
    config: &Config,
    first: Uuid,
    contents: Option<&DataDirContents>,
    additional: &AdditionalLogDirs,
) -> JoiningBroker {
    let found = contents
        .map(|it| &it.found)
        .into_iter()
        .chain(additional.usable.iter().map(|it| &it.found));
    let partitions = found.flat_map(|it| it.partitions.iter().chain(&it.futures));
    let listener = config.listeners.iter().find(|it| it.name == config.cluster.listener);
    let unavailable =
        additional.missing.iter().map(|it| it.id).chain(config.lost_dirs.iter().copied());
    JoiningBroker {
        node_id: config.node_id,
        directories: additional.ids(config, first),
        unavailable: (!additional.listed.is_empty()).then(|| unavailable.collect()),
        lost: config.lost_dirs.clone(),
        listener: config.cluster.listener.clone(),
        protocol: listener.map(|it| it.protocol).unwrap_or_default(),
        loopback_address: config.cluster.misplaced_loopback.clone(),
        is_authorizer_decided: config.is_authorizer_decided(),
        is_takeover: contents.is_some_and(|it| it.is_takeover),
        was_controller: contents.is_some_and(|it| it.was_controller),
        partitions: partitions.map(|(_, topic, number)| (topic.clone(), *number)).collect(),
    }
}

/// Whether a replica has to stay closed, because a part of its log is or may be in a remote store
/// that this broker cannot read.
pub(super) fn is_tiered(
    data: &DataDir,
    image: &MetadataImage,
    replica: &datadir::LivePartition,
    has_bucket: bool,
) -> anyhow::Result<bool> {
    Ok(tiering::is_withheld(image, &replica.topic, has_bucket)
        || has_remains(data, image, replica)?)
}

fn has_remains(
    data: &DataDir,
    image: &MetadataImage,
    live: &datadir::LivePartition,
) -> anyhow::Result<bool> {
    if !live.exists || !tiering::may_have_remains(image, &live.topic) {
        return Ok(false);
    }
    let files = data.list(&live.dir).with_context(|| live.dir.clone())?;
    // After a crash, the leader epochs may still cover a segment that retention has just renamed.
    let base_offsets = files
        .iter()
        .filter_map(|it| it.name.trim_end_matches(".deleted").strip_suffix(".log")?.parse().ok());
    let epochs = read(data, &format!("{}/{EPOCHS_NAME}", live.dir))?;
    let evidence = epochs.zip(base_offsets.min());
    Ok(evidence.is_some_and(|(epochs, first)| tiering::starts_remotely(&epochs, first)))
}

/// The records of the users that `kafka-storage format --add-scram` has left in the directory.
pub(super) fn formatted_users(data: &DataDir) -> anyhow::Result<Vec<MetadataRecord>> {
    let name = datadir::FIRST_USERS;
    let Some(bytes) = read(data, name)? else { return Ok(Vec::new()) };
    format::users_of(&bytes)
        .map_err(|why| anyhow!("{name} is damaged: {why}. Remove it. Only a new cluster needs it"))
}
