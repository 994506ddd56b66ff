//! `cargo acceptance devices`: kills a loaded broker in a virtual machine whose disks checksum
//! their writes, and tests zero-copy sends through its network [`card`]. The machine has Debian's
//! kernel, and `broker/tests/vm` has its scripts.
//!
//! The machine is emulated, so times mean nothing here. Its disk is throttled, which keeps writes
//! in flight while appends go on, and while the broker is killed.

mod card;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use fastrand::Rng;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::process::{self, Subprocess};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, free_ports, http};

use crate::cluster::harness::{require, words};
use crate::cluster::sandbox;
use crate::crash::{Load, buffered_bytes};
use crate::prober::Prober;
use crate::promises::Promises;

const DISK_BYTES: u64 = 4 << 30;
/// The address that `vm/init.sh` gives the machine.
const GUEST_IP: [u8; 4] = [10, 0, 2, 15];
const PARTITIONS: u32 = 6;
/// The messages of each producer in a second.
const RATE: u32 = 500;
/// What the kernel logs, in lower case, when a device or a file system rejects a block.
const COMPLAINTS: [&str; 4] = ["i/o error", "protection error", "checksum failed", "csum failed"];

/// The options of `cargo acceptance devices`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The devices to try
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "nvme,integrity-ext4,integrity-xfs,btrfs,card"
    )]
    parts: Vec<Device>,
    /// How many times the broker is killed on each disk
    #[arg(long, default_value_t = 24)]
    kills: u32,
    /// Seed for the times of the kills, and for the fetches
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Emulate an ARM64 machine, and run this build of ringlog in it
    #[arg(long, value_name = "PROGRAM")]
    arm64: Option<PathBuf>,
}

/// What differs between the emulated machines.
struct Architecture {
    debian_name: &'static str,
    /// The emulator's command. It connects the character device `control` to a serial port.
    emulator: &'static str,
    /// The kernel's parameters that name the two serial ports.
    serial_ports: &'static str,
}

const X86_64: Architecture = Architecture {
    debian_name: "amd64",
    emulator: "qemu-system-x86_64 -cpu max -device isa-serial,chardev=control,index=1",
    serial_ports: "console=ttyS0 CONTROL=ttyS1",
};

/// It has two cores, so that two shards exchange messages.
const ARM64: Architecture = Architecture {
    debian_name: "arm64",
    emulator: "qemu-system-aarch64 -machine virt -cpu neoverse-n1 -smp 2 \
               -device pci-serial,chardev=control",
    serial_ports: "console=ttyAMA0 CONTROL=ttyS0",
};

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Device {
    /// ext4 on NVMe with protection information
    Nvme,
    /// ext4 on dm-integrity
    IntegrityExt4,
    /// XFS on dm-integrity
    IntegrityXfs,
    /// btrfs, which has checksums of its own
    Btrfs,
    /// A network card that sends without a copy, with lost packets and resets (needs root)
    Card,
}

impl Device {
    /// The name by which `vm/init.sh` knows the device.
    fn name(self) -> &'static str {
        match self {
            Device::Nvme => "nvme",
            Device::IntegrityExt4 => "integrity-ext4",
            Device::IntegrityXfs => "integrity-xfs",
            Device::Btrfs => "btrfs",
            Device::Card => "card",
        }
    }
}

/// Runs the parts. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let has_card = arguments.parts.contains(&Device::Card);
    require(!has_card || arguments.arm64.is_none(), "--arm64 needs --parts without card")?;
    let architecture = if arguments.arm64.is_some() { &ARM64 } else { &X86_64 };
    let debian = workspace.cache().join(format!("debian-{}", architecture.debian_name));
    let mut download = Command::new(workspace.root().join("broker/tests/vm/download.sh"));
    process::output_of(download.arg(architecture.debian_name).arg(&debian))?;
    if has_card {
        sandbox::enter(Vec::new())?;
    }
    let image = TemporaryFolder::new(workspace.work(), "devices")?;
    let mut build = Command::new(workspace.root().join("broker/tests/vm/build.sh"));
    let ringlog = arguments.arm64.clone().unwrap_or_else(|| workspace.binaries().join("ringlog"));
    build.arg(debian).arg(ringlog).arg(image.path());
    let mut promises = Promises::default();
    promises.note("kernel", process::output_of(&mut build)?.trim().into());
    for device in &arguments.parts {
        promises.part = device.name();
        let folder = TemporaryFolder::new(workspace.work(), device.name())?;
        let mut guest = Guest::boot(architecture, image.path(), folder.path(), *device)?;
        let outcome = if *device == Device::Card {
            card::run(&guest, arguments.seed, &mut promises)
                .map_err(|why| guest.emulator.failure(&format!("has failed: {why}")))
        } else {
            kill_under_load(workspace, &mut guest, folder.path(), arguments, &mut promises)
        };

        let console = guest.emulator.log_text().to_lowercase();
        let count = |text: &str| console.matches(text).count() as u64;
        promises.exactly("rejected blocks", COMPLAINTS.map(count).iter().sum(), 0);
        promises.note("waits for late writes", count("waiting for the last writes").to_string());
        outcome?;
        guest.emulator.kill()?;
    }
    promises.report(workspace, &Machine::read(workspace)?, "devices")
}

fn kill_under_load(
    workspace: &Workspace,
    guest: &mut Guest,
    folder: &Path,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let mut random = Rng::with_seed(arguments.seed);
    let mut load = Load::create(workspace, guest.broker, folder, PARTITIONS)?;
    load.rate = RATE;
    let prober = Prober::start(&[guest.broker], vec![guest.http], None)?;
    let mut backlogs = 0.0;
    for _ in 0..arguments.kills {
        load.keep_producing(Duration::from_millis(random.u64(2000..4000)))?;
        backlogs += f64::from(buffered_bytes(guest.http)? > 0.0);
        guest.kill_and_restart()?;
        load.await_serving(&mut guest.emulator)?;
    }
    load.finish(guest.emulator.output())?;
    promises.at_least("kills after a backlog", backlogs, 1.0, "kills");
    prober.finish(promises)
}

/// A virtual machine with a broker.
struct Guest {
    /// Its log has the kernel's and the broker's lines.
    emulator: Subprocess,
    broker: SocketAddr,
    http: SocketAddr,
    /// The second serial port.
    control: SocketAddr,
}

impl Guest {
    /// Starts the machine from the files in `image`, and waits for its broker.
    fn boot(
        architecture: &Architecture,
        image: &Path,
        folder: &Path,
        device: Device,
    ) -> Result<Guest, Failure> {
        File::create(folder.join("disk"))?.set_len(DISK_BYTES)?;
        for name in ["kernel", "initramfs"] {
            fs::hard_link(image.join(name), folder.join(name))?;
        }
        let [mut broker, mut http, control] = [1; 3].map(free_ports);
        let network = if device == Device::Card {
            // QEMU's user network is a proxy, whose buffers would take whole replies.
            sandbox::add_tap("tap0", "10.0.2.2/24")?;
            broker = (GUEST_IP, 9092).into();
            http = (GUEST_IP, 8080).into();
            "tap,model=vmxnet3,ifname=tap0,script=no,downscript=no".into()
        } else {
            format!(
                "user,model=virtio,restrict=on,hostfwd=tcp:{broker}-:9092,hostfwd=tcp:{http}-:8080"
            )
        };
        let host = control.ip();
        let port = control.port();
        let protection = if device == Device::Nvme { ",ms=8,pi=1" } else { "" };
        let hardware = format!(
            "-accel tcg -m 1G -display none -no-reboot -kernel kernel -initrd initramfs \
             -serial stdio -chardev socket,id=control,host={host},port={port},server=on,wait=off \
             -drive id=d,file=disk,if=none,format=raw,cache=unsafe,throttling.iops-write=500 \
             -device nvme,serial=1 -device nvme-ns,drive=d{protection} -nic {network}"
        );
        let parameters = format!(
            "{} loglevel=5 panic=-1 DEVICE={} PORT={}",
            architecture.serial_ports,
            device.name(),
            broker.port()
        );
        let mut command = process::tethered("");
        command.current_dir(folder).args(words(architecture.emulator)).args(words(&hardware));
        command.args(["-append", &parameters]);
        let log = folder.join("console.log");
        let emulator = Subprocess::spawn("the virtual machine", &mut command, &log, &log)?;
        let mut guest = Guest { emulator, broker, http, control };
        guest.await_ready()?;
        Ok(guest)
    }

    /// Sends a line to `vm/init.sh`, and returns its answer.
    fn ask(&self, line: &str) -> Result<String, Failure> {
        let mut control = TcpStream::connect(self.control)?;
        control.set_read_timeout(Some(Duration::from_secs(120)))?;
        writeln!(control, "{line}")?;
        let mut answer = String::new();
        BufReader::new(control).read_line(&mut answer)?;
        Ok(answer.trim().into())
    }

    fn kill_and_restart(&mut self) -> Result<(), Failure> {
        // A shell reports SIGKILL as 128 + 9.
        if self.ask("kill")? != "137" {
            return Err(self.emulator.failure("has a broker that ended by itself"));
        }
        self.await_ready()
    }

    fn await_ready(&mut self) -> Result<(), Failure> {
        self.emulator.wait_for(Duration::from_millis(200), || {
            let (status, _) = http::get_within(self.http, "/ready", Duration::from_secs(3))?;
            require(status == 200, "the broker is not ready")
        })
    }
}
