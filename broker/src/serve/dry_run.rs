//! Finds out for `ringlog check` whether a start would be refused. It runs the code of a start up
//! to the point at which that would change the data directory or register with the controllers.

use std::sync::Arc;

use ringlog_config::Config;
use ringlog_dirs::log_dirs::AbsentDir;
use ringlog_metadata::cluster::admission;
use ringlog_partition::datadir;
use ringlog_partition::datadir::METADATA_DIR;

use super::inspect::inspect;
use super::log_dirs::AdditionalLogDirs;
use super::{in_dir, join, lock_directory};

/// What a start would say.
#[derive(Debug, Default)]
pub struct DryRun {
    /// Why it would fail. This is empty if it would succeed.
    pub refusals: Vec<anyhow::Error>,
    /// What would not work although it succeeds.
    pub warnings: Vec<String>,
    /// The cluster id in the data directory, if that has been formatted.
    pub cluster_id: Option<String>,
}

/// Makes a dry run of a start. If another broker has the directory locked, the other checks
/// still run, so that an operator can prepare a takeover while Apache Kafka runs.
pub fn dry_run(config: &Config) -> DryRun {
    let mut result = DryRun::default();
    if let Err(refusal) = run_checks(config, &mut result) {
        result.refusals.push(refusal);
    }
    result
}

fn run_checks(config: &Config, result: &mut DryRun) -> anyhow::Result<()> {
    let data = super::create_directory(config)?;
    // Taking the lock would create its file, and without the file nobody holds the lock.
    if data.exists(datadir::LOCK).map_err(in_dir(config))? {
        result.refusals.extend(lock_directory(&data, config).err());
    }
    let contents = inspect(&data, config).map_err(in_dir(config))?;
    let additional = AdditionalLogDirs::inspect(config, &data, contents.as_ref())?;
    let absent = |dir: &AbsentDir| format!("{} is offline: {}", dir.path, dir.problem);
    result.warnings.extend(additional.absent.iter().map(absent));
    result.cluster_id = contents.as_ref().map(|it| it.root.cluster_id.clone());
    result.warnings.extend(contents.iter().flat_map(|it| it.root.warnings.clone()));
    if let Some((own, contents)) = config.controller.as_ref().zip(contents.as_ref()) {
        // The log of a running node can change while it is read, which would look like damage.
        if config.is_own_quorum() && !result.refusals.is_empty() {
            return Ok(());
        }
        let loaded = super::controller::load(config, own, &data, contents, &additional)
            .map_err(in_dir(config))?;
        let warning =
            |name| format!("{METADATA_DIR}/{name} is damaged, and a start would replace it");
        result.warnings.extend(loaded.repairs.damaged.iter().map(warning));
        if config.is_own_quorum() {
            let image = Arc::new(loaded.final_image().map_err(in_dir(config))?);
            result.warnings.extend(admission::warnings(
                &image,
                config.node_id,
                config.has_bucket(),
            ));
        }
    }
    if config.is_broker && !config.is_own_quorum() {
        result.warnings.extend(join::dry_run(config, &data, &additional, contents.as_ref())?);
    }
    Ok(())
}
