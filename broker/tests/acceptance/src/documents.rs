//! `cargo acceptance documents`: runs every command of the README and of three guides, and
//! compares the output with what the pages show.
//!
//! The suite reads a page as a person would:
//!
//! - It types each `sh` block, and each `$` line of a `console` block, into one shell. Every
//!   command must succeed. A comparison may also end without a verdict, as on a busy machine.
//! - The other lines of a `console` block, and a following `text` block, must appear in the output.
//!   A `…` stands for any text.
//! - A command in [`SERVERS`] keeps its terminal until the page says "Ctrl-C".
//! - Where the page says "new terminal", the suite waits for the shell's jobs and opens another.
//!
//! With `--binaries`, the `cargo` commands are not run: those programs stand in for their results.
//! Without `--binaries`, the pages
//! run unchanged in a fresh clone. They use fixed ports, such as 9092.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, process};

const PAGES: [&str; 4] = [
    "README.md",
    "broker/docs/starting/getting-started.md",
    "broker/docs/operating/security.md",
    "broker/docs/starting/schema-registry.md",
];
/// The commands that run in the foreground until Ctrl-C, beside `ringlog local`.
const SERVERS: [&str; 2] = ["cargo run --release", "ringlog"];
/// Stands in for `cargo` under `--binaries`.
const CARGO: &str = "#!/bin/bash
case $1 in
run) exec target/release/ringlog ;;
esac
";
/// The exit code of a comparison that has no verdict.
const NO_VERDICT: u8 = 3;
/// The shell prints this line after each block.
const BLOCK_DONE: &str = "-- the block is done --";
/// How long one block may take. This only ends a run that hangs; a block can include a full build.
const BLOCK_TIME_MAX: Duration = Duration::from_secs(3600);

/// One thing that a page tells its reader to do.
#[derive(Debug, PartialEq)]
pub enum DocumentStep {
    /// Commands, and the lines that they must print.
    Run(String, Vec<String>),
    Interrupt,
    NewTerminal,
}

fn is_server(commands: &str) -> bool {
    let command = commands.trim_start_matches("target/release/");
    SERVERS.contains(&command) || command.starts_with("ringlog local ")
}

pub fn steps_of(page: &str) -> Vec<DocumentStep> {
    let mut steps = Vec::new();
    for (index, part) in page.split("```").enumerate() {
        let (language, body) = part.split_once('\n').unwrap_or_default();
        if index % 2 == 0 {
            steps.extend(part.contains("Ctrl-C").then_some(DocumentStep::Interrupt));
            steps.extend(part.contains("new terminal").then_some(DocumentStep::NewTerminal));
        } else if language == "sh" {
            steps.push(DocumentStep::Run(body.trim().into(), Vec::new()));
        } else {
            for line in body.lines() {
                match (line.strip_prefix("$ "), steps.last_mut()) {
                    (Some(command), _) => steps.push(DocumentStep::Run(command.into(), Vec::new())),
                    (None, Some(DocumentStep::Run(_, expected))) => expected.push(line.into()),
                    (None, _) => {}
                }
            }
        }
    }
    steps
}

/// The first expected line that `output` lacks. Runs of spaces count as one.
fn first_missing<'a>(output: &str, expected: &'a [String]) -> Option<&'a String> {
    let squeeze = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let lines: Vec<String> = output.lines().map(squeeze).collect();
    expected.iter().find(|pattern| {
        let pieces = || pattern.split('…').map(squeeze);
        let after = |rest: &str, piece: String| Some(rest.split_once(&piece)?.1.to_owned());
        let matches = |line: &String| pieces().try_fold(line.clone(), |rest, it| after(&rest, it));
        !lines.iter().any(|line| matches(line).is_some())
    })
}

/// A shell with a process group of its own, whose output goes to a file.
pub struct Terminal {
    shell: Child,
    output: PathBuf,
}

impl Terminal {
    fn open(folder: &Path, name: &str) -> Result<Terminal, Failure> {
        // The getting-started page says to repeat its `export` in each terminal.
        let programs = [folder.join("bin"), folder.join("clone/target/release")];
        Terminal::open_in(&folder.join("clone"), &programs, folder.join(name))
    }

    /// Opens a shell in `directory`. The folders of `programs` come first on its `PATH`.
    pub fn open_in(
        directory: &Path,
        programs: &[PathBuf],
        output: PathBuf,
    ) -> Result<Terminal, Failure> {
        let file = File::create(&output)?;
        let programs = Vec::from_iter(programs.iter().map(|folder| folder.display().to_string()));
        let mut command = Command::new("bash");
        command.args(["-e", "-o", "pipefail"]).current_dir(directory).process_group(0);
        command.env("PATH", format!("{}:{}", programs.join(":"), std::env::var("PATH")?));
        command.stdin(Stdio::piped()).stdout(file.try_clone()?).stderr(file);
        Ok(Terminal { shell: command.spawn()?, output })
    }

    /// Types `commands`, and waits until they have ended, or for a server, until it has printed the
    /// `expected` lines.
    pub fn run(&mut self, commands: &str, expected: &[String]) -> Result<(), Failure> {
        let began = Instant::now();
        let from = fs::metadata(&self.output)?.len() as usize;
        let is_server = is_server(commands);
        let input = self.shell.stdin.as_mut().ok_or("the terminal is closed")?;
        if is_server {
            writeln!(input, "exec {commands}")?;
        } else if commands.contains("ringlog-loadgen compare ") {
            writeln!(
                input,
                "{commands} </dev/null || (($? == {NO_VERDICT}))\necho '{BLOCK_DONE}'"
            )?;
        } else {
            writeln!(input, "{{ {commands}\n}} </dev/null\necho '{BLOCK_DONE}'")?;
        }
        loop {
            let has_ended = self.shell.try_wait()?.is_some();
            let output = String::from_utf8_lossy(&fs::read(&self.output)?[from..]).into_owned();
            let problem = match (first_missing(&output, expected), output.contains(BLOCK_DONE)) {
                (None, is_done) if is_done || is_server => return Ok(()),
                (Some(line), true) => format!("did not print `{line}`"),
                _ if has_ended => "failed".into(),
                _ if began.elapsed() > BLOCK_TIME_MAX => "did not end".into(),
                _ => {
                    std::thread::sleep(Duration::from_millis(50));
                    continue;
                }
            };
            return Err(format!("`{commands}` {problem}:\n{}", process::tail(&output)).into());
        }
    }

    fn signal(&self, signal: &str) -> Result<String, Failure> {
        process::run("bash", ["-c", &format!("kill -{signal} -- -{}", self.shell.id())])
    }

    /// Presses Ctrl-C. The server must then stop cleanly.
    fn interrupt(mut self) -> Result<(), Failure> {
        self.signal("INT")?;
        let status = self.shell.wait()?;
        let output = process::tail(&fs::read_to_string(&self.output)?);
        if status.success() && output.contains("stopped cleanly") {
            Ok(())
        } else {
            Err(format!("the server ended with {status}:\n{output}").into())
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Both calls fail harmlessly if all of the terminal's processes have ended.
        let _ = self.signal("KILL");
        let _ = self.shell.wait();
    }
}

/// Fills `folder` with `clone`, where the commands run, and `bin`, which comes first on the `PATH`.
fn prepare(workspace: &Workspace, folder: &Path) -> Result<(), Failure> {
    fs::create_dir(folder.join("bin"))?;
    let clone = folder.join("clone");
    if !workspace.is_built() {
        let mut git = Command::new("git");
        return process::output_of(git.arg("clone").arg(workspace.root()).arg(clone)).map(drop);
    }
    fs::create_dir_all(clone.join("target"))?;
    std::os::unix::fs::symlink(workspace.binaries(), clone.join("target/release"))?;
    let cargo = folder.join("bin/cargo");
    fs::write(&cargo, CARGO)?;
    Ok(fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755))?)
}

/// Follows all pages.
pub fn run(workspace: &Workspace) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "documents")?;
    let folder = folder.path();
    prepare(workspace, folder)?;
    for page in PAGES {
        let mut shell = Terminal::open(folder, "shell.log")?;
        let mut server = None;
        let steps = steps_of(&fs::read_to_string(workspace.root().join(page))?);
        for step in steps.into_iter().chain([DocumentStep::NewTerminal]) {
            match step {
                DocumentStep::Run(commands, expected) => {
                    println!("{page}: {}", commands.lines().next().unwrap_or_default());
                    match is_server(&commands) {
                        true => server.insert(Terminal::open(folder, "server.log")?),
                        false => &mut shell,
                    }
                    .run(&commands, &expected)?;
                }
                DocumentStep::Interrupt => server.take().map_or(Ok(()), Terminal::interrupt)?,
                DocumentStep::NewTerminal => {
                    shell.run("wait", &[])?;
                    shell = Terminal::open(folder, "shell.log")?;
                }
            }
        }
        // Each page begins without data.
        for data in ["ringlog-data", "ringlog-local"] {
            let data = folder.join("clone").join(data);
            data.exists().then(|| fs::remove_dir_all(data)).transpose()?;
        }
    }
    println!("All commands did what the pages say.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_becomes_commands_with_their_expected_lines() {
        let page = "```sh\na\n```\nIt logs:\n```text\nup … port 1\n```\nPress Ctrl-C.\n\
                    ```console\n$ b\n$ c\nhello\n```\n";
        let run = |command: &str, lines: &[&str]| {
            DocumentStep::Run(command.into(), lines.iter().map(|it| it.to_string()).collect())
        };
        let steps = [
            run("a", &["up … port 1"]),
            DocumentStep::Interrupt,
            run("b", &[]),
            run("c", &["hello"]),
        ];
        assert_eq!(steps_of(page), steps);
        let expected = ["up … port 1".to_string()];
        assert_eq!(first_missing("12:00  up on port  1", &expected), None);
        assert_eq!(first_missing("up on\nport 1", &expected), Some(&expected[0]));
    }
}
