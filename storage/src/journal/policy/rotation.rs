//! Decides which of a journal's files takes the next frames, and when a file is emptied.
//!
//! Linux writes a file to the disk 30 s after it first became dirty. The cached journal only has to
//! outlive the process, so each of its files is emptied before that. While a file is young, it is
//! overwritten instead, because new pages cost CPU time. The same rotation removes the copies of
//! deleted records from both kinds of journal.
//!
//! ```text
//!         Renew         rotate          rotate          Empty
//! empty ────────▶ next ───────▶ active ───────▶ closed ───────▶ empty
//!                   ▲       Reuse or Renew         │
//!                   └──────────────────────────────┘
//! ```
//!
//! Invariant: a file is overwritten or emptied only after a later frame has said that it is not
//! needed. A replay would otherwise take the gap for damage.

use std::time::{Duration, Instant};

use super::limits::{CACHED_FILE_AGE, FILE, FLUSHED_FILE_AGE};
use crate::journal::{FILES, JournalKind};

/// Blocking work on one of a journal's files, for a helper thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileJob {
    /// The file's number, below [`FILES`].
    pub index: usize,
    /// What to do.
    pub action: JournalFileAction,
}

/// See [`FileJob`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalFileAction {
    /// Open the file as it is. It becomes the next one.
    Reuse,
    /// Empty the file and open it. It becomes the next one.
    Renew,
    /// Empty the file.
    Empty,
}

#[derive(Clone, Copy, Debug, Default)]
struct FileState {
    /// The sequence number behind its last frame.
    end: u64,
    /// The position behind the furthest frame since it was emptied.
    frame_bytes: u64,
    /// Its size, with the padding.
    size: u64,
    /// When it got its oldest records. For a cached file, overwritten ones count too.
    since: Option<Instant>,
    has_job: bool,
}

impl FileState {
    fn is_older_than(&self, now: Instant, age: Duration) -> bool {
        self.since.is_some_and(|since| since + age <= now)
    }
}

/// The files of one journal.
pub struct FileRotation {
    kind: JournalKind,
    /// The size in bytes at which a file is full.
    file_bytes: u64,
    files: [FileState; FILES],
    active: usize,
    /// The sequence number at the start of the active file.
    start: u64,
    /// When the active file first got records in this pass.
    active_since: Option<Instant>,
    /// The file that is open, or being opened, to follow the active one.
    next: Option<usize>,
    /// A frame says that all before this sequence number is not needed.
    released: u64,
    /// Whether the last job has failed.
    pub has_failed: bool,
    /// The search for a file begins here, so that one bad file does not stop the others.
    search_from: usize,
    /// Whether a tick or a release has asked for a look at all files.
    is_review_due: bool,
}

impl FileRotation {
    pub fn new(kind: JournalKind, working_size: u64) -> FileRotation {
        FileRotation {
            kind,
            file_bytes: FILE.of(working_size),
            files: Default::default(),
            active: 0,
            start: 0,
            active_since: None,
            next: None,
            released: 0,
            has_failed: false,
            search_from: 0,
            is_review_due: false,
        }
    }

    /// Sizes the files for a journal that uses this many bytes. One that has become too large is
    /// emptied instead of reused.
    #[inline]
    pub fn resize(&mut self, working_size: u64) {
        self.file_bytes = FILE.of(working_size);
    }

    /// Whether a file is too old for new records.
    fn is_expired(&self, now: Instant, index: usize) -> bool {
        let age = match self.kind {
            JournalKind::Cached => CACHED_FILE_AGE,
            JournalKind::Flushed => FLUSHED_FILE_AGE,
        };
        self.files[index].is_older_than(now, age)
    }

    /// Where a sequence number lies in the active file.
    #[inline]
    pub fn position(&self, sequence: u64) -> u64 {
        sequence - self.start
    }

    /// The size of the active file, in bytes.
    #[inline]
    pub fn active_size(&self) -> u64 {
        self.files[self.active].size
    }

    /// Notes that the active file gets records.
    #[inline]
    pub fn note_records(&mut self, now: Instant) {
        self.active_since.get_or_insert(now);
        self.files[self.active].since.get_or_insert(now);
    }

    /// Notes that the active file is written up to the position `end`.
    #[inline]
    pub fn note_write(&mut self, end: u64) {
        self.files[self.active].size = self.active_size().max(end);
    }

    /// The position at which the active file is done.
    #[inline]
    fn full_at(&self, now: Instant) -> u64 {
        if self.is_expired(now, self.active) {
            return 0;
        }
        match self.kind {
            // The last group reaches beyond this position. If that were the file's old end, each
            // pass would add dirty pages.
            JournalKind::Cached => self.file_bytes,
            // Deleted records leave this kind only if their whole file is overwritten.
            JournalKind::Flushed => self.file_bytes.max(self.files[self.active].frame_bytes),
        }
    }

    /// Makes the next file the active one from the sequence number `head` on, if it is time for
    /// that. Nothing ever waits for the next file: the active one grows meanwhile.
    #[inline]
    pub fn rotate(&mut self, now: Instant, head: u64) -> bool {
        let position = self.position(head);
        let is_ready = |next: &usize| !self.files[*next].has_job && position >= self.full_at(now);
        let Some(next) = self.next.filter(is_ready) else { return false };
        let file = &mut self.files[self.active];
        if self.kind == JournalKind::Flushed && position >= file.frame_bytes {
            file.since = self.active_since.or(file.since);
        }
        file.since.get_or_insert(now);
        file.frame_bytes = file.frame_bytes.max(position);
        file.end = head;
        (self.active, self.next) = (next, None);
        (self.start, self.active_since) = (head, None);
        true
    }

    /// The sequence number up to which the closed files of at least this age reach.
    pub fn end_of_files_older_than(&self, now: Instant, age: Duration) -> u64 {
        let old = self.files.iter().filter(|file| file.is_older_than(now, age));
        old.map(|file| file.end).max().unwrap_or(0)
    }

    /// Whether a frame would release a file by saying that all before `tail` is not needed.
    pub fn awaits_release(&self, tail: u64) -> bool {
        self.files.iter().any(|file| self.released < file.end && file.end <= tail)
    }

    /// Notes that all before the sequence number `tail` is not needed.
    #[inline]
    pub fn release(&mut self, tail: u64) {
        self.is_review_due |= !self.has_failed && self.awaits_release(tail);
        self.released = tail;
    }

    /// Once a second: lets [`FileRotation::next_job`] empty old files, and try again after a
    /// failure.
    pub fn tick(&mut self) {
        self.is_review_due = true;
    }

    /// The next job, which the owner reports to [`FileRotation::job_done`].
    #[inline]
    pub fn next_job(&mut self, now: Instant, head: u64) -> Option<FileJob> {
        // The later the next file is chosen, the more likely one can be reused.
        let wants_next = self.next.is_none() && 2 * self.position(head) >= self.full_at(now);
        if !self.is_review_due && (!wants_next || self.has_failed) {
            return None;
        }
        let job = self.choose_job(now, wants_next);
        self.is_review_due &= job.is_some();
        let FileJob { index, action } = job?;
        self.files[index].has_job = true;
        self.next = match action {
            JournalFileAction::Empty => self.next.filter(|next| *next != index),
            JournalFileAction::Reuse | JournalFileAction::Renew => Some(index),
        };
        job
    }

    fn choose_job(&self, now: Instant, wants_next: bool) -> Option<FileJob> {
        let find = |action, suits: &dyn Fn(usize) -> bool| {
            let is_free = |file: &FileState| !file.has_job && file.end <= self.released;
            let all = (self.search_from..FILES).chain(0..self.search_from);
            let mut free = all.filter(|it| *it != self.active && is_free(&self.files[*it]));
            free.find(|index| suits(*index)).map(|index| FileJob { index, action })
        };
        // A file grows on while no other one can be opened. It is then too large to be reused.
        let bytes_max = 3 * self.file_bytes;
        let is_spent =
            |index: usize| self.is_expired(now, index) || self.files[index].frame_bytes > bytes_max;
        if !wants_next {
            return find(JournalFileAction::Empty, &is_spent);
        }
        find(JournalFileAction::Reuse, &|index| {
            self.files[index].since.is_some() && !is_spent(index)
        })
        .or_else(|| find(JournalFileAction::Renew, &is_spent))
        .filter(|_| !self.has_failed)
        .or_else(|| find(JournalFileAction::Renew, &|_| true))
    }

    /// Asserts that no file is given up while it has frames from the sequence number `tail` on.
    pub fn check_invariants(&self, tail: u64) {
        assert!(self.released <= tail, "only frames without a pin are released");
        assert_ne!(self.next, Some(self.active), "the next file is another one");
        assert!(!self.files[self.active].has_job, "no job touches the active file");
        for (index, file) in self.files.iter().enumerate() {
            if file.has_job || self.next == Some(index) {
                assert!(file.end <= self.released, "only a released file is reused or emptied");
            }
        }
    }

    /// A job has ended.
    pub fn job_done(&mut self, FileJob { index, action }: FileJob, has_succeeded: bool) {
        self.files[index].has_job = false;
        self.has_failed = !has_succeeded;
        if !has_succeeded {
            self.search_from = index + 1;
            self.next.take_if(|next| *next == index);
        } else if action != JournalFileAction::Reuse {
            self.files[index] = FileState::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 256 << 20;

    /// Writes `rate` bytes in each of 100 seconds, of which the last `needed` bytes are needed.
    /// Returns the age of the oldest file, the most bytes of all files, and the bytes of new pages.
    #[expect(clippy::disallowed_methods, reason = "only differences from it matter")]
    fn run(rate: u64, needed: u64) -> (Duration, u64, u64) {
        let mut rotation = FileRotation::new(JournalKind::Cached, SIZE);
        let start = Instant::now();
        let (mut oldest, mut largest, mut grown) = (Duration::ZERO, 0, 0);
        for step in 1..10_000 {
            let now = start + Duration::from_millis(10 * step);
            let head = step * rate / 100;
            let used = needed.min(head);
            grown += rotation.position(head).saturating_sub(rotation.active_size());
            rotation.note_records(now);
            rotation.note_write(rotation.position(head));
            rotation.release(head - used);
            rotation.rotate(now, head);
            if step % 100 == 0 {
                rotation.tick();
            }
            while let Some(job) = rotation.next_job(now, head) {
                assert!(rotation.files[job.index].end <= head - used, "{job:?} is needed");
                rotation.job_done(job, true);
            }
            let files = rotation.files.iter();
            largest = largest.max(files.clone().map(|it| it.size).sum());
            oldest = files.filter_map(|it| Some(now - it.since?)).fold(oldest, Duration::max);
        }
        (oldest, largest, grown)
    }

    #[test]
    fn no_file_lives_until_linux_writes_it_back() {
        for rate in [1000, 1 << 20, 15 << 20] {
            let (oldest, largest, _) = run(rate, 12 * rate);
            assert!(oldest < Duration::from_secs(29), "{oldest:?} at {rate}");
            assert!(largest <= SIZE + rate, "{largest} bytes at {rate}");
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "only differences from it matter")]
    fn reused_files_do_not_grow_with_each_pass() {
        const GROUP_BYTES_MAX: u64 = FILE.of(SIZE) / 2;
        let mut rotation = FileRotation::new(JournalKind::Cached, SIZE);
        let now = Instant::now();
        let mut head = 0;
        for step in 0..2000 {
            head += step * 1_234_567 % GROUP_BYTES_MAX;
            rotation.note_write(rotation.position(head));
            assert!(rotation.active_size() <= FILE.of(SIZE) + GROUP_BYTES_MAX, "at step {step}");
            rotation.release(head);
            rotation.rotate(now, head);
            while let Some(job) = rotation.next_job(now, head) {
                rotation.job_done(job, true);
            }
        }
    }

    #[test]
    fn a_busy_journal_whose_disk_keeps_up_overwrites_a_few_pages() {
        let (_, largest, grown) = run(100 << 20, 8 << 20);
        assert!(largest < SIZE / 3, "{largest}");
        assert!(grown < 700 << 20, "{grown} of 10,000 MiB");
        let (_, _, grown) = run(100 << 20, SIZE / 2 + (8 << 20));
        assert!(grown < 2000 << 20, "{grown} of 10,000 MiB, with many busy logs");
    }
}
