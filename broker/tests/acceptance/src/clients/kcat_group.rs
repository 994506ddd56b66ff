//! A consumer group of kcat processes that grows and shrinks while records are produced.
//!
//! kcat prints its assignments, but the output of several processes cannot be ordered in time. So
//! the check verifies only that each partition has one owner whenever the group is stable, that all
//! records are read, and that a fresh member reads only new records.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use ringlog_testkit::process::Subprocess;
use ringlog_testkit::{Failure, process, retry};

/// Partitions of the topic.
pub const PARTITIONS: usize = 6;
const WAIT_MAX: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const SETTINGS: [&str; 5] = [
    "auto.offset.reset=earliest",
    "auto.commit.interval.ms=100",
    "session.timeout.ms=6000",
    "heartbeat.interval.ms=200",
    "fetch.wait.max.ms=50",
];

/// An existing topic, and the number of records produced to each of its partitions.
pub struct Flow<'a> {
    address: &'a str,
    topic: &'a str,
    folder: &'a Path,
    sent: usize,
}

/// The consumed records, as pairs of partition and offset.
type Taken = BTreeSet<(usize, usize)>;

struct Member(Subprocess);

impl Member {
    /// The partitions in the member's latest assignment.
    fn assigned(&self) -> Result<Vec<usize>, Failure> {
        let told = self.0.log_text();
        let rebalance = told.lines().rfind(|line| line.contains(" rebalanced "));
        let Some((_, assigned)) = rebalance.and_then(|line| line.split_once(": assigned: ")) else {
            return Ok(Vec::new());
        };
        let number = |text: &str| text.split_once('[')?.1.trim_end_matches(']').parse().ok();
        Ok(assigned.split(", ").filter_map(number).collect())
    }

    fn taken(&self) -> Result<Taken, Failure> {
        let text = fs::read_to_string(self.0.output())?;
        let pair = |line: &str| {
            let (partition, offset) = line.split_once(' ')?;
            Some((partition.parse().ok()?, offset.parse().ok()?))
        };
        Ok(text.lines().filter_map(pair).collect())
    }

    /// Makes the member commit and leave, waits for its exit, and returns the records it read.
    fn leave(mut self) -> Result<Taken, Failure> {
        self.0.terminate()?;
        self.taken()
    }
}

impl<'a> Flow<'a> {
    /// The members' output files are written to `folder`.
    pub fn new(address: &'a str, topic: &'a str, folder: &'a Path) -> Self {
        Self { address, topic, folder, sent: 0 }
    }

    /// Runs the whole check and returns its answer.
    pub fn play(mut self) -> Result<String, Failure> {
        let mut members = vec![self.member("one")?, self.member("two")?];
        self.until_shared(&members, &[3, 3])?;
        members.push(self.member("three")?);
        let mut gone = Taken::new();
        for shares in [&[2, 2, 2][..], &[3, 3], &[6]] {
            self.until_shared(&members, shares)?;
            self.until_taken(&members, &gone)?;
            gone.extend(members.remove(0).leave()?);
        }
        let fresh = self.member("fresh")?;
        self.send()?;
        until("end of what is new", || Ok(fresh.taken()?.len() >= PARTITIONS))?;
        let found = fresh.leave()?;
        let new = everything(self.sent - 1..self.sent);
        if found != new {
            return Err(format!("a fresh member read {found:?}, new is {new:?}").into());
        }
        Ok("3 3, 2 2 2, 3 3: all taken; a fresh one: the new only".into())
    }

    /// Waits until the members have printed every produced record that is not in `before`.
    ///
    /// A member may be stopped only after this wait, while the group is stable. kcat commits a
    /// record that it holds when the signal arrives, but does not print it. Also, librdkafka 2.0
    /// leaves without committing if it is closed at the start of a rebalance.
    fn until_taken(&self, members: &[Member], before: &Taken) -> Result<(), Failure> {
        let all = everything(0..self.sent);
        until("end of what was sent", || {
            let mut taken = before.clone();
            for member in members {
                taken.extend(member.taken()?);
            }
            Ok(taken == all)
        })
    }

    /// Produces one record per partition. Each needs a new kcat, which reads all its input first.
    fn send(&mut self) -> Result<(), Failure> {
        let mut producers = Vec::new();
        for partition in 0..PARTITIONS {
            let mut command = kcat(self.address);
            command.args(["-P", "-t", self.topic, "-p", &partition.to_string()]);
            let mut child = command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn()?;
            writeln!(child.stdin.take().ok_or("kcat has no input")?, "{}", self.sent)?;
            producers.push(child);
        }
        self.sent += 1;
        for mut producer in producers {
            if !producer.wait()?.success() {
                return Err("kcat did not deliver".into());
            }
        }
        Ok(())
    }

    fn member(&self, name: &str) -> Result<Member, Failure> {
        let path = |end: &str| self.folder.join(format!("{}-{name}.{end}", self.topic));
        let printed = path("out");
        let told = path("err");
        let mut command = kcat(self.address);
        command.args(["-u", "-f", "%p %o\\n"]);
        command.args(SETTINGS.iter().flat_map(|setting| ["-X", setting]));
        command.args(["-G", &format!("{}-group", self.topic), self.topic]);
        Subprocess::spawn("kcat", &mut command, &printed, &told).map(Member)
    }

    /// Produces until the members own `shares` partitions each, and no partition has two owners.
    fn until_shared(&mut self, members: &[Member], shares: &[usize]) -> Result<(), Failure> {
        until(&format!("shares {shares:?}"), || {
            self.send()?;
            let assigned: Vec<_> =
                members.iter().map(Member::assigned).collect::<Result<_, _>>()?;
            let all: BTreeSet<usize> = assigned.iter().flatten().copied().collect();
            let found: Vec<usize> = assigned.iter().map(Vec::len).collect();
            Ok(found == shares && all.len() == PARTITIONS)
        })
    }
}

/// A kcat command whose process is killed when the harness exits.
fn kcat(address: &str) -> Command {
    let mut command = process::tethered("");
    command.args(["kcat", "-b", address]);
    command
}

fn everything(offsets: std::ops::Range<usize>) -> Taken {
    (0..PARTITIONS).flat_map(|one| offsets.clone().map(move |offset| (one, offset))).collect()
}

fn until(what: &str, mut is_so: impl FnMut() -> Result<bool, Failure>) -> Result<(), Failure> {
    retry(WAIT_MAX, POLL_INTERVAL, || {
        if is_so()? { Ok(()) } else { Err(format!("no {what} within {WAIT_MAX:?}").into()) }
    })
}
