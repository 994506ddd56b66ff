//! Replaces `host_glommio` in builds without glommio.

use std::io;

/// A placeholder for glommio's executor that cannot be constructed.
pub(crate) enum Executor {}

pub(crate) fn make() -> io::Result<Executor> {
    Err(io::Error::other("glommio was not built in"))
}

pub(crate) fn run(
    executor: &Executor,
    _task: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    match *executor {}
}
