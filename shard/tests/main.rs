//! The integration tests of a shard. They are one program, to save link time.
#![allow(clippy::disallowed_methods, reason = "tests use real clocks, files and sockets")]

/// Makes the tests `io_uring::NAME` and `epoll::NAME` of each function `NAME(Backend)`.
macro_rules! on_each_backend {
    ($($name:ident),* $(,)?) => {
        mod io_uring {$(
            #[test]
            #[ignore = "needs io_uring"]
            fn $name() {
                super::$name(ringlog_shard::Backend::IoUring);
            }
        )*}

        mod epoll {$(
            #[test]
            fn $name() {
                super::$name(ringlog_shard::Backend::Epoll);
            }
        )*}
    };
}

mod disk;
mod shards;
mod sockets;
