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
    /// The description of the panic that is on its way to [`contain`].
    static UNWINDING: Cell<String> = const { Cell::new(String::new()) };
}

/// Makes every panic outside [`contain`] abort the process, before anything unwinds. Every program
/// that has threads or a ring calls this first.
pub fn abort_on_panic() {
    HOOK.call_once(|| {
        let print = panic::take_hook();
        let wants_backtraces = std::env::var_os("RUST_BACKTRACE").is_some_and(|value| value != "0");
        panic::set_hook(Box::new(move |panic| {
            if !IS_CONTAINED.get() {
                print(panic);
                std::process::abort();
            }
            // A client may repeat its request, and the message may quote that request. So the
            // caller of `contain` logs the panic, with its limit on lines and its escaping.
            UNWINDING.set(panic.to_string().replacen(":\n", ": ", 1));
            if wants_backtraces {
                print(panic);
            }
        }));
    });
}

/// A panic that [`contain`] has caught.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct CaughtPanic {
    /// The panic's place and message, as in `panicked at src/a.rs:1:2: attempt to divide by zero`.
    pub message: String,
}

/// Runs `call`, and survives its panic. `call` must not use a ring. Whatever it changes must either
/// be discarded after a panic, or be valid after each single change.
///
/// Nothing is caught unless the process has called [`abort_on_panic`]. So every panic fails a test
/// or a simulation.
///
/// # Errors
/// `call` has panicked. The caller must log that.
pub fn contain<T>(call: impl FnOnce() -> T) -> Result<T, CaughtPanic> {
    if !HOOK.is_completed() {
        return Ok(call());
    }
    let was_contained = IS_CONTAINED.replace(true);
    let outcome = panic::catch_unwind(AssertUnwindSafe(call));
    IS_CONTAINED.set(was_contained);
    outcome.map_err(|_| CaughtPanic { message: UNWINDING.take() })
}

/// Runs `call` so that its panic aborts the process, also inside [`contain`]. This is for changes
/// of state that can be neither discarded nor trusted after a panic.
pub fn uncontained<T>(call: impl FnOnce() -> T) -> T {
    let was_contained = IS_CONTAINED.replace(false);
    let result = call();
    IS_CONTAINED.set(was_contained);
    result
}
