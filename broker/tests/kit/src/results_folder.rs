//! Chooses the folder for the results of a benchmark or an acceptance suite.

use std::path::{Path, PathBuf};

use crate::Failure;
use crate::workspace::Workspace;

/// Returns `results/NAME` in the work folder, numbered if it exists. A result that a document cites
/// is copied to `perf/results` by hand.
pub fn results_folder(workspace: &Workspace, name: &str) -> Result<PathBuf, Failure> {
    unused_folder(&workspace.work().join("results"), name)
}

/// Returns `name` in `parent`, numbered if it exists.
pub fn unused_folder(parent: &Path, name: &str) -> Result<PathBuf, Failure> {
    let numbered = (2..).map(|number| parent.join(format!("{name}-{number}")));
    let mut all = std::iter::once(parent.join(name)).chain(numbered);
    all.find(|folder| !folder.exists()).ok_or_else(|| "no name is free for the results".into())
}
