//! The journals of a broker that runs or has crashed. They have records that the segments lack.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use ringlog_storage::journal::{Contents, DIR, Files, LIST};

use super::output::{Output, fields};

/// Adds a note if `path` is in a data directory that has journals.
pub fn note(out: &mut Output, path: &Path) {
    let path = path.canonicalize().unwrap_or_default();
    if let Some(dir) = path.ancestors().take(3).map(|it| it.join(DIR)).find(|it| it.exists()) {
        let what =
            "the broker runs or has crashed, so its newest records may be only in this journal";
        out.note(&dir, None, what);
    }
}

/// Verifies the journals of the data directory `data`.
pub fn verify(out: &mut Output, data: &Path) -> io::Result<()> {
    let (dir, list, mut names) = (data.join(DIR), data.join(LIST), Vec::new());
    if dir.exists() {
        for entry in fs::read_dir(&dir)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    let files = Files::of(names, &if list.exists() { read(&list)? } else { Vec::new() });
    files.missing.iter().for_each(|it| out.damage(&data.join(it), None, "the journal is missing"));
    files.unknown.iter().for_each(|it| out.damage(&dir.join(it), None, "it is no known journal"));
    for name in files.journals {
        let path = data.join(name.path());
        let Some(bytes) = out.check(&path, read(&path)) else { continue };
        let Contents { logs, lost_bytes, is_torn } = Contents::parse(name, &bytes, &files.fences);
        if lost_bytes > 0 {
            out.damage(&path, None, format!("{lost_bytes} bytes of the journal are unreadable"));
        } else if is_torn {
            out.note(&path, None, "the last write is incomplete or damaged: a start leaves it out");
        }
        let bytes: u64 = logs.values().flatten().map(|entry| entry.bytes.len() as u64).sum();
        out.line("journal", &fields![path: path.display().to_string(), bytes: bytes]);
    }
    Ok(())
}

/// Reads a whole file. No journal is as large as the limit.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    super::files::open(path)?.0.take(2 << 30).read_to_end(&mut bytes)?;
    Ok(bytes)
}
