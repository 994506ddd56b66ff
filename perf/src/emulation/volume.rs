//! A cloud volume: a real file system on a loop device, whose file is a [`ThrottledDisk`].
//!
//! Unlike a throttle of cgroup v1, this also slows the kernel's write-back. So it is fair both to a
//! broker that uses the page cache and to one that uses direct I/O.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use ringlog_loadgen::options::parse_amount;
use ringlog_loadgen::report::grouped;
use ringlog_testkit::Failure;
use ringlog_testkit::process::{output_of, run};
use rustix::fs::{Mode, OFlags};

use super::backing::BackingFile;
use super::budget::Budget;
use super::disk::{Pacer, ThrottledDisk};
use super::log::EmulationLog;
use super::{CALIBRATION_TIME, milliseconds, parse_delay, path_of};

/// The memory for unwritten data. At 131 MB/s, it hides a stall of the real disk for 4 s.
const WRITE_BEHIND_BYTES: usize = 512 << 20;

/// These make the loop device merge and split requests as a cloud volume's driver does.
///
/// They outlast a `kill -9`. So `write_cache` is not among them: the device's next user would lose
/// its flushes.
const QUEUE_SETTINGS: [(&str, &str); 3] =
    [("max_sectors_kb", "256"), ("nomerges", "0"), ("scheduler", "none")];

/// The volume's settings. The defaults are those of Amazon's gp3.
#[derive(clap::Args)]
pub struct VolumeOptions {
    /// Mount an emulated cloud volume at this empty folder. Its data is lost at the end
    #[arg(id = "volume", long, value_name = "DIR")]
    pub folder: Option<PathBuf>,
    /// The volume's bytes per second, for reads and writes together
    #[arg(long, requires = "volume", default_value = "131M", value_parser = parse_positive)]
    bandwidth: u64,
    /// The volume's operations per second, of up to 256 KiB each
    #[arg(long, requires = "volume", default_value = "3000", value_parser = parse_positive)]
    iops: u64,
    /// The time that an operation takes on the idle volume
    #[arg(long, requires = "volume", default_value = "1ms", value_parser = parse_delay)]
    latency: Duration,
    /// The volume's file system
    #[arg(long, requires = "volume", default_value = "ext4")]
    file_system: FileSystem,
    /// The volume's size in bytes [default: 3/4 of the real disk's free space]
    #[arg(long, requires = "volume", value_parser = ringlog_wire::text::parse_size)]
    size: Option<u64>,
}

fn parse_positive(text: &str) -> Result<u64, &'static str> {
    let amount = parse_amount(text).ok().filter(|amount| *amount > 0);
    amount.ok_or("expected a positive number such as 3000, 131M or 8G")
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum FileSystem {
    Ext4,
    Xfs,
}

impl FileSystem {
    fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }

    fn format(self, path: &str) -> Result<String, Failure> {
        match self {
            // A lazy initialisation would use the volume's budget during the benchmark.
            Self::Ext4 => run("mkfs.ext4", ["-b4096", "-m0", "-Elazy_itable_init=0", path]),
            Self::Xfs => run("mkfs.xfs", [path]),
        }
    }
}

/// A formatted volume that is ready to be mounted.
pub struct Volume {
    folder: PathBuf,
    device: LoopDevice,
}

impl Volume {
    /// Creates the volume, and moves the calling thread to a private mount namespace.
    ///
    /// # Errors
    /// Fails if `folder` is not empty, or if space, FUSE, loop devices or `mkfs` are missing.
    pub fn create(
        folder: &Path,
        options: &VolumeOptions,
        log: &Arc<EmulationLog>,
    ) -> Result<Self, Failure> {
        fs::create_dir_all(folder)
            .map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
        let folder = folder.canonicalize()?;
        if folder.read_dir()?.next().is_some() {
            return Err(format!("the volume's folder {} is not empty", folder.display()).into());
        }
        let file = create_sparse_file(&folder, options.size)?;
        options.file_system.format(&path_of(&file))?;

        let now = Instant::now();
        let budget = Budget::new(now, options.bandwidth, options.iops);
        let pacer = Arc::new(Mutex::new(Pacer::new(now, budget, options.latency)));
        let size_bytes = file.metadata()?.len();
        let disk = ThrottledDisk {
            size_bytes,
            backing: Arc::new(BackingFile::new(file, WRITE_BEHIND_BYTES)),
            pacer: Arc::clone(&pacer),
            log: Arc::clone(log),
        };
        let device = attach_privately(disk, &folder)?;
        let reads = CALIBRATION_TIME.div_duration_f64(options.latency).clamp(10.0, 1000.0);
        // `mkfs` leaves a hole there, so that the real disk takes no part.
        device.read_blocks(size_bytes / 3, reads as u32)?;
        pacer.lock().unwrap().finish_calibration();

        log.append(&format!(
            "setting emulated volume={} MB/s, {} operations/s, {} ms, {}",
            options.bandwidth as f64 / 1e6,
            grouped(options.iops),
            milliseconds(options.latency),
            options.file_system.name(),
        ));
        log.append(&format!("mount {}", folder.display()));
        Ok(Self { folder, device })
    }

    /// Makes `wrapper` mount the volume in a namespace of its own, and run its further arguments.
    pub fn add_mount(&self, wrapper: &mut Command) {
        let script = r#"mount "$1" "$2" && shift 2 && exec "$@""#;
        wrapper.args(["unshare", "--mount", "sh", "-c", script, "perf"]);
        wrapper.arg(&self.device.path).arg(&self.folder);
    }
}

/// Creates a file without a name on the disk of `folder`, for direct I/O.
fn create_sparse_file(folder: &Path, size_bytes: Option<u64>) -> Result<File, Failure> {
    let space = rustix::fs::statvfs(folder)?;
    let free_bytes = space.f_bavail * space.f_frsize;
    let size_bytes = size_bytes.unwrap_or(free_bytes / 4 * 3);
    if size_bytes > free_bytes {
        return Err(format!("--size exceeds the {} free bytes", grouped(free_bytes)).into());
    }
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::DIRECT | OFlags::CLOEXEC;
    let file = rustix::fs::open(folder, flags, Mode::RUSR | Mode::WUSR)
        .map_err(|error| format!("cannot use direct I/O in {}: {error}", folder.display()))?;
    rustix::fs::ftruncate(&file, size_bytes / 4096 * 4096)?;
    Ok(file.into())
}

/// Puts a loop device over `disk`, which needs a path in `folder` until the device has opened it.
fn attach_privately(disk: ThrottledDisk, folder: &Path) -> Result<LoopDevice, Failure> {
    unshare(CloneFlags::CLONE_NEWNS)
        .map_err(|error| format!("the emulated volume needs a mount namespace: {error}"))?;
    run("mount", ["--make-rslave", "/"])?;
    output_of(Command::new("mount").args(["-t", "tmpfs", "tmpfs"]).arg(folder))?;
    let path = folder.join("emulated-volume");
    File::create(&path)?;
    disk.serve(&path)?;
    let device = LoopDevice::attach(&path)?;
    output_of(Command::new("umount").arg("--lazy").arg(folder))?;
    Ok(device)
}

/// A loop device that detaches itself when it is neither open nor mounted.
///
/// Only other processes may read it or have it mounted. After a `kill -9`, this one would wait
/// forever for replies from its own dead threads.
struct LoopDevice {
    path: String,
    _kept_open: File,
    old_settings: Vec<(PathBuf, String)>,
}

impl LoopDevice {
    fn attach(file: &Path) -> Result<Self, Failure> {
        File::open("/dev/loop-control")
            .map_err(|error| format!("the emulated volume needs loop devices: {error}"))?;
        let arguments = ["--find", "--show", "--direct-io=on"];
        let path = output_of(Command::new("losetup").args(arguments).arg(file))?.trim().to_owned();
        let opened = File::open(&path);
        // The kernel postpones this while the device is open.
        run("losetup", ["--detach", &path])?;

        let queue = Path::new("/sys/block").join(path.trim_start_matches("/dev/")).join("queue");
        let mut device = Self { path, _kept_open: opened?, old_settings: Vec::new() };
        for (name, value) in QUEUE_SETTINGS {
            let setting = queue.join(name);
            let text = fs::read_to_string(&setting)?;
            // A list of choices has the current one in brackets.
            let old = text.split(['[', ']']).nth(1).unwrap_or(&text);
            fs::write(&setting, value)
                .map_err(|error| format!("cannot set {}: {error}", setting.display()))?;
            device.old_settings.push((setting, old.into()));
        }
        Ok(device)
    }

    /// Reads blocks of 4 KiB from a byte offset, one at a time and with real-time priority.
    fn read_blocks(&self, offset: u64, count: u32) -> Result<(), Failure> {
        let mut command = Command::new("chrt");
        command.args(["--fifo", "1", "dd", "bs=4096", "iflag=direct", "of=/dev/null"]);
        command.arg(format!("if={}", self.path));
        command.args([format!("skip={}", offset / 4096), format!("count={count}")]);
        output_of(&mut command).map(drop)
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        for (setting, value) in &self.old_settings {
            let _ = fs::write(setting, value);
        }
    }
}
