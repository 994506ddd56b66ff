//! Handles Ctrl-C. The first signal ends the run early, with a report. The second ends the process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;

use crate::error::Error;

/// Whether a signal has arrived. The flag is global because signals belong to the whole process.
static ASKED: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// Installs the handlers for SIGINT, SIGTERM and SIGHUP. Later calls do nothing.
pub fn watch() -> Result<(), Error> {
    let asked = &Arc::default();
    if ASKED.set(Arc::clone(asked)).is_err() {
        return Ok(());
    }
    for signal in [SIGINT, SIGTERM] {
        // Order matters: the handler that exits must test the flag before the other one sets it.
        flag::register_conditional_default(signal, Arc::clone(asked))
            .and_then(|_| flag::register(signal, Arc::clone(asked)))
            .map_err(|error| Error::io("watch for signals", error))?;
    }
    // A closed terminal can send this signal twice. Under `nohup`, it has to stay ignored.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    if ignored.and_then(|it| u64::from_str_radix(it.trim(), 16).ok()).is_some_and(|it| it & 1 == 0)
    {
        flag::register(SIGHUP, Arc::clone(asked))
            .map_err(|it| Error::io("watch for SIGHUP", it))?;
    }
    Ok(())
}

/// Fails if a signal has come.
pub(crate) fn check() -> Result<(), Error> {
    if was_asked() {
        Err(Error::io("start", std::io::ErrorKind::Interrupted.into()))
    } else {
        Ok(())
    }
}

/// Whether a signal has come.
pub fn was_asked() -> bool {
    ASKED.get().is_some_and(|asked| asked.load(Ordering::Relaxed))
}
