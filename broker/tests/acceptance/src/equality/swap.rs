//! Rewinds the files of a finished compaction, so that it looks interrupted by a crash.
//!
//! Only files that the broker wrote are used: the new segments, and the old `.deleted` ones.

use std::fs;

use ringlog_testkit::Failure;

use crate::data_dir::DataDir;

/// How far the replacement of segments had come.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Stage {
    /// The new segments are `.cleaned`: the next broker must discard them.
    Cleaned,
    /// The new segments are `.swap`, next to the old ones: the next broker must finish the swap.
    Swap,
    /// The new segments are `.swap`, and the old ones are `.deleted`.
    OldDeleted,
    /// Nothing is left to do.
    Finished,
}

impl Stage {
    pub const ALL: [Stage; 4] = [Stage::Cleaned, Stage::Swap, Stage::OldDeleted, Stage::Finished];
}

/// Removes the `.deleted` files, so that any found later come from the next compaction.
pub fn remove_deleted(data: &DataDir, topic: &str) -> Result<(), Failure> {
    for (base_offset, extension) in data.files(topic)? {
        if extension.ends_with(".deleted") {
            fs::remove_file(data.file(topic, base_offset, &extension))?;
        }
    }
    Ok(())
}

/// Rewinds the last compaction in a stopped broker's directory. False if there was none.
pub fn rewind(data: &DataDir, topic: &str, stage: Stage) -> Result<bool, Failure> {
    let files = data.files(topic)?;
    let last = files.iter().rfind(|(_, extension)| extension == "log.deleted");
    let Some((last_replaced, _)) = last else { return Ok(false) };
    let suffix = match stage {
        Stage::Cleaned => "cleaned",
        Stage::Swap | Stage::OldDeleted => "swap",
        Stage::Finished => return Ok(true),
    };
    // In this order, a new file is renamed before the old file with the same name is restored.
    for (base_offset, extension) in files.iter().filter(|(base, _)| base <= last_replaced) {
        let renamed = match extension.strip_suffix(".deleted") {
            Some(original) if stage != Stage::OldDeleted => original.to_string(),
            None if extension != "snapshot" => format!("{extension}.{suffix}"),
            _ => continue,
        };
        let path = |extension| data.file(topic, *base_offset, extension);
        fs::rename(path(extension), path(&renamed))?;
    }
    Ok(true)
}
