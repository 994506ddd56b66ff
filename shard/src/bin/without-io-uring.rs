//! `without-io-uring COMMAND [ARGUMENT]...` runs a command under a seccomp filter that refuses
//! io_uring with EPERM, as Docker's default profile does. The command's children inherit the
//! filter, and the rest of the machine is not affected. It does not need root.

#![forbid(unsafe_code)]

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let Some(program) = arguments.next() else {
        eprintln!("usage: without-io-uring COMMAND [ARGUMENT]...");
        return ExitCode::from(2);
    };
    if let Err(error) = ringlog_shard::uring::forbid(libc::EPERM) {
        eprintln!("without-io-uring: the seccomp filter cannot be installed: {error}");
        return ExitCode::FAILURE;
    }
    let error = Command::new(&program).args(arguments).exec();
    eprintln!("without-io-uring: {}: {error}", program.display());
    ExitCode::FAILURE
}
