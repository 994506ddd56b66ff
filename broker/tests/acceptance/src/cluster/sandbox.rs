//! A network and disks into which faults can be injected.
//!
//! Invariant: the machine's own interfaces, packet filter and mounts are never touched. A suite
//! first moves into its own network and mount namespaces, which the kernel removes even if it
//! crashes. Inside them, clients and controllers use a bridge. Each broker has its own network
//! namespace attached to that bridge, and an ext4 file system on a loop device. A limit on CPU
//! time or on writes needs a control group of the machine, which exists only during that fault.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::Read;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ringlog_testkit::{Failure, process};

use super::cable::{self, PeerNetwork};
use super::harness::require;

/// The environment variable that names a suite's original network namespace, set when it leaves.
const OUTER_NAMESPACE: &str = "PERF_OUTER_NAMESPACE";
/// The size of a broker's disk, which is a sparse file.
const DISK_BYTES: u64 = 16 << 30;
/// The file that stands in for `/etc/hosts`. It is on the sandbox's own tmpfs.
const HOSTS: &str = "/run/netns/hosts";
/// The smallest CPU quota that Linux accepts.
const QUOTA_MIN: Duration = Duration::from_millis(1);
/// The last byte of the clients' address.
pub const CLIENTS: u8 = 254;

/// The address of a node.
pub fn host(id: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 92, 0, id)
}

/// The name of a broker's second address, which [`Sandbox::set_named_address`] can change.
pub fn name(id: u8) -> String {
    format!("node-{id}.ringlog.test")
}

fn is_entered() -> Result<bool, Failure> {
    let current = fs::read_link("/proc/self/ns/net")?;
    Ok(std::env::var_os(OUTER_NAMESPACE).is_some_and(|outer| outer != current))
}

/// Re-executes this program in new namespaces, unless it is already in them. There is no outside
/// network afterwards, so download everything first. The program gets the further variables of
/// `environment`.
pub fn enter(environment: Vec<(&str, PathBuf)>) -> Result<(), Failure> {
    if is_entered()? {
        return ip("link set lo up");
    }
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount"]).arg(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1));
    command.envs(environment).env(OUTER_NAMESPACE, fs::read_link("/proc/self/ns/net")?);
    Err(format!("cannot run unshare: {}", command.exec()).into())
}

/// Runs `ip` with these words.
pub fn ip(arguments: &str) -> Result<(), Failure> {
    process::run("ip", arguments.split(' ')).map(drop)
}

/// Makes the interface `name` for a virtual machine's network card, and gives this side of it an
/// `address` with its prefix length. To be called after [`enter`].
pub fn add_tap(name: &str, address: &str) -> Result<(), Failure> {
    assert!(is_entered()?, "refusing to change the host's network: call `enter` first");
    ip(&format!("tuntap add {name} mode tap"))?;
    ip(&format!("address add {address} dev {name}"))?;
    ip(&format!("link set {name} up"))
}

/// The kinds of file system that a [`Disk`] can have.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum FileSystem {
    Ext4,
    /// Needs xfsprogs
    Xfs,
}

impl fmt::Display for FileSystem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            FileSystem::Ext4 => "ext4",
            FileSystem::Xfs => "xfs",
        })
    }
}

/// The mount point of a file system on a loop device.
pub struct Disk(PathBuf, FileSystem);

impl Disk {
    /// Makes an ext4 of this size, and mounts it at `path`. To be called after [`enter`].
    pub fn mount(path: &Path, bytes: u64) -> Result<Self, Failure> {
        Disk::mount_as(FileSystem::Ext4, path, bytes)
    }

    /// Like [`Disk::mount`], with any kind of file system.
    pub fn mount_as(file_system: FileSystem, path: &Path, bytes: u64) -> Result<Self, Failure> {
        assert!(is_entered()?, "refusing to change the host's mounts: call `enter` first");
        let disk = Self(path.into(), file_system);
        File::create(disk.image())?.set_len(bytes)?;
        fs::create_dir_all(path)?;
        let options: &[&str] = match file_system {
            // Without `-b`, a small file system gets blocks of 1 KiB, as no broker's disk has.
            FileSystem::Ext4 => &["-q", "-b", "4096", "-E", "lazy_journal_init"],
            FileSystem::Xfs => &["-q"],
        };
        let mut mkfs = Command::new(format!("mkfs.{file_system}"));
        process::output_of(mkfs.args(options).arg(disk.image()))?;
        disk.attach().map(|()| disk)
    }

    /// The file that the loop device reads and writes.
    fn image(&self) -> PathBuf {
        self.0.with_extension("image")
    }

    fn attach(&self) -> Result<(), Failure> {
        let options = match self.1 {
            FileSystem::Ext4 => "loop,noinit_itable",
            FileSystem::Xfs => "loop",
        };
        let mut mount = Command::new("mount");
        process::output_of(mount.args(["-o", options]).arg(self.image()).arg(&self.0)).map(drop)
    }

    /// Lets the device answer each write with an error. Its file must lie on an ext4.
    pub fn refuse_writes(&self) -> Result<Held, Failure> {
        Held::begin(r#"chattr +i "$0""#, r#"chattr -i "$0""#, &self.image())
    }

    /// Flushes the file system, and returns the bytes that the device has been given so far.
    pub fn written_bytes(&self) -> Result<u64, Failure> {
        const SECTOR_BYTES: u64 = 512;
        process::output_of(Command::new("sync").arg("--file-system").arg(&self.0))?;
        let counts = fs::read_to_string(format!("/sys/dev/block/{}/stat", self.device()?))?;
        let sectors = counts.split_whitespace().nth(6).ok_or("the device counts no sectors")?;
        Ok(sectors.parse::<u64>()? * SECTOR_BYTES)
    }

    /// Stops the file system without a flush, so that it loses what a power cut would take.
    pub fn cut_power(&self) -> Result<(), Failure> {
        process::shut_down_file_system(&self.0)
    }

    /// Brings the file system back after [`Disk::cut_power`].
    pub fn mount_again(&self) -> Result<(), Failure> {
        // The ring of a killed process keeps its files open for a moment.
        ringlog_testkit::eventually(|| process::output_of(Command::new("umount").arg(&self.0)))?;
        self.attach()
    }

    /// Blocks all writes to the disk, buffered and direct ones alike.
    pub fn freeze(&self) -> Result<Held, Failure> {
        Held::begin(r#"fsfreeze --freeze "$0""#, r#"fsfreeze --unfreeze "$0""#, &self.0)
    }

    /// The number of the disk's device, as `major:minor`.
    pub fn device(&self) -> Result<String, Failure> {
        let number = process::output_of(Command::new("mountpoint").arg("--fs-devno").arg(&self.0))?;
        Ok(number.trim().into())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = process::output_of(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

/// A fault that lasts until this value is dropped. A shell in a process group of its own ends the
/// fault when its input closes, so that also happens if the suite is interrupted.
pub struct Held(Child);

impl Held {
    /// Runs the script `begin`, and later the script `end`. Both get `argument` as `$0`.
    fn begin(begin: &str, end: &str, argument: &Path) -> Result<Self, Failure> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{begin} && echo && read _; {end}")).arg(argument);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let mut held = Self(shell.spawn()?);
        let output = held.0.stdout.as_mut().expect("the output is piped");
        output.read_exact(&mut [0]).map_err(|_| format!("this has failed: {begin}"))?;
        Ok(held)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        // Waiting closes the shell's input first.
        let _ = self.0.wait();
    }
}

/// Limits a process to 5 ms of CPU time in every 200 ms, as a container's quota does.
pub fn starve(pid: u32) -> Result<Held, Failure> {
    limit_cpu(pid, Duration::from_millis(5), Duration::from_millis(200))
}

/// Limits a process to a `quota` of CPU time in every `period`.
pub fn limit_cpu(pid: u32, quota: Duration, period: Duration) -> Result<Held, Failure> {
    let version_2 = format!("echo {} {} >$0/cpu.max", quota.as_micros(), period.as_micros());
    confine(pid, "cpu", &set_cpu_quota(quota, period), &version_2)
}

/// Like [`limit_cpu`], for one thread. That needs version 1 of control groups.
pub fn limit_thread(thread: u32, quota: Duration, period: Duration) -> Result<Held, Failure> {
    let root = Path::new("/sys/fs/cgroup/cpu");
    require(root.join("tasks").exists(), "a thread's own CPU limit needs cgroup v1")?;
    Held::begin(
        &format!("mkdir $0 && {} && echo {thread} >$0/tasks", set_cpu_quota(quota, period)),
        // Threads that the limited one has started are in its group too.
        "for task in $(cat $0/tasks); do echo $task 2>/dev/null >$0/../tasks; done; rmdir $0",
        &root.join(format!("ringlog-perf-{thread}")),
    )
}

/// The script that sets the CPU limit of the group `$0`, in version 1 of control groups.
fn set_cpu_quota(quota: Duration, period: Duration) -> String {
    // A fast machine needs so little time for a load that the quota can be below Linux's minimum.
    let stretch = QUOTA_MIN.div_duration_f64(quota).max(1.0);
    let (quota, period) = (quota.max(QUOTA_MIN).as_micros(), period.mul_f64(stretch).as_micros());
    format!("echo {period} >$0/cpu.cfs_period_us && echo {quota} >$0/cpu.cfs_quota_us")
}

/// Limits the rate at which a process writes to each of the disks.
pub fn throttle_writes(pid: u32, disks: &[Disk], bytes_per_second: u64) -> Result<Held, Failure> {
    let devices = disks.iter().map(Disk::device).collect::<Result<Vec<_>, _>>()?.join(" ");
    let for_each = |limit| format!("for device in {devices}; do echo $device {limit}; done");
    let version_1 = for_each(format!("{bytes_per_second} >$0/blkio.throttle.write_bps_device"));
    confine(pid, "blkio", &version_1, &for_each(format!("wbps={bytes_per_second} >$0/io.max")))
}

/// Moves a process into a new control group. One of the two scripts sets the limits of that group,
/// whose folder is `$0`. Version 1 of control groups has a hierarchy for each `controller`, and
/// version 2 has one for all.
fn confine(pid: u32, controller: &str, version_1: &str, version_2: &str) -> Result<Held, Failure> {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    let group_of = |controller: &str| {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|it| it == controller).then_some(path)
        })
    };
    let (root, former, limit) = match group_of(controller) {
        Some(former) => (format!("/sys/fs/cgroup/{controller}"), former, version_1),
        None => ("/sys/fs/cgroup".into(), group_of("").unwrap_or("/"), version_2),
    };
    Held::begin(
        &format!("mkdir $0 && {limit} && echo {pid} >$0/cgroup.procs"),
        // The process may have been killed meanwhile.
        &format!("echo {pid} 2>/dev/null >'{root}{former}/cgroup.procs'; rmdir $0"),
        &Path::new(&root).join(format!("ringlog-perf-{pid}")),
    )
}

/// The bridge, and the brokers' namespaces and disks.
pub struct Sandbox {
    /// The disks by broker id.
    disks: BTreeMap<u8, Disk>,
    /// The address that each broker's [`name`] stands for.
    named: BTreeMap<u8, Ipv4Addr>,
    /// The machine's own `/etc/hosts`.
    machine_hosts: String,
}

impl Sandbox {
    /// Makes the bridge. To be called after [`enter`].
    pub fn new() -> Result<Self, Failure> {
        assert!(is_entered()?, "refusing to change the host's network: call `enter` first");
        fs::create_dir_all("/run/netns")?;
        process::run("mount", ["-t", "tmpfs", "tmpfs", "/run/netns"])?;
        ip("link add switch0 address 02:00:00:00:00:01 type bridge")?;
        ip(&format!("address add {}/24 dev switch0", host(CLIENTS)))?;
        ip("link set switch0 up")?;
        let machine_hosts = fs::read_to_string("/etc/hosts")?;
        process::write_file(Path::new(HOSTS), machine_hosts.as_bytes())?;
        process::run("mount", ["--bind", HOSTS, "/etc/hosts"])?;
        Ok(Self { disks: BTreeMap::new(), named: BTreeMap::new(), machine_hosts })
    }

    /// Adds a controller's address to the bridge.
    pub fn add_controller(&self, id: u8) -> Result<(), Failure> {
        ip(&format!("address add {}/24 dev switch0", host(id)))
    }

    /// Makes a broker's namespace, and mounts its disk at `disk`.
    pub fn add_broker(
        &mut self,
        id: u8,
        disk: &Path,
        network: Option<PeerNetwork>,
    ) -> Result<(), Failure> {
        ip(&format!("netns add broker{id}"))?;
        if let Some(network) = network {
            cable::connect(&format!("port{id}"), "eth0", network)?;
            ip(&format!("link set eth0 netns broker{id}"))?;
        } else {
            ip(&format!("link add port{id} type veth peer name eth0 netns broker{id}"))?;
        }
        ip(&format!("link set port{id} master switch0 up"))?;
        ip(&format!("-n broker{id} address add {}/24 dev eth0", host(id)))?;
        ip(&format!("-n broker{id} link set eth0 up"))?;
        ip(&format!("-n broker{id} link set lo up"))?;
        self.disks.insert(id, Disk::mount(disk, DISK_BYTES)?);
        self.set_named_address(id, Ipv4Addr::new(10, 92, 1, id))
    }

    /// The address that a broker's [`name`] stands for.
    pub fn named_address(&self, id: u8) -> Ipv4Addr {
        self.named[&id]
    }

    /// The next address after a broker's named one that no broker has.
    pub fn unused_address(&self, id: u8) -> Ipv4Addr {
        let [.., last] = self.named[&id].octets();
        let mut all = (last..CLIENTS).chain(1..last).map(|it| Ipv4Addr::new(10, 92, 1, it));
        all.find(|it| !self.named.values().any(|used| used == it)).expect("brokers are few")
    }

    /// Moves a broker's [`name`] to another address, as Kubernetes does when it replaces a pod.
    pub fn set_named_address(&mut self, id: u8, address: Ipv4Addr) -> Result<(), Failure> {
        if let Some(former) = self.named.insert(id, address) {
            ip(&format!("-n broker{id} address delete {former}/24 dev eth0"))?;
        }
        ip(&format!("-n broker{id} address add {address}/24 dev eth0"))?;
        let mut hosts = String::new();
        for (id, its_address) in &self.named {
            ip(&format!("-n broker{id} neighbour flush to {address}"))?;
            hosts += &format!("{its_address} {}\n", name(*id));
        }
        process::write_file(Path::new(HOSTS), (hosts + &self.machine_hosts).as_bytes())
    }

    /// Both addresses of a broker, as a set of nftables.
    pub fn addresses(&self, id: u8) -> String {
        format!("{{ {}, {} }}", host(id), self.named[&id])
    }

    /// The prefix that runs a command in a broker's network namespace, without forking.
    pub fn command_prefix(&self, id: u8) -> Vec<String> {
        vec!["nsenter".into(), format!("--net=/run/netns/broker{id}")]
    }

    /// For `duration`, makes the bridge drop packets that match any of the nftables expressions.
    pub fn drop_packets(&self, matches: &[String], duration: Duration) -> Result<(), Failure> {
        self.drop_packets_during(matches, || {
            std::thread::sleep(duration);
            Ok(())
        })
    }

    /// Like [`Sandbox::drop_packets`], for as long as `action` takes.
    pub fn drop_packets_during(
        &self,
        matches: &[String],
        action: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let rules: String = matches.iter().map(|it| format!("{it} drop; ")).collect();
        let chains = ["input", "forward", "output"].map(|hook| {
            format!("chain {hook} {{ type filter hook {hook} priority 0; {rules} }}; ")
        });
        process::run("nft", [format!("table bridge faults {{ {} }}", chains.concat())])?;
        let outcome = action();
        process::run("nft", ["delete table bridge faults"])?;
        outcome
    }

    /// A broker's disk.
    pub fn disk(&self, id: u8) -> &Disk {
        &self.disks[&id]
    }

    /// Blocks all writes to a broker's disk.
    pub fn freeze_disk(&self, id: u8) -> Result<Held, Failure> {
        self.disks[&id].freeze()
    }

    /// Takes all free space of a broker's disk.
    pub fn fill_disk(&self, id: u8) -> Result<Held, Failure> {
        // The call fails for lack of space, but ext4 keeps what it has allocated until then.
        let fill = format!(r#"! fallocate --length {DISK_BYTES} "$0" 2>/dev/null && test -s "$0""#);
        Held::begin(&fill, r#"rm "$0""#, &self.disks[&id].0.join("ballast"))
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        for id in self.disks.keys() {
            let _ = ip(&format!("link delete port{id}"));
            let _ = ip(&format!("netns delete broker{id}"));
        }
        let _ = ip("link delete switch0");
        let _ = process::run("umount", ["/etc/hosts"]);
    }
}
