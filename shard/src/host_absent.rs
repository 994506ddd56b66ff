//! Replaces `host_glommio` in builds without glommio.

use std::io;

use crate::service::Service;
use crate::turn::Shard;

/// A placeholder for glommio's executor that cannot be constructed.
pub(crate) enum Executor {}

pub(crate) fn make() -> Result<Executor, String> {
    Err("glommio was not built in".to_string())
}

pub(crate) fn run<S: Service>(executor: &Executor, _shard: &mut Shard<S>) -> io::Result<()> {
    match *executor {}
}
