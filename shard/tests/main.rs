//! The integration tests of a shard. They are one program, to save link time.
#![allow(clippy::disallowed_methods, reason = "tests use real clocks, files and sockets")]

/// Makes the tests `io_uring::NAME` and `epoll::NAME` of each function `NAME(Backend)`.
macro_rules! on_each_backend {
    ($($name:ident),* $(,)?) => {
        mod io_uring {$(
            #[test]
            #[ignore = "needs io_uring"]
            fn $name() {
                super::$name(ringlog_shard::ReactorBackend::IoUring);
            }
        )*}

        mod epoll {$(
            #[test]
            fn $name() {
                super::$name(ringlog_shard::ReactorBackend::Epoll);
            }
        )*}
    };
}

/// Like `on_each_backend`, but only for io_uring, because a shard on epoll never runs in glommio.
macro_rules! on_glommio {
    ($($name:ident),* $(,)?) => {
        mod io_uring_in_glommio {$(
            #[test]
            #[ignore = "needs io_uring"]
            fn $name() {
                super::$name(ringlog_shard::ReactorBackend::IoUring);
            }
        )*}
    };
}

/// Whether the shards of `config` have to run in glommio, and not fall back to plain threads.
fn wants_glommio(config: &ringlog_shard::ShardConfig) -> bool {
    config.host == ringlog_shard::EventLoopHost::Glommio
        && config.backend == Some(ringlog_shard::ReactorBackend::IoUring)
}

/// Panics unless a task of a glommio executor calls it.
fn assert_in_glommio() {
    #[cfg(feature = "glommio")]
    glommio::executor().id();
    #[cfg(not(feature = "glommio"))]
    panic!("glommio was not built in");
}

mod disk;
mod shards;
mod sockets;
mod splicing;
