//! Finds the limits that control groups put on this process, with cgroup v1 and v2.
//!
//! `/proc/self/cgroup` names the process's groups, and `/proc/self/mountinfo` says where they are
//! visible. The lowest limit among a group and its ancestors counts. A container usually cannot see
//! its ancestors. Then only cgroup v1 tells their limit, and only for memory.

use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// cgroup v1 shows a memory limit of about 2^63 bytes if there is none.
const UNLIMITED_BYTES: u64 = 1 << 62;

/// A limit on the CPU time of all threads together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CpuLimit {
    /// The CPU time that the group may use in each period.
    pub quota: Duration,
    /// The length of a period. It is not zero.
    pub period: Duration,
    /// The directory of the group.
    pub group: PathBuf,
}

impl CpuLimit {
    /// How many CPUs the limit lets the group keep busy.
    pub fn cpus(&self) -> f64 {
        self.quota.div_duration_f64(self.period)
    }

    /// The number of periods in which the group has used its quota up, and was stopped. Returns
    /// `None` if that cannot be read.
    pub fn throttled_periods(&self) -> Option<u64> {
        let stat = std::fs::read_to_string(self.group.join("cpu.stat")).ok()?;
        crate::process::number_after(&stat, "nr_throttled ")
    }
}

/// The limits of the process's control groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CgroupLimits {
    /// The limit on memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// The limit on CPU time.
    pub cpu: Option<CpuLimit>,
    /// Why there may be further limits.
    pub problems: Vec<String>,
    /// Whether the kernel has told these limits, so that another reading can show their changes.
    pub is_from_kernel: bool,
}

impl fmt::Display for CgroupLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.memory_bytes {
            Some(bytes) => write!(f, "a memory limit of {} MiB", bytes >> 20)?,
            None => write!(f, "no memory limit")?,
        }
        match &self.cpu {
            Some(limit) => write!(f, " and a CPU limit of {:.2}", limit.cpus()),
            None => write!(f, " and no CPU limit"),
        }
    }
}

impl CgroupLimits {
    /// Reads the limits of this process.
    pub fn of_process() -> CgroupLimits {
        CgroupLimits { is_from_kernel: true, ..CgroupLimits::below(Path::new("/")) }
    }

    fn below(root: &Path) -> CgroupLimits {
        let mut reader = LimitReader { root, problems: Vec::new() };
        let memory = reader.groups("memory");
        let inherited = memory.first().and_then(|own| reader.inherited_memory_bytes(own));
        let visible = memory.iter().filter_map(|group| reader.memory_bytes(group));
        let memory_bytes = visible.chain(inherited).filter(|bytes| *bytes < UNLIMITED_BYTES).min();
        let cpu = reader.groups("cpu").into_iter().filter_map(|group| reader.cpu(group));
        let cpu = cpu.min_by(|a, b| a.cpus().total_cmp(&b.cpus()));
        reader.problems.dedup();
        CgroupLimits { memory_bytes, cpu, problems: reader.problems, is_from_kernel: false }
    }
}

/// A mounted hierarchy of control groups.
struct CgroupMount {
    /// The group that is visible at the mount point.
    top: PathBuf,
    point: PathBuf,
}

impl CgroupMount {
    /// Parses a line of `mountinfo`, if it mounts `controller`. `None` stands for cgroup v2.
    fn parse(line: &str, controller: Option<&str>) -> Option<CgroupMount> {
        let (mount, file_system) = line.split_once(" - ")?;
        let is_wanted = match (controller, &Vec::from_iter(file_system.split(' '))[..]) {
            (Some(name), ["cgroup", _, options]) => options.split(',').any(|it| it == name),
            (None, ["cgroup2", ..]) => true,
            _ => false,
        };
        // The names of systemd's groups contain backslashes.
        let unescape = |path: &str| path.replace(r"\040", " ").replace(r"\134", r"\").into();
        let mut paths = mount.split(' ').skip(3).map(unescape);
        is_wanted.then_some(CgroupMount { top: paths.next()?, point: paths.next()? })
    }
}

struct LimitReader<'a> {
    root: &'a Path,
    problems: Vec<String>,
}

impl LimitReader<'_> {
    /// Returns `None` if the file does not exist, or after it has noted a problem.
    fn read<T>(&mut self, path: &Path, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let why = match std::fs::read(path) {
            Ok(bytes) => match parse(String::from_utf8_lossy(&bytes).trim()) {
                Some(value) => return Some(value),
                None => "its content is not understood".into(),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            Err(error) => error.to_string(),
        };
        self.problems.push(format!("{}: {why}", path.display()));
        None
    }

    /// The visible directories of the process's group and of its ancestors.
    fn groups(&mut self, controller: &str) -> Vec<PathBuf> {
        let [groups, mounts] = ["proc/self/cgroup", "proc/self/mountinfo"].map(|path| {
            self.read(&self.root.join(path), |text| Some(text.to_string())).unwrap_or_default()
        });
        // The line of cgroup v2 names no controller.
        let path_in = |hierarchy: &str| {
            let mut lines = groups.lines().filter_map(|it| it.split_once(':')?.1.split_once(':'));
            lines.find(|(names, _)| names.split(',').any(|it| it == hierarchy)).map(|it| it.1)
        };
        let in_v1 = path_in(controller);
        let Some(path) = in_v1.or(path_in("")).map(Path::new) else { return Vec::new() };
        let mounts =
            mounts.lines().filter_map(|it| CgroupMount::parse(it, in_v1.and(Some(controller))));
        let visible = mounts.filter_map(|CgroupMount { top, point }| {
            let point = self.root.join(point.strip_prefix("/").ok()?);
            let own = point.join(path.strip_prefix(top).ok()?);
            let ancestors = own.ancestors().take_while(|it| it.starts_with(&point));
            own.is_dir().then(|| Vec::from_iter(ancestors.map(Path::to_path_buf)))
        });
        visible.max_by_key(Vec::len).unwrap_or_else(|| {
            self.problems.push(format!("the control group {} is not mounted", path.display()));
            Vec::new()
        })
    }

    fn memory_bytes(&mut self, group: &Path) -> Option<u64> {
        let of_v2 = self.read(&group.join("memory.max"), limit).flatten();
        let of_v1 = self.read(&group.join("memory.limit_in_bytes"), limit).flatten();
        // Above this limit the kernel kills nothing, but it stalls the process.
        let high = self.read(&group.join("memory.high"), limit).flatten();
        of_v2.or(of_v1).into_iter().chain(high).min()
    }

    /// The lowest limit among all ancestors, with cgroup v1. Ask only the process's own group: to
    /// fill this file, the kernel adds up all groups below, and the limits are read every second.
    fn inherited_memory_bytes(&mut self, own: &Path) -> Option<u64> {
        let inherited = self.read(&own.join("memory.stat"), |text| {
            Some(crate::process::number_after(text, "hierarchical_memory_limit "))
        });
        inherited.flatten()
    }

    fn cpu(&mut self, group: PathBuf) -> Option<CpuLimit> {
        let period = |text: &str| text.parse().ok().filter(|micros: &u64| *micros > 0);
        let of_v2 = self.read(&group.join("cpu.max"), |text| {
            let (quota, length) = text.split_once(' ')?;
            limit(quota).zip(period(length))
        });
        let (quota, period) = of_v2.or_else(|| {
            let quota = self.read(&group.join("cpu.cfs_quota_us"), limit);
            quota.zip(self.read(&group.join("cpu.cfs_period_us"), period))
        })?;
        let quota = Duration::from_micros(quota?);
        Some(CpuLimit { quota, period: Duration::from_micros(period), group })
    }
}

/// Parses a number, or one of the two words for no limit.
fn limit(text: &str) -> Option<Option<u64>> {
    if matches!(text, "max" | "-1") { Some(None) } else { text.parse().ok().map(Some) }
}

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;

    const V1: &str = "1 2 0:3 /docker/a /cg/memory rw - cgroup cgroup rw,memory\n\
                      1 2 0:4 /docker/a /cg/cpu,cpuacct rw shared:1 - cgroup cgroup rw,cpu,cpuacct";
    const IN_V1: &str = "5:cpuset:/\n4:memory:/docker/a\n3:cpu,cpuacct:/docker/a\n0::/";
    const V2: &str = "1 2 0:3 / /cg rw - cgroup2 none rw";

    fn find(groups: &str, mounts: &str, files: &[(&str, &str)]) -> CgroupLimits {
        let name = format!("ringlog-cgroup-{:?}", crate::process::ThreadInfo::current());
        let root = std::env::temp_dir().join(name);
        let of_process = [("proc/self/cgroup", groups), ("proc/self/mountinfo", mounts)];
        for (path, text) in files.iter().chain(&of_process) {
            std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            std::fs::write(root.join(path), format!("{text}\n")).unwrap();
        }
        let limits = CgroupLimits::below(&root);
        std::fs::remove_dir_all(root).unwrap();
        limits
    }

    #[test]
    fn cgroup_v1_tells_the_memory_of_an_invisible_parent_and_its_period() {
        let files = [
            ("cg/memory/memory.limit_in_bytes", "9223372036854771712"),
            ("cg/memory/memory.stat", "cache 0\nhierarchical_memory_limit 1073741824"),
            ("cg/cpu,cpuacct/cpu.cfs_quota_us", "25000"),
            ("cg/cpu,cpuacct/cpu.cfs_period_us", "10000"),
        ];
        let limits = find(IN_V1, V1, &files);
        assert_eq!(limits.to_string(), "a memory limit of 1024 MiB and a CPU limit of 2.50");
        assert_eq!(limits.problems, [""; 0]);
    }

    #[test]
    fn the_limit_at_which_the_kernel_stalls_the_process_counts_too() {
        for (max, high, expected) in [("max", "7", 7), ("9", "7", 7), ("5", "max", 5)] {
            let files = [("cg/memory.max", max), ("cg/memory.high", high)];
            let limits = find("0::/", "1 2 0:3 / /cg rw - cgroup2 none rw", &files);
            assert_eq!(limits.memory_bytes, Some(expected));
        }
    }

    #[test]
    fn the_lowest_limit_among_the_ancestors_counts() {
        let mounts = r"1 2 0:3 /a\134x2db /cg rw - cgroup2 none rw";
        let files = [
            ("cg/memory.max", "268435456"),
            ("cg/cpu.max", "max 100000"),
            ("cg/c/cpu.max", "50000 100000"),
            ("cg/c/d/memory.max", "max"),
            ("cg/c/d/cpu.max", "40000 10000"),
            ("memory.max", "1"),
        ];
        let limits = find(r"0::/a\x2db/c/d", mounts, &files);
        assert_eq!(limits.to_string(), "a memory limit of 256 MiB and a CPU limit of 0.50");
        assert!(limits.cpu.unwrap().group.ends_with("cg/c"));
    }

    #[test]
    fn a_limit_that_cannot_be_read_is_a_problem() {
        assert_eq!(find("", "", &[]), CgroupLimits::default());
        assert_eq!(find("0::/a", "", &[]).problems, ["the control group /a is not mounted"]);
        for file in [("cg/cpu.max", "1000 0"), ("cg/memory.max", "much"), ("cg/memory.max/x", "")] {
            assert_eq!(find("0::/", V2, &[file]).problems.len(), 1, "{file:?}");
        }
    }
}
