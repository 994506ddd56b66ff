//! `cargo acceptance production`: follows the guide to production, and then a page of defaults and
//! mistakes, on separate machines.
//!
//! Each machine has its own network, host name, `/etc` and processes. The suite's own network
//! namespace is the workstation. The script `machines/machine` makes the machines, and stands in
//! for `ssh` and systemd. The pages are read as in [`crate::documents`].

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, process};

use crate::cluster::sandbox::{self, Sandbox, host, ip};
use crate::documents::{DocumentStep, Terminal, steps_of};

const PAGES: [&str; 2] =
    ["broker/docs/operating/production.md", "broker/tests/acceptance/machines/mistakes.md"];
/// The folder of the script that makes machines, and of its links.
const STAND_INS: &str = "broker/tests/acceptance/machines";
/// The numbers of the machines.
const MACHINES: [u8; 4] = [1, 2, 3, 4];

fn name(number: u8) -> String {
    format!("node-{number}")
}

/// An empty machine on the sandbox's bridge. All its processes end when this is dropped.
struct Machine {
    number: u8,
    folder: PathBuf,
    first_process: Child,
}

impl Machine {
    fn boot(stand_ins: &Path, machines: &Path, number: u8) -> Result<Machine, Failure> {
        let folder = machines.join(name(number));
        fs::create_dir_all(&folder)?;
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--uts", "--pid", "--mount-proc", "--fork"]);
        unshare.arg(stand_ins.join("machine")).arg(name(number)).env("MACHINES", machines);
        let first_process = unshare.stdin(Stdio::piped()).spawn()?;
        let pid = first_process.id().to_string();
        let machine = Machine { number, folder, first_process };
        fs::write(machine.folder.join("pid"), &pid)?;
        eventually(|| Ok(fs::metadata(machine.folder.join("booted"))?))?;

        ip(&format!("link add port{number} type veth peer name eth0 netns {pid}"))?;
        ip(&format!("link set port{number} master switch0 up"))?;
        let address = format!("address add {}/24 dev eth0", host(number));
        for arguments in [&address, "link set eth0 up", "link set lo up"] {
            let inside = ["--target", &pid, "--net", "ip"];
            process::run("nsenter", inside.into_iter().chain(arguments.split(' ')))?;
        }
        Ok(machine)
    }

    /// What the node on this machine has logged, with or without the stand-in for systemd.
    fn log(&self) -> String {
        let read = |file| fs::read_to_string(self.folder.join(file)).unwrap_or_default();
        read("lib/journal") + &read("home/log")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // The kernel removes a namespace's interfaces late, and the next machine needs the name.
        let _ = ip(&format!("link delete port{}", self.number));
        // Waiting closes the process's input first.
        let _ = self.first_process.wait();
    }
}

/// Follows one page on new machines.
fn follow(workspace: &Workspace, page: &str) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "production")?;
    let folder = folder.path();
    let stand_ins = workspace.root().join(STAND_INS);
    let machines = MACHINES.map(|number| Machine::boot(&stand_ins, folder, number));
    let machines = machines.into_iter().collect::<Result<Vec<_>, _>>()?;

    // This is what the pages need of an unpacked release.
    let release = folder.join("release");
    fs::create_dir(&release)?;
    symlink(workspace.binaries().join("ringlog"), release.join("ringlog"))?;
    symlink(workspace.root().join("broker/deploy"), release.join("deploy"))?;
    let mut terminal = Terminal::open_in(&release, &[stand_ins], folder.join("terminal.log"))?;
    terminal.run(&format!("export MACHINES={}", folder.display()), &[])?;

    for step in steps_of(&fs::read_to_string(workspace.root().join(page))?) {
        let DocumentStep::Run(commands, expected) = step else { continue };
        println!("{page}: {}", commands.lines().next().unwrap_or_default());
        if let Err(failure) = terminal.run(&commands, &expected) {
            for machine in &machines {
                println!("The log of {}:\n{}", name(machine.number), process::tail(&machine.log()));
            }
            return Err(failure);
        }
    }
    match machines.iter().find(|machine| machine.log().contains("panicked at")) {
        Some(machine) => Err(format!("a node has panicked:\n{}", machine.log()).into()),
        None => Ok(()),
    }
}

/// Follows both pages.
pub fn run(workspace: &Workspace) -> Result<(), Failure> {
    sandbox::enter(Vec::new())?;
    let _bridge = Sandbox::new()?;
    // The sandbox has put a file of its own in the place of the machine's.
    let names = MACHINES.map(|number| format!("{} {}\n", host(number), name(number)));
    fs::write("/etc/hosts", format!("127.0.0.1 localhost\n{}", names.concat()))?;
    for page in PAGES {
        follow(workspace, page)?;
    }
    println!("All commands did what the pages say.");
    Ok(())
}
