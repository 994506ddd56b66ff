//! What the process knows about itself outside its shards. `/health` and `/metrics` read it, also
//! before the shards run.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The broker cannot reach an active controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerOutage {
    /// The address of the controller that was tried last.
    pub last_tried: String,
    /// What went wrong with that controller.
    pub why: String,
}

/// How far a starting broker is with opening its logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpeningProgress {
    /// How many logs the broker has.
    pub logs: usize,
    /// How many of them are open, or have failed to open.
    pub logs_done: usize,
    /// How many bytes of their files were read so far.
    pub bytes_read: u64,
}

/// The state of the process at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessStatus {
    /// Present while a member of a cluster has no active controller.
    pub controller_outage: Option<ControllerOutage>,
    /// All zero until the broker begins to open its logs.
    pub opening: OpeningProgress,
}

/// The current [`ProcessStatus`], shared by all threads. It is never locked on the data path.
#[derive(Debug, Default)]
pub struct SharedStatus(Mutex<ProcessStatus>);

impl SharedStatus {
    /// Locks the status, to read or change it.
    pub fn lock(&self) -> MutexGuard<'_, ProcessStatus> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
