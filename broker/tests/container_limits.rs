//! A broker in real control groups. The unit tests of `shard` cover the layouts of their files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::process::{Launch, Process, Signal};
use crate::common::records::batch;
use crate::common::{Dir, wait_until};
use crate::spare_memory;

/// A new control group below that of the tests. It is removed when this is dropped.
struct Group(PathBuf);

impl Group {
    fn new(controller: &str) -> Group {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
        let mut lines = groups.lines().filter_map(|it| it.split_once(':')?.1.split_once(':'));
        let own = lines.find(|(names, _)| names.split(',').any(|it| it == controller));
        let own = own.expect("the machine has cgroup v1").1;
        let test = std::thread::current();
        let name = format!("ringlog-{}-{}", std::process::id(), test.name().unwrap_or_default());
        Group::at(format!("/sys/fs/cgroup/{controller}{own}/{name}").into())
    }

    fn at(path: PathBuf) -> Group {
        fs::create_dir(&path).unwrap();
        Group(path)
    }

    fn set(&self, file: &str, value: &str) {
        fs::write(self.0.join(file), value).unwrap();
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        wait_until("an empty group", || fs::remove_dir(&self.0).is_ok());
    }
}

/// Starts a broker that joins `group`, and then runs the shell commands in `then`.
fn start_in(group: &Path, then: &str, flags: &'static str) -> Process {
    let dir = Dir::empty();
    let script = dir.path().join("enter");
    fs::write(&script, format!("set -e; echo $$ >{}/cgroup.procs; {then}", group.display()))
        .unwrap();
    let environment = vec![("ENTER", script.display().to_string())];
    Launch { flags, wrapper: "sh $ENTER", environment, ..Launch::default() }.start()
}

#[test]
#[ignore = "needs root and cgroup v1"]
fn the_memory_limit_of_an_invisible_parent_counts() {
    let parent = Group::new("memory");
    parent.set("memory.limit_in_bytes", "1G");
    let own = Group::at(parent.0.join("own"));
    // As in a container, only the broker's own group is mounted.
    let hide = r#"exec unshare --mount --cgroup sh -c 'umount /sys/fs/cgroup/memory &&
        mount -t cgroup -o memory none /sys/fs/cgroup/memory && exec "$@"' sh "$@""#;
    let broker = start_in(&own.0, hide, "--shards 1");
    assert_eq!(broker.lines_with("found a memory limit of 1024 MiB").len(), 1);
    wait_until("a quarter of it", || !broker.lines_with("memory=268435456").is_empty());
}

fn await_warning(broker: &Process, words: &str, is_expected: bool) {
    wait_until(words, || broker.get("/health").1.contains(words) == is_expected);
}

fn await_cpu_limit(broker: &Process, cpus: f64) {
    wait_until("the new limit", || broker.metrics().sum("ringlog_cpu_limit", &[]) == cpus);
}

#[test]
#[ignore = "needs root and cgroup v1"]
fn a_throttled_broker_names_the_cpu_limit_that_it_has_now() {
    let group = Group::new("cpu");
    let broker = start_in(&group.0, r#"exec "$@""#, "--memory 256M");
    let mut client = broker.client();
    let topic = client.create("t", 1);
    group.set("cpu.cfs_period_us", "50000");
    group.set("cpu.cfs_quota_us", "25000");
    await_cpu_limit(&broker, 0.5);
    assert_eq!(broker.lines_with("a CPU limit of 0.50").len(), 1);

    group.set("cpu.cfs_quota_us", "2000");
    wait_until("the warning", || {
        for _ in 0..20 {
            client.append(&topic, 0, batch(&[&[7; 10_000]]));
        }
        broker.get("/health").1.contains("limit of 0.04 throttles this node")
    });
    group.set("cpu.cfs_quota_us", "40000");
    await_cpu_limit(&broker, 0.8);
    assert!(!broker.lines_with("Raise or remove the limit").is_empty());
    assert!(broker.metrics().sum("ringlog_cpu_throttled_seconds_total", &[]) > 1.0);

    group.set("cpu.cfs_quota_us", "-1");
    wait_until("no limit", || broker.metrics().sum("ringlog_cpu_limit", &[]) != 0.8);
    await_warning(&broker, "throttles this node", false);
}

#[test]
#[ignore = "needs root and cgroup v1"]
fn a_memory_limit_that_is_lowered_too_far_is_reported() {
    let group = Group::new("memory");
    // The broker takes a quarter. It would fill a given `--memory` at once, and then be killed.
    group.set("memory.limit_in_bytes", "4G");
    let broker = start_in(&group.0, r#"exec "$@""#, "--shards 1");
    group.set("memory.limit_in_bytes", "512M");
    await_warning(&broker, "Raise its memory limit to at least 1056 MiB", true);
    group.set("memory.limit_in_bytes", "1056M");
    await_warning(&broker, "memory limit", false);
}

#[test]
#[ignore = "needs root, cgroup v1 and 2 CPUs"]
fn a_cpuset_that_is_cut_is_reported() {
    let group = Group::new("cpuset");
    let of_parent = |file| fs::read_to_string(group.0.with_file_name(file)).unwrap();
    let all = of_parent("cpuset.cpus");
    group.set("cpuset.mems", &of_parent("cpuset.mems"));
    group.set("cpuset.cpus", &all);
    let broker = start_in(&group.0, r#"exec "$@""#, "--shards 2 --memory 256M");
    group.set("cpuset.cpus", &ringlog_shard::placement::allowed_cpus()[0].to_string());
    await_warning(&broker, "cpuset was cut to 1 of the 2 CPUs", true);
    group.set("cpuset.cpus", &all);
    await_warning(&broker, "cpuset", false);
}

#[test]
#[ignore = "needs root and cgroup v1"]
fn another_program_gets_the_spare_memory_of_a_stopped_broker_and_no_record_changes() {
    let group = Group::new("memory");
    group.set("memory.limit_in_bytes", "400M");
    group.set("memory.swappiness", "0");
    let broker = start_in(&group.0, r#"exec "$@""#, "--shards 1");
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let end = spare_memory::fill(&broker, &mut client, &topic, 150);

    // The broker has 100 MiB of its own, so this fits only if Linux takes most of the rest. And it
    // cannot count on the broker's help.
    broker.signal(Signal::STOP).unwrap();
    let join = format!("echo $$ >{}/cgroup.procs", group.0.display());
    let script = format!("{join}; exec dd if=/dev/zero of=/dev/null bs=210M count=1");
    assert!(Command::new("sh").args(["-c", &script]).output().unwrap().status.success());
    broker.signal(Signal::CONT).unwrap();

    spare_memory::check(&mut client, &topic, end - 200..end);
    let misses = || broker.metrics().sum("ringlog_spare_memory_misses_total", &[]);
    wait_until("the count of the lost pages", || misses() > 0.0);
}
