//! Simulates a crash, and decides which data survives it.

use super::disk::{Change, SECTOR_BYTES, SimDisk};
use super::random::Random;

/// How the machine, or the process, ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process dies. Completed operations survive, and so may any part of those in flight.
    Process,
    /// The power fails. Synced data survives, and so may any part of the unsynced data.
    Power,
}

impl SimDisk {
    /// Simulates a crash. Afterwards no op is in flight, no file is open, and the disk works again.
    pub fn crash(&mut self, crash: Crash) {
        self.stopped = false;
        self.heal();
        self.abandon();
        if crash == Crash::Power {
            self.cut_power();
        }
    }

    fn cut_power(&mut self) {
        let random = &mut self.random;
        for node in &mut self.nodes {
            // `luck` is the chance, in percent, that each unsynced change of this file survives.
            let luck = random.pick(&[0, 50, 50, 50, 90, 100]);
            for change in std::mem::take(&mut node.unsynced) {
                if let Some(kept) = kept(change, luck, random) {
                    kept.apply(&mut node.durable);
                }
            }
            node.data.clone_from(&node.durable);
        }
        let luck = random.pick(&[0, 50, 50, 100]);
        for change in std::mem::take(&mut self.changes) {
            if !random.chance(luck, 100) {
                continue;
            }
            for (path, node) in change {
                match node {
                    Some(node) => drop(self.durable_names.insert(path, node)),
                    None => drop(self.durable_names.remove(&path)),
                }
            }
        }
        let lost: Vec<_> = self.dirs.difference(&self.durable_dirs).cloned().collect();
        for dir in lost {
            let used = self.durable_names.keys().any(|path| path.starts_with(&dir));
            if used || random.chance(1, 2) {
                self.durable_dirs.insert(dir);
            }
        }
        self.names.clone_from(&self.durable_names);
        self.dirs.clone_from(&self.durable_dirs);
    }
}

/// Returns the part of an unsynced change that survives a power loss.
fn kept(change: Change, luck: u64, random: &mut Random) -> Option<Change> {
    if random.chance(luck, 100) {
        return Some(change);
    }
    match change {
        Change::Write { at, bytes } if !bytes.is_empty() && random.chance(1, 2) => {
            torn(at, bytes, random)
        }
        _ => None,
    }
}

/// A torn write: a random run of the write's whole sectors.
pub(super) fn torn(at: usize, bytes: Vec<u8>, random: &mut Random) -> Option<Change> {
    let sectors = bytes.len().div_ceil(SECTOR_BYTES);
    let from = if random.chance(1, 2) { 0 } else { random.index(sectors) } * SECTOR_BYTES;
    let upto = bytes.len().min((from / SECTOR_BYTES + 1 + random.index(sectors)) * SECTOR_BYTES);
    (from < upto).then(|| Change::Write { at: at + from, bytes: bytes[from..upto].to_vec() })
}
