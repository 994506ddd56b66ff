//! A bucket in a directory, which several processes may share. Each object is a file.
//!
//! A put writes and flushes a temporary file. Then it takes a lock, checks its condition, and
//! renames the file into place. The version of an object is a hash of its content.
//!
//! ```text
//! .ringlog/names.lock    held exclusively while files and folders are renamed, made or removed
//! .ringlog/temp.lock     shared by all who have something in temp; who is alone may empty that
//! .ringlog/temp/         unfinished puts, and folders that are being deleted
//! ```
//!
//! The directory itself is never created, because a missing one may be a share that is not mounted.
//! A request takes as long as the file system does, so a hung mount holds it up without a limit.
//!
//! Others may be able to write to a share. So a request fails if a folder on its way is a symbolic
//! link. A link can still appear after that check, so only names of our own are removed from temp.
#![allow(clippy::disallowed_methods, reason = "these files are no shard's, and never simulated")]

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use ringlog_partition::tier::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
};
use ringlog_partition::tier::layout;
use ringlog_shard::uring;
use rustix::fs::OFlags;

use crate::{BucketStore, Done, OpenError};

/// How many requests run at a time.
const THREADS: usize = 8;
/// The pause between two attempts to take a lock.
const LOCK_PAUSE: Duration = Duration::from_millis(1);
/// How often a request tries to take a lock. Its holder may be a process that was stopped.
const LOCK_ATTEMPTS: u32 = 10_000;
/// The folder for our own files. No part of a key begins with a dot.
const OWN: &str = ".ringlog";
/// The modes of new files and folders, before the umask. The backups hold credentials.
const FILE_MODE: u32 = 0o660;
const FOLDER_MODE: u32 = 0o770;
/// The length of a name in the folder `temp`, in hexadecimal digits.
const TEMPORARY_DIGITS: usize = 32;

#[derive(Debug)]
struct DirectoryStore(Sender<(BucketRequest, Done)>);

impl BucketStore for DirectoryStore {
    fn send(&self, request: BucketRequest, done: Done) {
        if let Err(mpsc::SendError((_, done))) = self.0.send((request, done)) {
            done(Err(super::ended()));
        }
    }
}

/// Starts the threads, which end with the store.
pub(crate) fn open(root: PathBuf) -> Result<Arc<dyn BucketStore>, OpenError> {
    let (sender, requests) = mpsc::channel::<(BucketRequest, Done)>();
    let requests = Arc::new(Mutex::new(requests));
    for _ in 0..THREADS {
        let requests = Arc::clone(&requests);
        let directory = DirectoryBucket(root.clone());
        let run = move || {
            uring::run_in_background();
            let next = || requests.lock().ok()?.recv().ok();
            while let Some((request, done)) = next() {
                done(directory.respond(request));
            }
        };
        let spawned = thread::Builder::new().name("ringlog-bucket".into()).spawn(run);
        spawned.map_err(OpenError::Thread)?;
    }
    Ok(Arc::new(DirectoryStore(sender)))
}

/// Turns the error for a missing file into `None`.
fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn refuse_link(path: &Path) -> io::Result<()> {
    if path.is_symlink() {
        let name = path.file_name().unwrap_or_default().display();
        Err(io::Error::other(format!("the folder {name} is a symbolic link; remove it")))
    } else {
        Ok(())
    }
}

/// Options that open a file for writing, and follow no link in its place.
fn writing() -> fs::OpenOptions {
    let mut options = File::options();
    options.write(true).mode(FILE_MODE).custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    options
}

fn is_temporary(entry: &fs::DirEntry) -> bool {
    let name = entry.file_name();
    name.len() == TEMPORARY_DIGITS && name.as_encoded_bytes().iter().all(u8::is_ascii_hexdigit)
}

fn create_folder(path: &Path) -> io::Result<()> {
    match fs::DirBuilder::new().mode(FOLDER_MODE).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => refuse_link(path),
        result => result,
    }
}

fn wait_for(try_lock: impl Fn() -> Result<(), TryLockError>) -> io::Result<()> {
    for _ in 0..LOCK_ATTEMPTS {
        match try_lock() {
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_PAUSE),
            result => return Ok(result?),
        }
    }
    Err(io::Error::other(format!("another process does not release a lock in {OWN}")))
}

fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

/// The entries of a folder that can be a part of a key, each with whether it is a folder.
fn entries(folder: &Path) -> io::Result<impl Iterator<Item = io::Result<(String, bool)>> + use<>> {
    let describe = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        let name = entry.file_name().into_string().ok().filter(|name| !name.starts_with('.'));
        Ok(name.zip(found(entry.file_type())?.map(|kind| kind.is_dir())))
    };
    let entries = found(fs::read_dir(folder))?.into_iter().flatten();
    Ok(entries.filter_map(move |entry| describe(entry).transpose()))
}

/// A crash can leave an empty folder. A folder that we may not read, such as `lost+found`, counts.
fn has_objects(folder: &Path) -> bool {
    let counts = |entry: io::Result<(String, bool)>| match entry {
        Ok((name, true)) => has_objects(&folder.join(name)),
        Ok((_, false)) | Err(_) => true,
    };
    entries(folder).map_or(true, |mut entries| entries.any(counts))
}

/// A free name in the folder `temp`. Whatever has that name in the end is removed.
struct TemporaryFile {
    path: PathBuf,
    _shared_lock: File,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // What is left is removed when the folder is emptied.
        let _ = remove(&self.path);
    }
}

struct DirectoryBucket(PathBuf);

impl DirectoryBucket {
    fn respond(&self, request: BucketRequest) -> BucketResult {
        let result = match request {
            BucketRequest::Get { key, range } => self.get(&key, range),
            BucketRequest::Put { key, bytes, condition } => self.put(&key, &bytes, &condition),
            BucketRequest::List { prefix } => {
                self.list(&prefix).map(|names| Ok(BucketResponse::Names(names)))
            }
            BucketRequest::Delete { key } | BucketRequest::DeleteAll { prefix: key } => {
                self.delete(&key).map(|()| Ok(BucketResponse::Deleted))
            }
        };
        // `/health` quotes these texts to anybody, so they do not have the directory's path.
        result.unwrap_or_else(|error| {
            Err(BucketError::Failed(match found(fs::metadata(&self.0)) {
                Ok(None) => "the bucket's directory does not exist; create or mount it".into(),
                _ => format!("in the bucket's directory: {error}"),
            }))
        })
    }

    /// The file or folder for a key or prefix. A manifest with a forged name cannot lead outside.
    fn path(&self, key: &str) -> io::Result<PathBuf> {
        let mut parts = key.strip_suffix('/').unwrap_or(key).split('/');
        if parts.any(|part| part.is_empty() || part.starts_with('.')) {
            return Err(io::Error::other(format!("{key:?} is not a valid key")));
        }
        // With a slash at its end, the path of a link would stand for the link's target.
        let path = self.0.join(key.trim_end_matches('/'));
        self.folders_of(&path).try_for_each(refuse_link)?;
        Ok(path)
    }

    /// The folders between the root and `path`, innermost first.
    fn folders_of<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        path.ancestors().skip(1).take_while(|folder| *folder != self.0)
    }

    fn open_lock(&self, name: &str) -> io::Result<File> {
        create_folder(&self.0.join(OWN))?;
        let path = self.0.join(OWN).join(name);
        writing().read(true).create(true).truncate(false).open(path)
    }

    fn lock_names(&self) -> io::Result<File> {
        let lock = self.open_lock("names.lock")?;
        wait_for(|| lock.try_lock())?;
        Ok(lock)
    }

    fn temporary(&self) -> io::Result<TemporaryFile> {
        let lock = self.open_lock("temp.lock")?;
        let temp = self.0.join(OWN).join("temp");
        create_folder(&temp)?;
        if lock.try_lock().is_ok() {
            // A leftover that cannot be removed must not make all puts fail.
            let leftovers = fs::read_dir(&temp)?.flatten().filter(is_temporary);
            for entry in leftovers {
                let _ = remove(&entry.path());
            }
            lock.unlock()?;
        }
        wait_for(|| lock.try_lock_shared())?;
        let mut random = [0; 16];
        ringlog_shard::fs::random(&mut random)?;
        let path = temp.join(format!("{:0TEMPORARY_DIGITS$x}", u128::from_be_bytes(random)));
        Ok(TemporaryFile { path, _shared_lock: lock })
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> io::Result<BucketResult> {
        let path = self.path(key)?;
        let Some(mut file) = found(File::open(&path))? else {
            return fs::metadata(&self.0).map(|_| Err(BucketError::NotFound));
        };
        let Range { start, end } = range.clone().unwrap_or(0..u64::MAX);
        let count = end.min(file.metadata()?.len()).saturating_sub(start);
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(count as usize)?;
        file.seek(SeekFrom::Start(start))?;
        (&file).take(count).read_to_end(&mut bytes)?;
        if range.is_some() {
            // The version takes the whole file, which is too much work for each read of a part.
            let mut whole = Vec::new();
            if !layout::is_part(key) {
                file.rewind()?;
                file.read_to_end(&mut whole)?;
            }
            return Ok(Ok(BucketResponse::Object(bytes, ObjectVersion::of(&whole))));
        }
        // A replica deletes segments that it sees in a manifest, so the rename must be durable even
        // if its writer has not flushed it yet. A read-only mount may refuse the flush.
        let _ = path.parent().map(|folder| File::open(folder)?.sync_all());
        let version = ObjectVersion::of(&bytes);
        Ok(Ok(BucketResponse::Object(bytes, version)))
    }

    fn put(&self, key: &str, bytes: &[u8], condition: &PutCondition) -> io::Result<BucketResult> {
        let path = self.path(key)?;
        let temporary = self.temporary()?;
        let mut file = writing().create_new(true).open(&temporary.path)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        let lock = self.lock_names()?;
        let holds = match condition {
            PutCondition::Always => true,
            PutCondition::Absent => !path.try_exists()?,
            PutCondition::Unchanged(version) => {
                found(fs::read(&path))?.is_some_and(|old| ObjectVersion::of(&old) == *version)
            }
        };
        if !holds {
            return Ok(Err(BucketError::ConditionFailed));
        }
        let folders: Vec<&Path> = self.folders_of(&path).collect();
        folders.iter().rev().try_for_each(|folder| create_folder(folder))?;
        fs::rename(&temporary.path, &path)?;
        drop(lock);
        for folder in folders.into_iter().chain([&*self.0]) {
            // A folder is missing if the object has been deleted again.
            found(File::open(folder))?.map_or(Ok(()), |folder| folder.sync_all())?;
        }
        Ok(Ok(BucketResponse::Stored(ObjectVersion::of(bytes))))
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        let folder = if prefix.is_empty() { self.0.clone() } else { self.path(prefix)? };
        let mut names = Vec::new();
        for entry in entries(&folder)? {
            match entry? {
                (name, false) => names.push(name),
                (name, true) if has_objects(&folder.join(&name)) => names.push(name + "/"),
                (_, true) => {}
            }
        }
        fs::metadata(&self.0).map(|_| names)
    }

    /// Deletes a file, or a folder if `key` ends with a slash.
    fn delete(&self, key: &str) -> io::Result<()> {
        let path = self.path(key)?;
        let temporary = self.temporary()?;
        let lock = self.lock_names()?;
        if path.is_dir() == key.ends_with('/') {
            found(fs::rename(&path, &temporary.path))?;
        }
        // This ends at the first folder that is not empty.
        let _ = self.folders_of(&path).try_for_each(|it| found(fs::remove_dir(it)).map(drop));
        // Freeing large files takes a while, so it happens without the lock.
        drop(lock);
        found(remove(&temporary.path)).map(drop)
    }
}
