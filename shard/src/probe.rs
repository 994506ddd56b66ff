//! Probes the kernel, the resource limits and the file system, and suggests remedies. Used at every
//! start and by `ringlog check`.

use std::fmt;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use io_uring::opcode;
use rustix::fs::FsWord;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::buf::BLOCK_BYTES;
use crate::config::{ReactorBackend, ShardConfig};
use crate::fs::{DataDir, File, FileOpenMode};
use crate::{locked_memory, uring};

/// The recommended limit of open files: the default of `max.connections`, plus 4096 segments.
const OPEN_FILES_GOOD: u64 = 20_480;

/// What the fallback to epoll costs.
pub(crate) const EPOLL_COST: &str = "epoll and helper threads keep records just as safe, but they \
    take more processor time, add latency to disk operations, and cannot send without a copy";

/// The name of the temporary file that tests a directory's file system.
const TRIAL_FILE: &str = ".ringlog-probe";

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// There is no problem.
    Ok,
    /// Ringlog works, but with less speed or capacity than it could have.
    Slow,
    /// Ringlog cannot run.
    Fatal,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostFinding {
    /// The name of the check.
    pub name: &'static str,
    /// The severity.
    pub level: Severity,
    /// What was found.
    pub found: String,
    /// What was expected.
    pub expected: String,
    /// How to fix the problem. It is empty if there is none.
    pub remedy: String,
}

impl fmt::Display for HostFinding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: found {}, expected {}", self.name, self.found, self.expected)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(out, "; {}", self.remedy) }
    }
}

/// Builds a finding. `level` and `remedy` apply only if `fine` is false.
pub(crate) fn finding(
    name: &'static str,
    found: impl Into<String>,
    expected: impl Into<String>,
    fine: bool,
    level: Severity,
    remedy: &str,
) -> HostFinding {
    let (level, remedy) = if fine { (Severity::Ok, "") } else { (level, remedy) };
    let found = found.into();
    let expected = expected.into();
    let remedy = remedy.into();
    HostFinding { name, level, found, expected, remedy }
}

/// Raises the soft limit of open files to the hard limit, and returns the limit now in effect.
pub fn raise_open_files() -> u64 {
    raise_to_hard_limit(Resource::Nofile).unwrap_or(u64::MAX)
}

/// Raises a soft limit, and returns the limit now in effect. `None` means that there is none.
pub(crate) fn raise_to_hard_limit(resource: Resource) -> Option<u64> {
    crate::seam::simulated!(None);
    let limit = getrlimit(resource);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if setrlimit(resource, raised).is_ok() { raised.current } else { limit.current }
}

/// Looks at the kernel and the limits of this process, for shards with this configuration.
pub fn kernel(mut config: ShardConfig) -> Vec<HostFinding> {
    let wanted = config.backend;
    let expected = wanted.unwrap_or(ReactorBackend::IoUring);
    let locked_memory = locked_memory::fit(&mut config);
    let io_uring = || {
        let findings = io_uring()?;
        uring::try_out(config.shards, config.ring_entries).map_err(|error| ring(Err(error)))?;
        Ok(findings)
    };
    let backend = |found: ReactorBackend| {
        finding(
            "I/O backend",
            found.name(),
            expected.name(),
            found == expected,
            Severity::Slow,
            EPOLL_COST,
        )
    };
    // With epoll chosen, io_uring is not even tried: a seccomp filter may kill a process for that.
    let mut findings = match (expected == ReactorBackend::IoUring).then(io_uring) {
        None => vec![backend(ReactorBackend::Epoll)],
        Some(Ok([ring, operations])) => vec![backend(expected), ring, operations, locked_memory],
        Some(Err(obstacle)) if wanted.is_some() => vec![obstacle],
        Some(Err(obstacle)) => {
            vec![backend(ReactorBackend::Epoll), HostFinding { level: Severity::Slow, ..obstacle }]
        }
    };
    findings.extend([open_files(), cpus()]);
    findings
}

/// Tries io_uring and the operations that shards use.
///
/// # Errors
/// Why shards cannot use io_uring.
pub fn io_uring() -> Result<[HostFinding; 2], HostFinding> {
    let passed = |it: HostFinding| if it.level == Severity::Ok { Ok(it) } else { Err(it) };
    Ok([passed(ring(uring::try_out(1, 8)))?, passed(operations())?])
}

pub(crate) fn kernel_release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Explains the outcome of an attempt to make an io_uring.
pub(crate) fn ring(tried: io::Result<()>) -> HostFinding {
    let disabled = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled");
    ring_finding(tried, disabled.ok().as_deref().map(str::trim), &kernel_release())
}

fn ring_finding(tried: io::Result<()>, disabled: Option<&str>, release: &str) -> HostFinding {
    let error = tried.as_ref().err().and_then(io::Error::raw_os_error);
    let found = match &tried {
        Ok(()) => format!("it works (Linux {release})"),
        Err(error) => format!("{error} (Linux {release})"),
    };
    let remedy = match (error, disabled) {
        (Some(libc::EPERM), Some("1")) => {
            "sysctl kernel.io_uring_disabled is 1: set it to 0, or run in its group \
             (kernel.io_uring_group) or with CAP_SYS_ADMIN"
        }
        (Some(libc::EPERM), Some("2")) => {
            "sysctl kernel.io_uring_disabled is 2: set it to 0 (sysctl -w \
             kernel.io_uring_disabled=0)"
        }
        (Some(libc::EPERM), _) => {
            "a seccomp profile forbids it: allow io_uring_setup, io_uring_enter and \
             io_uring_register (Docker: --security-opt seccomp=unconfined, or your own profile)"
        }
        (Some(libc::ENOSYS), _) => {
            "in a container, use a seccomp profile that allows io_uring; else use Linux 6.1 or \
             newer, with CONFIG_IO_URING"
        }
        (Some(libc::ENOMEM), _) => {
            "the rings exceed the limit of locked memory, which all processes of a user share: set \
             `ulimit -l unlimited`"
        }
        _ => "use Linux 6.1 or newer, with CONFIG_IO_URING",
    };
    let expected = "io_uring with SINGLE_ISSUER and DEFER_TASKRUN (Linux 6.1)";
    finding("io_uring", found, expected, tried.is_ok(), Severity::Fatal, remedy)
}

fn operations() -> HostFinding {
    let needed = [
        ("accept", opcode::Accept::CODE),
        ("recv", opcode::Recv::CODE),
        ("send", opcode::Send::CODE),
        ("sendmsg", opcode::SendMsg::CODE),
        ("connect", opcode::Connect::CODE),
        ("read", opcode::Read::CODE),
        ("write", opcode::Write::CODE),
        ("fsync", opcode::Fsync::CODE),
        ("fallocate", opcode::Fallocate::CODE),
        ("sync_file_range", opcode::SyncFileRange::CODE),
        ("poll", opcode::PollAdd::CODE),
        ("cancel", opcode::AsyncCancel::CODE),
        ("msg_ring", opcode::MsgRingData::CODE),
    ];
    let missing = match uring::unsupported(&needed) {
        Ok(missing) => missing.join(", "),
        Err(error) => error.to_string(),
    };
    let found = if missing.is_empty() { "all".into() } else { format!("missing: {missing}") };
    let expected = format!("all {} operations that shards use", needed.len());
    let remedy = "use Linux 6.1 or newer";
    finding("io_uring operations", found, expected, missing.is_empty(), Severity::Fatal, remedy)
}

fn open_files() -> HostFinding {
    let limit = getrlimit(Resource::Nofile).current;
    let found = limit.map_or("unlimited".into(), |limit| limit.to_string());
    let fine = limit.is_none_or(|limit| limit >= OPEN_FILES_GOOD);
    let remedy = "raise `ulimit -n` (LimitNOFILE= under systemd): each connection takes \
                  one, each segment being written up to two";
    let expected = format!("at least {OPEN_FILES_GOOD}");
    finding("open files (RLIMIT_NOFILE)", found, expected, fine, Severity::Slow, remedy)
}

fn cpus() -> HostFinding {
    let allowed = core_affinity::get_core_ids().unwrap_or_default();
    let list: Vec<String> = allowed.iter().map(|core| core.id.to_string()).collect();
    let found = format!("{} ({})", allowed.len(), list.join(","));
    let remedy = "the affinity mask of the process cannot be read; shards run unpinned";
    finding("cpus", found, "at least 1", !allowed.is_empty(), Severity::Slow, remedy)
}

/// Looks at a directory and its file system, by writing a small file that is then removed.
pub fn directory(path: &Path) -> Vec<HostFinding> {
    crate::seam::simulated!(Vec::new());
    let expected = "a directory that can be written to";
    let (file, dir) = match try_out(path) {
        Ok(found) => found,
        Err(error) => {
            let remedy = "create it, or give it to the user that runs ringlog";
            let found = format!("{}: {error}", path.display());
            return vec![finding(
                "data directory",
                found,
                expected,
                false,
                Severity::Fatal,
                remedy,
            )];
        }
    };
    let mut findings = vec![finding(
        "data directory",
        path.display().to_string(),
        expected,
        true,
        Severity::Ok,
        "",
    )];
    findings.push(file_system(&file));
    findings.push(direct(&file));
    findings.push(alignment(&file));
    findings.push(allocation(&file));
    findings.push(discard(&file));
    // The file was made above; if it cannot be removed, the next probe will use it again.
    let _ = dir.remove(TRIAL_FILE);
    findings
}

fn try_out(path: &Path) -> io::Result<(File, DataDir)> {
    let dir = DataDir::create(path)?;
    let file = dir.open_direct(TRIAL_FILE, FileOpenMode::Create)?;
    Ok((file, dir))
}

const FILE_SYSTEM: &str = "file system";
/// Names of file systems by the magic number that statfs gives.
const FILE_SYSTEMS: [(FsWord, &str); 9] = [
    (0xEF53, "ext4"),
    (0x5846_5342, "xfs"),
    (0x9123_683E, "btrfs"),
    (0x0102_1994, "tmpfs"),
    (0x794C_7630, "overlayfs"),
    (0x6969, "nfs"),
    (0x2FC1_2FC1, "zfs"),
    (0x6573_5546, "fuse"),
    (0xF2F5_2010, "f2fs"),
];

fn file_system_name(file: impl AsFd) -> String {
    let magic = rustix::fs::fstatfs(file).map(|found| found.f_type).unwrap_or_default();
    let name = FILE_SYSTEMS.iter().find(|(number, _)| *number == magic);
    name.map_or_else(|| format!("{magic:#x}"), |(_, name)| name.to_string())
}

/// Whether a file is on one of the file systems for local disks that Ringlog is made for.
pub(crate) fn is_on_local_disk(file: impl AsFd) -> bool {
    matches!(file_system_name(file).as_str(), "ext4" | "xfs" | "f2fs")
}

fn file_system(file: &File) -> HostFinding {
    let name = file_system_name(file);
    let fine = is_on_local_disk(file);
    let remedy = "put the data directory on a local ext4 or xfs: other file systems may copy on \
        write, go through the page cache, or lose data when the machine stops";
    finding(FILE_SYSTEM, name, "ext4 or xfs", fine, Severity::Slow, remedy)
}

/// Whether the file system keeps its files in memory only.
pub fn is_in_memory(findings: &[HostFinding]) -> bool {
    findings.iter().any(|it| it.name == FILE_SYSTEM && it.found == "tmpfs")
}

fn direct(file: &File) -> HostFinding {
    let found = if file.is_direct() { "supported" } else { "refused" };
    let remedy = "buffered I/O is used instead, at a fifth of the throughput; use a file system \
                  with O_DIRECT";
    finding("direct I/O (O_DIRECT)", found, "supported", file.is_direct(), Severity::Slow, remedy)
}

fn alignment(file: &File) -> HostFinding {
    let told = file.alignment().ok().flatten();
    let found = told.map_or("not reported by the kernel".into(), |told| {
        format!("memory {} B, offset {} B", told.memory, told.offset)
    });
    let most = BLOCK_BYTES as u32;
    let fine = told.is_none_or(|told| told.memory <= most && told.offset <= most);
    let remedy = "buffered I/O is used instead; use a disk with smaller sectors";
    let expected = format!("at most {BLOCK_BYTES} B each");
    finding("direct I/O alignment", found, expected, fine, Severity::Slow, remedy)
}

fn allocation(file: &File) -> HostFinding {
    let allocated =
        rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, BLOCK_BYTES as u64);
    let found = allocated.map_or_else(|error| error.to_string(), |()| "supported".into());
    let remedy = "files grow with every write, which costs most of the throughput; use ext4 or xfs";
    finding("fallocate", found, "supported", allocated.is_ok(), Severity::Slow, remedy)
}

/// Checks for online TRIM (the `discard` mount option). ext4 frees internal blocks even while a
/// segment grows, and a virtual disk that is backed by a file may stall for seconds on a discard.
fn discard(file: &File) -> HostFinding {
    let device = rustix::fs::fstat(file).map(|found| found.st_dev).unwrap_or_default();
    let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let is_on = mounts.lines().any(|mount| discards(mount, &device));
    let remedy = "mount it without `discard` and enable the weekly fstrim.timer: online discard \
        stalls writes, for seconds in some virtual machines";
    let found = if is_on { "mounted with `discard`" } else { "none" };
    finding("online TRIM", found, "none", !is_on, Severity::Slow, remedy)
}

/// Whether a line of `mountinfo` (proc_pid_mountinfo(5)) mounts `device` with the `discard` option.
fn discards(mount: &str, device: &str) -> bool {
    let options = mount.rsplit(' ').next().unwrap_or_default();
    mount.split(' ').nth(2) == Some(device) && options.split(',').any(|it| it == "discard")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mount_of_the_device_says_whether_it_discards() {
        let mount = "28 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,discard,resuid=65534";
        assert!(discards(mount, "254:0"));
        assert!(!discards(mount, "254:1"));
        assert!(!discards(&mount.replace("discard", "nodiscard"), "254:0"));
        assert!(!discards("", "254:0"));
    }

    #[test]
    fn this_machine_can_run_shards() {
        for finding in
            kernel(ShardConfig::default()).into_iter().chain(directory(&std::env::temp_dir()))
        {
            println!("{finding}");
            assert!(finding.level != Severity::Fatal, "{finding}");
        }
    }

    #[test]
    fn what_is_wrong_says_what_to_do() {
        let check = |error: i32, disabled, words: &str| {
            let tried = Err(io::Error::from_raw_os_error(error));
            let finding = ring_finding(tried, disabled, "5.4.0");
            assert_eq!(finding.level, Severity::Fatal);
            assert!(finding.to_string().contains(words), "{finding}");
        };
        check(libc::EPERM, Some("2"), "kernel.io_uring_disabled=0");
        check(libc::EPERM, Some("1"), "kernel.io_uring_group");
        check(libc::EPERM, Some("0"), "seccomp");
        check(libc::EINVAL, None, "Linux 6.1 or newer");
        check(libc::ENOSYS, None, "seccomp");
        check(libc::ENOSYS, None, "CONFIG_IO_URING");
        check(libc::ENOMEM, None, "ulimit -l");
    }
}
