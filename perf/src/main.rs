//! `cargo perf`. The code is in the library, because Cargo can compile a library while its
//! dependencies are still being optimised.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    ringlog_perf::main()
}
