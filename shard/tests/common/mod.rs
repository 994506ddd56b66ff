//! Runs a test once on each backend.

use std::io::Write;

/// Makes the tests `io_uring::NAME` and `epoll::NAME` of each function `NAME(Backend)`.
macro_rules! on_each_backend {
    ($($name:ident),* $(,)?) => {
        mod io_uring {$(
            #[test]
            fn $name() {
                if crate::common::has_io_uring(stringify!($name)) {
                    super::$name(ringlog_shard::Backend::IoUring);
                }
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
pub(crate) use on_each_backend;

/// Whether io_uring works here. If it does not, this says that `test` is skipped, and why.
pub fn has_io_uring(test: &str) -> bool {
    let Err(finding) = ringlog_shard::probe::io_uring() else { return true };
    // The test harness would hide the output of `eprintln!`.
    let line = format!("skipped {test} on io_uring, which is not available: {}\n", finding.found);
    std::io::stderr().write_all(line.as_bytes()).unwrap();
    false
}
