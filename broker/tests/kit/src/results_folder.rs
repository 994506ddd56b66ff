//! Chooses the folder for the results of a benchmark or an acceptance suite.

use std::fs;
use std::path::{Path, PathBuf};

use crate::Failure;
use crate::machine::Machine;
use crate::place::Place;

/// Returns `perf/results/DATE-NAME`, numbered if it exists. Quick runs go to the work folder.
pub fn results_folder(
    place: &Place,
    machine: &Machine,
    is_quick: bool,
    name: &str,
) -> Result<PathBuf, Failure> {
    if is_quick {
        let folder = place.work().join(format!("quick-{name}"));
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        return Ok(folder);
    }
    unused_folder(&place.root().join("perf/results"), &format!("{}-{name}", machine.date))
}

/// Returns `name` in `parent`, numbered if it exists.
pub fn unused_folder(parent: &Path, name: &str) -> Result<PathBuf, Failure> {
    let numbered = (2..).map(|number| parent.join(format!("{name}-{number}")));
    let mut all = std::iter::once(parent.join(name)).chain(numbered);
    all.find(|folder| !folder.exists()).ok_or_else(|| "no name is free for the results".into())
}
