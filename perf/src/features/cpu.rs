//! Precise CPU times. The ticks of `/proc/PID/stat` are too coarse for cases of a few milliseconds.

use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use ringlog_testkit::Failure;
use ringlog_testkit::procfs::Task;

/// The unit of the times in `/proc/PID/stat`.
const TICK: Duration = Duration::from_millis(10);

/// The CPU time of a process, including its threads that have ended.
pub fn of_process(id: u32) -> Result<Duration, Failure> {
    Ok(clock_getcpuclockid(Pid::from_raw(id.try_into()?))?.now()?.into())
}

/// The CPU time of the children of a process, both those that run and those that have ended.
pub fn of_children(id: u32) -> Result<Duration, Failure> {
    let mut sum = Duration::ZERO;
    for child in children(id)? {
        // The child may end at any time.
        sum += of_process(child).unwrap_or_default();
    }
    let stat = Task::of(id).read("stat");
    let (_, after_name) = stat.rsplit_once(") ").ok_or("the broker has ended")?;
    // These are cutime and cstime, the fields 16 and 17.
    for ticks in after_name.split(' ').skip(13).take(2) {
        sum += TICK * ticks.parse::<u32>()?;
    }
    Ok(sum)
}

/// The process ids of the running children of a process.
pub fn children(id: u32) -> Result<Vec<u32>, Failure> {
    let mut ids = Vec::new();
    for thread in Task::of(id).threads()? {
        for child in thread.read("children").split_whitespace() {
            ids.push(child.parse()?);
        }
    }
    Ok(ids)
}

/// The CPU time of all children that this program has waited for.
pub fn of_ended_children() -> Result<Duration, Failure> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let microseconds = (usage.user_time() + usage.system_time()).num_microseconds();
    Ok(Duration::from_micros(microseconds.try_into()?))
}

/// The threads in which a JVM compiles code.
pub fn compiler_threads(id: u32) -> Result<Vec<Task>, Failure> {
    let mut threads = Task::of(id).threads()?;
    threads.retain(|thread| thread.read("comm").contains("CompilerThre"));
    Ok(threads)
}
