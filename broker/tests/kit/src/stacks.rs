//! Finds out what the threads of a running Ringlog are doing, for the report of a failed test.

use std::fmt::Write;
use std::process::Command;

use crate::process::everything_of;
use crate::procfs::Task;

/// How many seconds gdb may take. It would wait for ever for a thread that hangs in the kernel.
const GDB_SECONDS_MAX: &str = "60";

/// Describes each thread of the process `id`: its state in the kernel, its CPU time, and Ringlog's
/// own functions on its stack. The stacks need `gdb` and the right to trace the process. If either
/// is missing, the text says so.
pub fn describe(id: u32) -> String {
    let mut text = String::from("threads:\n");
    for thread in Task::of(id).threads().unwrap_or_default() {
        let name = thread.read("comm");
        let status = thread.read("status");
        let state = status.lines().find_map(|line| line.strip_prefix("State:")).unwrap_or("ended");
        let workspace = thread.read("wchan");
        let time = thread.thread_time().unwrap_or_default();
        let _ = writeln!(
            text,
            "  {}: {}, wchan {workspace}, CPU {time:.1?}",
            name.trim(),
            state.trim()
        );
    }
    text + &stacks(id)
}

fn stacks(id: u32) -> String {
    let mut gdb = Command::new("timeout");
    gdb.args(["--signal=KILL", GDB_SECONDS_MAX, "gdb", "-batch", "-nx", "-p", &id.to_string()]);
    gdb.args(["-ex", "thread apply all backtrace 80"]);
    let is_telling = |line: &&str| {
        line.starts_with("Thread ") || line.starts_with("#0 ") || line.contains("ringlog_")
    };
    match everything_of(&mut gdb) {
        Ok((_, output)) if output.contains("\n#0 ") => {
            output.lines().filter(is_telling).map(|line| format!("{line}\n")).collect()
        }
        Ok((_, output)) => format!("gdb has found no stacks:\n{output}"),
        Err(why) => format!("gdb has found no stacks: {why}\n"),
    }
}
