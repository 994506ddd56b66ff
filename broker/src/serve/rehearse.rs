//! Finds out for `ringlog check` whether a start would be refused. It runs the code of a start up
//! to the point at which that would change the data directory or register with the controllers.

use std::path::Path;

use ringlog_machines::cluster::admission;
use ringlog_machines::datadir::{self, METADATA_DIR, Root};
use ringlog_shard::fs::DataDir;

use super::inspect::inspect;
use super::{Clocks, in_dir, join, lock_directory, start_controller};
use crate::config::Config;
use crate::node::random_uuid;

/// What a start would say.
#[derive(Debug, Default)]
pub struct Rehearsal {
    /// Why it would fail. This is empty if it would succeed.
    pub refusals: Vec<String>,
    /// What would not work although it succeeds.
    pub warnings: Vec<String>,
}

/// Rehearses a start with `config`. If another broker has the directory locked, the other checks
/// still run, so that an operator can prepare a takeover while Apache Kafka runs.
pub fn rehearse(config: &Config, clocks: Clocks) -> Rehearsal {
    let mut rehearsal = Rehearsal::default();
    if let Err(refusal) = run_checks(config, clocks, &mut rehearsal) {
        rehearsal.refusals.push(refusal);
    }
    rehearsal
}

fn run_checks(config: &Config, clocks: Clocks, rehearsal: &mut Rehearsal) -> Result<(), String> {
    let data = super::create_directory(config)?;
    // Taking the lock would create its file, and without the file nobody holds the lock.
    if data.exists(datadir::LOCK).map_err(in_dir(config))? {
        rehearsal.refusals.extend(lock_directory(&data, config).err());
    }
    let contents = inspect(&data, config).map_err(in_dir(config))?;
    rehearsal.warnings.extend(contents.iter().flat_map(|it| it.root.warnings.clone()));
    if let Some((own, contents)) = config.controller.as_ref().zip(contents.as_ref()) {
        let loaded =
            super::controller::load(config, own, &data, &contents.root).map_err(in_dir(config))?;
        let warning =
            |name| format!("{METADATA_DIR}/{name} is damaged, and a start would replace it");
        rehearsal.warnings.extend(loaded.repairs.damaged.iter().map(warning));
    }
    if config.cluster.is_some() {
        if config.is_broker {
            rehearsal.warnings.extend(join::rehearse(config, &data, contents.as_ref())?);
        }
    } else if let Some(contents) = contents.filter(|_| rehearsal.refusals.is_empty()) {
        let warnings = start_controller_on_copy(config, &data, &contents.root, clocks);
        rehearsal.warnings.extend(warnings.map_err(in_dir(config))?);
    }
    Ok(())
}

/// Loading a single node's metadata log repairs it, so this works on a temporary copy. Returns the
/// warnings about the metadata.
fn start_controller_on_copy(
    config: &Config,
    data: &DataDir,
    root: &Root,
    clocks: Clocks,
) -> Result<Vec<String>, String> {
    data.list(METADATA_DIR).map_err(|error| format!("{METADATA_DIR}: {error}"))?;
    let (parent, name) = (std::env::temp_dir(), format!("ringlog-check-{}", random_uuid()));
    let warnings = match copy_metadata(data, &parent.join(&name)) {
        Ok(copy) => start_controller(config, &copy, root, clocks)
            .map(|(_, image)| admission::warnings(&image, config.node_id)),
        Err(error) => Ok(vec![format!(
            "the metadata was not checked, because it cannot be copied to {}: {error}",
            parent.display()
        )]),
    };
    // A copy that cannot be removed does not change the verdict.
    let _ = DataDir::create(parent).and_then(|parent| parent.remove_dir_all(name));
    warnings
}

fn copy_metadata(data: &DataDir, target: &Path) -> std::io::Result<DataDir> {
    let copy = DataDir::create(target)?;
    copy.create_dir(METADATA_DIR)?;
    for file in data.list(METADATA_DIR)?.iter().filter(|entry| !entry.is_dir) {
        let path = Path::new(METADATA_DIR).join(&file.name);
        copy.write_at(&path, 0, &data.read_file(&path)?)?;
    }
    Ok(copy)
}
