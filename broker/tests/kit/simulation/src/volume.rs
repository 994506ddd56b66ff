//! A tree of files and directories that can lose power.

use std::io;
use std::path::{Component, Path};

use crate::{DirNode, FileNode, Inode, NameOrder, Random};

/// At a power loss, each file and directory keeps one of these shares of its unflushed changes.
const KEPT_PERCENTS: [u64; 4] = [0, 50, 90, 100];

/// A file system. Looking up a path fails with the error numbers of Linux.
#[derive(Debug)]
pub struct Volume {
    /// All files that were ever created.
    pub files: Vec<FileNode>,
    /// All directories that were ever created. The first is the root.
    pub dirs: Vec<DirNode>,
}

impl Default for Volume {
    fn default() -> Volume {
        Volume { files: Vec::new(), dirs: vec![DirNode::default()] }
    }
}

impl Volume {
    /// The names that lead from the root to `path`.
    pub fn names(path: &Path) -> impl Iterator<Item = &str> {
        path.components().filter_map(|part| match part {
            Component::Normal(name) => name.to_str(),
            _ => None,
        })
    }

    /// The file or directory at `path`.
    pub fn find(&self, path: &Path) -> io::Result<Inode> {
        Self::names(path).try_fold(Inode::Dir(0), |inode, name| match inode {
            Inode::Dir(dir) => self.entry(dir, name).map_or_else(|| error(libc::ENOENT), Ok),
            Inode::File(_) => error(libc::ENOTDIR),
        })
    }

    /// The target of `name` in the directory `dir`.
    pub fn entry(&self, dir: usize, name: &str) -> Option<Inode> {
        self.dirs[dir].visible.get(name).copied()
    }

    /// The directory at `path`.
    pub fn find_dir(&self, path: &Path) -> io::Result<usize> {
        match self.find(path)? {
            Inode::Dir(dir) => Ok(dir),
            Inode::File(_) => error(libc::ENOTDIR),
        }
    }

    /// Returns the parent directory and the file name of `path`.
    pub fn locate<'a>(&self, path: &'a Path) -> io::Result<(usize, &'a str)> {
        match (path.parent(), path.file_name().and_then(|name| name.to_str())) {
            (Some(parent), Some(name)) => Ok((self.find_dir(parent)?, name)),
            _ => error(libc::EINVAL),
        }
    }

    /// Creates an empty file, which replaces any entry of that name.
    pub fn add_file(&mut self, dir: usize, name: &str) -> usize {
        self.dirs[dir].change(&[(name, Some(Inode::File(self.files.len())))]);
        self.files.push(FileNode::default());
        self.files.len() - 1
    }

    /// Creates an empty directory.
    pub fn add_dir(&mut self, dir: usize, name: &str) -> usize {
        let inner = self.dirs.len();
        self.dirs.push(DirNode::default());
        self.dirs[dir].change(&[(name, Some(Inode::Dir(inner)))]);
        inner
    }

    /// Moves an entry. That is atomic only within one directory.
    pub fn rename(&mut self, source: usize, old: &str, target: usize, new: &str) {
        let inode = self.entry(source, old);
        if source == target {
            self.dirs[source].change(&[(old, None), (new, inode)]);
        } else {
            self.dirs[source].change(&[(old, None)]);
            self.dirs[target].change(&[(new, inode)]);
        }
    }

    /// Keeps what was flushed, and a random part of the rest.
    pub fn lose_power(&mut self, order: NameOrder, random: &mut Random) {
        for file in &mut self.files {
            file.lose_unflushed(random.pick(&KEPT_PERCENTS), random);
        }
        for dir in &mut self.dirs {
            dir.lose_unflushed(random.pick(&KEPT_PERCENTS), order, random);
        }
    }
}

fn error<T>(code: i32) -> io::Result<T> {
    Err(io::Error::from_raw_os_error(code))
}
