//! Temporary folders.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::Failure;

/// How often [`TemporaryFolder::keep_as_evidence`] was called.
static FAILURES: AtomicU32 = AtomicU32::new(0);

/// A folder that is removed with its contents when this is dropped, unless `PERF_KEEP` is set or
/// it is [evidence](TemporaryFolder::keep_as_evidence).
#[derive(Debug)]
pub struct TemporaryFolder {
    path: PathBuf,
    failures_before: u32,
}

impl TemporaryFolder {
    /// Keeps all folders that this process has now, because a check has failed.
    pub fn keep_as_evidence() {
        FAILURES.fetch_add(1, Ordering::Relaxed);
    }

    /// Picks an unused path among the system's temporary files. The folder is not created.
    pub fn fresh() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("ringlog-test-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        Self::at(Self::path_in(&std::env::temp_dir(), &name))
    }

    /// Like [`TemporaryFolder::fresh`], and creates the folder.
    pub fn empty() -> Self {
        let folder = Self::fresh();
        fs::create_dir(&folder.path).expect("a temporary folder");
        folder
    }

    /// Uses `path`, and removes any folder that is already there.
    pub fn at(path: PathBuf) -> Self {
        let _ = fs::remove_dir_all(&path);
        Self { path, failures_before: FAILURES.load(Ordering::Relaxed) }
    }

    /// Creates `parent/name-PID`, empty.
    pub fn new(parent: &Path, name: &str) -> Result<Self, Failure> {
        let folder = Self::at(Self::path_in(parent, name));
        fs::create_dir(&folder.path)?;
        Ok(folder)
    }

    /// The path of the folder that [`TemporaryFolder::new`] creates.
    pub fn path_in(parent: &Path, name: &str) -> PathBuf {
        parent.join(format!("{name}-{}", std::process::id()))
    }

    /// The folder's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a file and creates the folders above it. Returns the file's path.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path.join(name);
        fs::create_dir_all(path.parent().expect("the file is in a folder")).expect("a folder");
        fs::write(&path, content).expect("a file");
        path
    }

    /// The relative path and size of every file in the directory tree, sorted by path.
    pub fn files(&self) -> Vec<(String, u64)> {
        let mut found = Vec::new();
        collect(&self.path, &self.path, &mut found);
        found.sort();
        found
    }

    /// The content of every file, by its relative path.
    pub fn contents(&self) -> BTreeMap<String, Vec<u8>> {
        let read = |name: &String| fs::read(self.path.join(name)).expect("a file");
        self.files().iter().map(|(name, _)| (name.clone(), read(name))).collect()
    }
}

fn collect(root: &Path, dir: &Path, found: &mut Vec<(String, u64)>) {
    // The broker may remove a directory during this walk.
    for entry in fs::read_dir(dir).into_iter().flatten() {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            collect(root, &path, found);
        } else {
            let name = path.strip_prefix(root).expect("below the root").display().to_string();
            found.push((name, path.metadata().map_or(0, |metadata| metadata.len())));
        }
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        if FAILURES.load(Ordering::Relaxed) > self.failures_before {
            println!("  the files of the failed check stay in {}", self.path.display());
        } else if std::env::var_os("PERF_KEEP").is_none() {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}
