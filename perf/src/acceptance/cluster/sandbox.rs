//! A network and disks into which faults can be injected.
//!
//! Invariant: the machine's own interfaces, packet filter and mounts are never touched. `perf`
//! first moves into its own network and mount namespaces, which the kernel removes even if `perf`
//! crashes. Inside them, clients and controllers use a bridge. Each broker has its own network
//! namespace attached to that bridge, and an ext4 file system on a loop device.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::Failure;
use crate::process;

/// The environment variable that names `perf`'s original network namespace, set when it leaves.
const OUTER_NAMESPACE: &str = "PERF_OUTER_NAMESPACE";
/// The size of a broker's disk, which is a sparse file.
const DISK_BYTES: u64 = 16 << 30;
/// The last byte of the clients' address.
pub const CLIENTS: u8 = 254;

/// The address of a node.
pub fn host(id: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 92, 0, id)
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

fn ip(arguments: &str) -> Result<(), Failure> {
    process::run("ip", arguments.split(' ')).map(drop)
}

/// The mount point of an ext4 file system on a loop device.
pub struct Disk(PathBuf);

impl Disk {
    /// Makes a file system of this size, and mounts it at `path`. To be called after [`enter`].
    pub fn mount(path: &Path, bytes: u64) -> Result<Self, Failure> {
        assert!(is_entered()?, "refusing to change the host's mounts: call `enter` first");
        let image = path.with_extension("ext4");
        File::create(&image)?.set_len(bytes)?;
        fs::create_dir_all(path)?;
        // Without `-b`, a small file system gets blocks of 1 KiB, as no broker's disk has.
        let options = ["-q", "-b", "4096", "-E", "lazy_journal_init"];
        process::output_of(Command::new("mkfs.ext4").args(options).arg(&image))?;
        process::output_of(
            Command::new("mount").args(["-o", "loop,noinit_itable"]).arg(&image).arg(path),
        )?;
        Ok(Self(path.into()))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = process::output_of(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

/// The bridge, and the brokers' namespaces and disks.
pub struct Sandbox {
    /// The disks by broker id.
    disks: BTreeMap<u8, Disk>,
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
        Ok(Self { disks: BTreeMap::new() })
    }

    /// Adds a controller's address to the bridge.
    pub fn add_controller(&self, id: u8) -> Result<(), Failure> {
        ip(&format!("address add {}/24 dev switch0", host(id)))
    }

    /// Makes a broker's namespace, and mounts its disk at `disk`.
    pub fn add_broker(&mut self, id: u8, disk: &Path) -> Result<(), Failure> {
        ip(&format!("netns add broker{id}"))?;
        ip(&format!("link add port{id} type veth peer name eth0 netns broker{id}"))?;
        ip(&format!("link set port{id} master switch0 up"))?;
        ip(&format!("-n broker{id} address add {}/24 dev eth0", host(id)))?;
        ip(&format!("-n broker{id} link set eth0 up"))?;
        ip(&format!("-n broker{id} link set lo up"))?;
        self.disks.insert(id, Disk::mount(disk, DISK_BYTES)?);
        Ok(())
    }

    /// The prefix that runs a command in a broker's network namespace, without forking.
    pub fn command_prefix(&self, id: u8) -> Vec<String> {
        vec!["nsenter".into(), format!("--net=/run/netns/broker{id}")]
    }

    /// For `duration`, makes the bridge drop packets that match any of the nftables expressions.
    pub fn drop_packets(&self, matches: &[String], duration: Duration) -> Result<(), Failure> {
        let rules: String = matches.iter().map(|it| format!("{it} drop; ")).collect();
        let chains = ["input", "forward", "output"].map(|hook| {
            format!("chain {hook} {{ type filter hook {hook} priority 0; {rules} }}; ")
        });
        process::run("nft", [format!("table bridge faults {{ {} }}", chains.concat())])?;
        std::thread::sleep(duration);
        process::run("nft", ["delete table bridge faults"]).map(drop)
    }

    /// Blocks all writes to a broker's disk for this long, buffered and direct ones alike.
    pub fn stall_disk(&self, id: u8, duration: Duration) -> Result<(), Failure> {
        // In a process group of its own, the shell thaws the disk even if `perf` is interrupted.
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"fsfreeze --freeze "$0" && sleep "$1" && fsfreeze --unfreeze "$0""#]);
        shell.arg(&self.disks[&id].0).arg(duration.as_secs_f64().to_string());
        process::output_of(shell.process_group(0)).map(drop)
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        for id in self.disks.keys() {
            let _ = ip(&format!("link delete port{id}"));
            let _ = ip(&format!("netns delete broker{id}"));
        }
        let _ = ip("link delete switch0");
    }
}
