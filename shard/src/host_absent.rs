//! Replaces `host_glommio` in builds without glommio.

use std::io;

use crate::service::Service;
use crate::turn::Shard;

/// There is none.
pub(crate) enum Executor {}

pub(crate) fn make() -> Result<Executor, String> {
    Err("glommio was not built in".to_string())
}

pub(crate) fn run<S: Service>(executor: &Executor, _shard: &mut Shard<S>) -> io::Result<()> {
    match *executor {}
}
