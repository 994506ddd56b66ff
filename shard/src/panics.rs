//! What a panic does to the process.
//!
//! A panic is a broken invariant. It must not unwind through a ring, whose buffers the kernel may
//! still own, so it aborts the process. The only exception is a panic inside [`contain`].

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

static HOOK: Once = Once::new();

thread_local! {
    /// Whether this thread is inside [`contain`].
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// Makes every panic outside [`contain`] abort the process, before anything unwinds. Every program
/// that has threads or a ring calls this first.
pub fn abort_on_panic() {
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            print(panic);
            if !IS_CONTAINED.get() {
                std::process::abort();
            }
        }));
    });
}

/// A panic that [`contain`] has caught.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct CaughtPanic {
    /// The panic's message. It is empty if the payload was not text.
    pub message: String,
}

/// Runs `call`, which must do no I/O and take no lock.
///
/// Nothing is caught unless the process has called [`abort_on_panic`]. So every panic fails a test
/// or a simulation.
///
/// # Errors
/// `call` has panicked. The caller must discard the state that `call` was changing.
pub fn contain<T>(call: impl FnOnce() -> T) -> Result<T, CaughtPanic> {
    if !HOOK.is_completed() {
        return Ok(call());
    }
    let was_contained = IS_CONTAINED.replace(true);
    let outcome = panic::catch_unwind(AssertUnwindSafe(call));
    IS_CONTAINED.set(was_contained);
    outcome.map_err(|panic| {
        let literal = panic.downcast_ref::<&str>().map(|text| text.to_string());
        let message = literal.or_else(|| panic.downcast_ref().cloned()).unwrap_or_default();
        CaughtPanic { message }
    })
}
