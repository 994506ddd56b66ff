//! Where things are: the repository, the programs under test, caches and work folders.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Failure, process};

/// The repository this program was built from, and the folder it was built into.
pub struct Workspace {
    root: PathBuf,
    binaries: PathBuf,
    is_built: bool,
    work: PathBuf,
}

impl Workspace {
    /// Finds the folders. `work` holds the data directories and defaults to `target/perf`. `built`
    /// is a folder of prebuilt programs. Without it, the programs are built from source, with the
    /// release profile.
    pub fn find(work: Option<PathBuf>, built: Option<PathBuf>) -> Result<Self, Failure> {
        let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
        let root =
            manifest.ancestors().nth(3).ok_or("the test kit is not in a repository")?.to_path_buf();
        let executable = std::env::current_exe()?;
        let target = executable.ancestors().nth(2).ok_or("cannot find Cargo's target folder")?;
        let is_built = built.is_some();
        let binaries = built.map_or(Ok(target.join("release")), |it| it.canonicalize())?;
        let work = work.unwrap_or_else(|| root.join("target/perf"));
        std::fs::create_dir_all(&work)?;
        let work = work.canonicalize()?;
        Ok(Self { root, binaries, is_built, work })
    }

    /// The repository.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The folder for downloads, which are not checked in.
    pub fn cache(&self) -> PathBuf {
        self.root.join("perf/cache")
    }

    /// The folder that holds the programs under test.
    pub fn binaries(&self) -> &Path {
        &self.binaries
    }

    /// Whether the programs are prebuilt (`--binaries`), possibly from other sources.
    pub fn is_built(&self) -> bool {
        self.is_built
    }

    /// Where data directories go.
    pub fn work(&self) -> &Path {
        &self.work
    }

    /// Builds programs of this workspace into [`Workspace::binaries`], unless they are prebuilt.
    pub fn build(&self, programs: &[&str]) -> Result<(), Failure> {
        if self.is_built {
            return Ok(());
        }
        eprintln!("Building the programs. The first build takes several minutes.");
        let mut command = cargo(&self.root);
        command
            .args(["build", "--quiet", "--release", "--target-dir"])
            .args(self.binaries.parent());
        command.args(programs.iter().flat_map(|program| ["--bin", program]));
        process::output_of(&mut command).map(drop)
    }

    /// Builds `ringlog` as it was at a commit or tag of this repository, and returns its path. The
    /// clone and its build stay in the work folder, so that the next call is quick.
    pub fn build_commit(&self, commit: &str) -> Result<PathBuf, Failure> {
        let git = |folder: &Path, arguments: &[&str]| {
            process::output_of(Command::new("git").current_dir(folder).args(arguments))
        };
        let hash = git(&self.root, &["rev-parse", "--verify", &format!("{commit}^{{commit}}")])?;
        let clone = self.work.join("old-version");
        std::fs::create_dir_all(&clone)?;
        git(&clone, &["init", "--quiet"])?;
        let source = self.root.display().to_string();
        git(&clone, &["fetch", "--quiet", "--depth", "1", &source, hash.trim()])?;
        git(&clone, &["checkout", "--quiet", "--force", "--detach", hash.trim()])?;
        let mut command = cargo(&clone);
        command.args(["build", "--quiet", "--release", "--locked"]);
        process::output_of(command.args(["--target-dir", "target", "--bin", "ringlog"]))?;
        Ok(clone.join("target/release/ringlog"))
    }
}

/// A command that runs Cargo in `folder`.
pub fn cargo(folder: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(folder);
    command
}
