//! Chooses the folder for the results of a benchmark or an acceptance suite.

use std::fs;
use std::path::PathBuf;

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
    let results = place.root().join("perf/results");
    let name = format!("{}-{name}", machine.date);
    let numbered = (2..).map(|number| results.join(format!("{name}-{number}")));
    let mut all = std::iter::once(results.join(&name)).chain(numbered);
    all.find(|folder| !folder.exists()).ok_or_else(|| "no name is free for the results".into())
}
