//! Reads what a journal holds that its segments may lack, with memory that does not depend on the
//! journal's size.
//!
//! Only the newest frame says which frames are needed, and it may be in any file. So a first pass
//! finds the *runs* of consecutive frames, and a second one reads the needed runs in their order.

use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_wire::Uuid;

use super::frame::JournalFrame;
use super::{FRAME_BYTES_MAX, FrameHeader, JournalEntry, JournalName};

/// The first pass looks for frames in this many bytes at a time.
const WINDOW_BYTES: usize = 1 << 20;
/// The second pass hands over about this many bytes at a time.
const PORTION_BYTES: usize = 16 << 20;

/// Some entries of a journal in their order, by topic id and partition.
pub type JournalPortion<'a> = BTreeMap<(Uuid, i32), Vec<JournalEntry<'a>>>;

/// What is wrong with a journal.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct JournalDamage {
    /// The bytes of needed frames that are unreadable, although a later frame is intact.
    pub lost_bytes: u64,
    /// Whether a torn or damaged frame follows the last intact one.
    pub is_torn: bool,
}

/// Intact frames that follow each other in a file and in the journal.
struct FrameRun<'a> {
    path: &'a str,
    position: u64,
    sequences: Range<u64>,
}

/// The frame with the highest sequence number.
struct NewestFrame<'a> {
    header: FrameHeader,
    path: &'a str,
    position: u64,
    span: u64,
}

/// What the first pass has found.
#[derive(Default)]
struct JournalIndex<'a> {
    runs: Vec<FrameRun<'a>>,
    newest: Option<NewestFrame<'a>>,
    /// The sequence numbers of the frames that have the salt and are not intact.
    broken: Vec<u64>,
}

impl<'a> JournalIndex<'a> {
    /// Adds the frames that begin in the first [`WINDOW_BYTES`] of `bytes`, which are from
    /// `position` in a file. Returns where in `bytes` the search goes on.
    fn add(&mut self, name: JournalName, path: &'a str, position: u64, bytes: &[u8]) -> usize {
        let mut searched = 0;
        let mut run_end = None;
        for (place, frame) in places(name, bytes).take_while(|(it, _)| it.start < WINDOW_BYTES) {
            searched = place.end;
            let position = position + place.start as u64;
            let rest = &bytes[place.start..];
            let Some(JournalFrame { header, .. }) = frame else {
                run_end = None;
                if has_salt(name, rest) {
                    self.broken.extend(JournalFrame::claimed_sequence(rest));
                }
                continue;
            };
            let end = header.sequence.saturating_add(place.len() as u64);
            match self.runs.last_mut().filter(|_| run_end == Some(header.sequence)) {
                Some(run) => run.sequences.end = end,
                None => {
                    self.runs.push(FrameRun { path, position, sequences: header.sequence..end })
                }
            }
            run_end = Some(end);
            if self.newest.as_ref().is_none_or(|it| it.header.sequence <= header.sequence) {
                let span = place.len() as u64;
                self.newest = Some(NewestFrame { header, path, position, span });
            }
        }
        searched
    }
}

/// Reads the journal `name` from the files at `paths`, in any order. Any bytes are accepted.
///
/// `read_at` fills a buffer from a position in a file, and returns fewer bytes only at the end of
/// the file. `visit` gets the entries that are needed and not behind `fences`, oldest first.
///
/// # Errors
/// The first error of `read_at` or `visit`.
pub fn read<E>(
    name: JournalName,
    paths: &[String],
    fences: &BTreeMap<(Uuid, i32), u64>,
    read_at: impl Fn(&str, u64, &mut [u8]) -> Result<usize, E>,
    mut visit: impl FnMut(JournalPortion<'_>) -> Result<(), E>,
) -> Result<JournalDamage, E> {
    let mut index = JournalIndex::default();
    let mut buffer = vec![0; WINDOW_BYTES + FRAME_BYTES_MAX];
    for path in paths {
        let mut position = 0;
        while let count @ 1.. = read_at(path, position, &mut buffer)? {
            position += index.add(name, path, position, &buffer[..count]) as u64;
        }
    }
    let newest = index.newest.as_ref();
    let needed_from = newest.map_or(0, |it| it.header.needed_from);
    let end = newest.map_or(0, |it| it.header.sequence.saturating_add(it.span));
    let mut damage = JournalDamage { lost_bytes: 0, is_torn: index.broken.contains(&end) };
    // The last write may have begun behind the newest frame, or at the start of any file.
    let file_starts = paths.iter().map(|path| (path.as_str(), 0));
    for (path, position) in file_starts.chain(newest.map(|it| (it.path, it.position + it.span))) {
        let count = read_at(path, position, &mut buffer[..FRAME_BYTES_MAX])?;
        let next = &buffer[..count];
        // The damage may be in the salt or in the sequence number, so either one shows a frame.
        damage.is_torn |= (end > 0 && JournalFrame::claimed_sequence(next) == Some(end))
            || (has_salt(name, next) && JournalFrame::parse(next).is_none());
    }
    index.runs.retain(|run| run.sequences.end > needed_from);
    index.runs.sort_by_key(|run| run.sequences.start);

    let mut expected = needed_from;
    let mut runs = index.runs.iter().peekable();
    while runs.peek().is_some() {
        buffer.clear();
        while let Some(run) = runs.next_if(|_| buffer.len() < PORTION_BYTES) {
            let start = buffer.len();
            buffer.resize(start + (run.sequences.end - run.sequences.start) as usize, 0);
            read_at(run.path, run.position, &mut buffer[start..])?;
        }
        let mut portion = JournalPortion::new();
        let frames = places(name, &buffer).filter_map(|(_, frame)| frame);
        for mut frame in frames.filter(|it| it.header.sequence >= needed_from) {
            damage.lost_bytes += frame.header.sequence.saturating_sub(expected);
            expected = frame.header.sequence.saturating_add(name.kind.span(frame.size));
            while let Some(entry) = frame.next_entry() {
                let log = (entry.topic, entry.partition);
                if fences.get(&log).is_none_or(|era| frame.header.era >= *era) {
                    portion.entry(log).or_default().push(entry);
                }
            }
        }
        visit(portion)?;
    }
    // A disk may return other bytes at the second reading.
    damage.lost_bytes += end.saturating_sub(expected);
    Ok(damage)
}

/// Each place in `bytes` at which a frame may begin, with the frame if an intact one is there.
fn places(
    name: JournalName,
    bytes: &[u8],
) -> impl Iterator<Item = (Range<usize>, Option<JournalFrame<'_>>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let rest = bytes.get(at..).filter(|rest| !rest.is_empty())?;
        let frame = has_salt(name, rest).then(|| JournalFrame::parse(rest)).flatten();
        let start = at;
        at += name.kind.span(frame.as_ref().map_or(1, |frame| frame.size)) as usize;
        Some((start..at, frame))
    })
}

fn has_salt(name: JournalName, bytes: &[u8]) -> bool {
    bytes.first_chunk() == Some(&name.salt.to_be_bytes())
}
