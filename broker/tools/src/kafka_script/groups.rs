//! `kafka-consumer-groups`.
//!
//! As in Kafka, a group that is missing or has members gives a line with `Error:` on standard
//! output and the exit code 0. Set-up scripts rely on that, and delete groups that may not exist.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::LazyLock;

use anyhow::Context;
use clap::{ArgGroup, Args};
use regex::Regex;
use ringlog_client::{
    Admin, Error, ErrorKind, GapKind, GroupDescription, GroupSummary, PartitionSelection,
    ResetTarget, Result, wall_ms,
};

use super::connect::ServerArgs;
use crate::group::selection;
use crate::output::{numbers, or_dash, printable, warn};
use crate::time;

/// The flags of `kafka-consumer-groups`.
#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
#[command(group = ArgGroup::new("groups").conflicts_with("list"))]
#[command(group = ArgGroup::new("topics").conflicts_with_all(["list", "describe", "delete"]))]
#[command(group = ArgGroup::new("view").conflicts_with_all(CHANGES))]
pub struct GroupsArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Print the name of each group
    #[arg(long, group = "action")]
    list: bool,
    /// Show the offsets and the lag of groups
    #[arg(long, group = "action", requires = "groups")]
    describe: bool,
    /// Delete groups that have no members
    #[arg(long, group = "action", requires = "groups")]
    delete: bool,
    /// Delete the offsets that a group has for some topics
    #[arg(long, group = "action", requires_all = ["group", "topic"])]
    delete_offsets: bool,
    /// Move the offsets of groups that have no members. Without --execute, only show the new ones
    #[arg(long, group = "action", requires_all = ["groups", "topics", "target"])]
    reset_offsets: bool,
    /// A group. You can repeat this flag
    #[arg(long, group = "groups")]
    group: Vec<String>,
    /// Take all consumer groups
    #[arg(long, group = "groups")]
    all_groups: bool,
    /// A topic, or some of its partitions as in orders:0,2. You can repeat this flag
    #[arg(long, group = "topics", value_parser = selection)]
    topic: Vec<PartitionSelection>,
    /// Take all partitions for which the group has an offset
    #[arg(long, group = "topics")]
    all_topics: bool,
    /// Describe the offsets, which is the default
    #[arg(long, group = "view", conflicts_with = "list")]
    offsets: bool,
    /// Describe the members
    #[arg(long, group = "view", conflicts_with = "list")]
    members: bool,
    /// Show the state. A list then has only the groups in these states, if you name any
    #[arg(long, group = "view", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// List the type, and only the groups of these types, if you name any
    #[arg(long, num_args = 0..=1, default_missing_value = "")]
    #[arg(conflicts_with = "describe", conflicts_with_all = CHANGES)]
    r#type: Option<String>,
    /// With --members, also show the partitions of each member
    #[arg(long, conflicts_with_all = ["list", "offsets", "state"], requires = "members")]
    verbose: bool,
    #[command(flatten)]
    target: TargetArgs,
    /// Commit the new offsets
    #[arg(long, conflicts_with_all = NOT_RESETS)]
    execute: bool,
    /// Only show the new offsets
    #[arg(long, conflicts_with = "execute", conflicts_with_all = NOT_RESETS)]
    dry_run: bool,
    /// Print the new offsets as CSV
    #[arg(long, conflicts_with_all = NOT_RESETS)]
    export: bool,
}

const CHANGES: [&str; 3] = ["delete", "delete_offsets", "reset_offsets"];
const NOT_RESETS: [&str; 4] = ["list", "describe", "delete", "delete_offsets"];

#[derive(Args)]
#[group(id = "target", multiple = false, conflicts_with_all = NOT_RESETS)]
struct TargetArgs {
    /// Move to the oldest message
    #[arg(long)]
    to_earliest: bool,
    /// Move behind the newest message
    #[arg(long)]
    to_latest: bool,
    /// Keep the committed offsets
    #[arg(long)]
    to_current: bool,
    /// Move to this offset
    #[arg(long, value_name = "OFFSET", allow_negative_numbers = true)]
    to_offset: Option<i64>,
    /// Move to the first message at or after a time such as 2026-12-24T18:00:00.000, in UTC
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    to_datetime: Option<i64>,
    /// Move to the first message of this last period, such as P1DT2H or PT15M
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    by_duration: Option<i64>,
    /// Move by this many offsets. A negative number moves back
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
}

impl TargetArgs {
    fn target(&self) -> ResetTarget {
        match *self {
            TargetArgs { to_earliest: true, .. } => ResetTarget::Earliest,
            TargetArgs { to_latest: true, .. } => ResetTarget::Latest,
            TargetArgs { to_offset: Some(offset), .. } => ResetTarget::Offset(offset),
            TargetArgs { to_datetime: Some(time), .. } => ResetTarget::Time(time),
            TargetArgs { by_duration: Some(ms), .. } => ResetTarget::Time(wall_ms() - ms),
            TargetArgs { shift_by, .. } => ResetTarget::Shift(shift_by.unwrap_or(0)),
        }
    }
}

/// Reads a duration of ISO 8601 with whole days, hours, minutes and seconds.
fn duration_ms(text: &str) -> anyhow::Result<i64> {
    static DURATION: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"(?i-u)^P(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)S)?)?$";
        Regex::new(pattern).expect("the pattern is valid")
    });
    let parts = DURATION.captures(text).filter(|parts| parts.iter().flatten().count() > 1);
    let parts = parts.context("expected a duration such as P1DT2H or PT15M")?;
    let mut seconds = 0;
    for (part, unit) in parts.iter().skip(1).zip([86_400, 3600, 60, 1]) {
        if let Some(count) = part {
            seconds += i64::from(count.as_str().parse::<u32>()?) * unit;
        }
    }
    Ok(seconds * 1000)
}

/// Runs `kafka-consumer-groups`.
pub fn run(args: &GroupsArgs, out: &mut String) -> Result<()> {
    let admin = &mut args.server.admin()?;
    if args.list {
        *out += &list(args, consumer_groups(admin)?);
        return Ok(());
    }
    let mut names = args.group.clone();
    if args.all_groups {
        names = consumer_groups(admin)?.into_iter().map(|group| group.name).collect();
    }
    let mut groups = Vec::new();
    let described = admin.describe_groups(&names)?;
    for name in &names {
        match &described[name] {
            Ok(group) if group.is_share() || group.is_streams() => {
                return Err(Error::invalid(format!("group {name} is a {} group", group.kind)));
            }
            Ok(group) => groups.push((name.as_str(), Some(group))),
            Err(error) if error.kind == ErrorKind::NotFound => groups.push((name, None)),
            Err(error) => return Err(error.clone()),
        }
    }
    if args.delete {
        return delete(admin, &groups, out);
    } else if args.reset_offsets {
        return reset(admin, args, &groups, out);
    }
    for (name, group) in &groups {
        match group {
            None => *out += &format!("\nError: Group {} not found.\n", printable(name)),
            Some(_) if args.delete_offsets => delete_offsets(admin, name, &args.topic, out)?,
            Some(group) => *out += &describe(admin, args, group),
        }
    }
    Ok(())
}

/// The name of a group, and its description if it exists.
type NamedGroup<'a> = (&'a str, Option<&'a GroupDescription>);

fn consumer_groups(admin: &mut Admin) -> Result<Vec<GroupSummary>> {
    let mut groups = admin.list_groups()?;
    // Kafka's output has no place for a mark.
    if let Some(gap) = admin.gaps.get(GapKind::Groups) {
        return Err(Error::new(ErrorKind::Unavailable, gap));
    }
    groups.retain(|group| matches!(group.protocol_type.as_str(), "consumer" | ""));
    Ok(groups)
}

fn list(args: &GroupsArgs, mut groups: Vec<GroupSummary>) -> String {
    groups.retain(|group| is_among(&group.state, &args.state));
    groups.retain(|group| is_among(&group.kind, &args.r#type));
    if args.state.is_none() && args.r#type.is_none() {
        return groups.iter().map(|group| printable(&group.name) + "\n").collect();
    }
    let longest = groups.iter().map(|group| group.name.chars().count()).max().unwrap_or(0);
    let mut table = Table::default();
    table.column("GROUP", longest.max(15) + 10, groups.iter().map(|group| &group.name));
    if args.r#type.is_some() {
        // Kafka prints the type with a capital. Only `classic` and `consumer` are listed.
        table.column("TYPE", 20, groups.iter().map(|group| group.kind.replacen('c', "C", 1)));
    }
    if args.state.is_some() {
        table.column("STATE", 20, groups.iter().map(|group| &group.state));
    }
    table.render()
}

/// Whether `word` is in a list with commas. Without a list, every word is.
fn is_among(word: &str, list: &Option<String>) -> bool {
    let list = list.as_deref().unwrap_or_default();
    list.is_empty() || list.split(',').any(|item| item.trim().eq_ignore_ascii_case(word))
}

fn describe(admin: &Admin, args: &GroupsArgs, group: &GroupDescription) -> String {
    group.problem.iter().for_each(|problem| warn(problem));
    let note = match group.state.as_str() {
        "Stable" => None,
        "Empty" => Some("Consumer group 'NAME' has no active members."),
        _ => Some("Warning: Consumer group 'NAME' is rebalancing."),
    };
    if let Some(note) = note {
        let _ = writeln!(std::io::stderr(), "\n{}", note.replace("NAME", &printable(&group.name)));
    }
    let table = if args.members {
        members_table(group, args.verbose)
    } else if args.state.is_some() {
        state_table(group, admin.broker_address(group.coordinator).unwrap_or("-"))
    } else if group.partitions.is_empty() {
        return String::new();
    } else {
        offsets_table(group)
    };
    format!("\n{}", table.render())
}

fn offsets_table(group: &GroupDescription) -> Table {
    let rows = &group.partitions;
    let members = BTreeMap::from_iter(group.members.iter().map(|member| (&member.id, member)));
    let owners = Vec::from_iter(rows.iter().map(|row| members.get(row.member.as_ref()?)));
    let mut table = Table::default();
    table.column("GROUP", 15, rows.iter().map(|_| &group.name));
    table.column("TOPIC", 15, rows.iter().map(|row| &row.topic));
    table.column("PARTITION", 10, rows.iter().map(|row| row.partition));
    table.column("CURRENT-OFFSET", 15, rows.iter().map(|row| or_dash(row.committed)));
    table.column("LOG-END-OFFSET", 15, rows.iter().map(|row| or_dash(row.end_offset)));
    table.column("LAG", 15, rows.iter().map(|row| or_dash(row.lag)));
    table.column("CONSUMER-ID", 15, rows.iter().map(|row| or_dash(row.member.as_ref())));
    let hosts = owners.iter().map(|owner| owner.map(|member| format!("/{}", member.host)));
    table.column("HOST", 15, hosts.map(or_dash));
    let clients = owners.iter().map(|owner| owner.map(|member| &member.client_id));
    table.column("CLIENT-ID", 15, clients.map(or_dash));
    table
}

fn members_table(group: &GroupDescription, is_verbose: bool) -> Table {
    let rows = &group.members;
    let mut table = Table::default();
    table.column("GROUP", 15, rows.iter().map(|_| &group.name));
    table.column("CONSUMER-ID", 15, rows.iter().map(|row| &row.id));
    if rows.iter().any(|row| row.instance_id.is_some()) {
        let instances = rows.iter().map(|row| or_dash(row.instance_id.as_ref()));
        table.column("GROUP-INSTANCE-ID", 17, instances);
    }
    table.column("HOST", 15, rows.iter().map(|row| format!("/{}", row.host)));
    table.column("CLIENT-ID", 15, rows.iter().map(|row| &row.client_id));
    let counts = rows.iter().map(|row| row.assignment.values().flatten().count());
    table.column("#PARTITIONS", 15, counts);
    if is_verbose {
        // The epoch is not known here, but scripts count the columns.
        table.column("CURRENT-EPOCH", 15, rows.iter().map(|_| "-"));
        table.column("CURRENT-ASSIGNMENT", 20, rows.iter().map(|row| assignment(&row.assignment)));
    }
    table
}

/// Partitions as in `orders:0,2;refunds:1`.
fn assignment(partitions: &ringlog_client::Assignment) -> String {
    let topics = partitions.iter().map(|(topic, indexes)| format!("{topic}:{}", numbers(indexes)));
    if partitions.is_empty() { "-".into() } else { Vec::from_iter(topics).join(";") }
}

fn state_table(group: &GroupDescription, coordinator: &str) -> Table {
    let assignor = if group.assignor.is_empty() { "-" } else { &group.assignor };
    let mut table = Table::default();
    table.column("GROUP", 15, [&group.name]);
    table.column("COORDINATOR (ID)", 25, [format!("{coordinator}  ({})", group.coordinator)]);
    table.column("ASSIGNMENT-STRATEGY", 20, [assignor]);
    table.column("STATE", 20, [&group.state]);
    table.column("#MEMBERS", 0, [group.members.len()]);
    table
}

fn delete(admin: &mut Admin, groups: &[NamedGroup<'_>], out: &mut String) -> Result<()> {
    let empty = groups.iter().filter(|(_, group)| group.is_some_and(|it| it.members.is_empty()));
    let results = admin.delete_groups(&Vec::from_iter(empty.map(|(name, _)| name.to_string())));
    let mut deleted = Vec::new();
    let mut failures = String::new();
    for (name, group) in groups {
        let quoted = format!("'{}'", printable(name));
        let why = match group {
            None => "The group id does not exist.",
            Some(group) if !group.members.is_empty() => "The group is not empty.",
            Some(_) => {
                if results[*name].is_ok() {
                    deleted.push(quoted);
                }
                continue;
            }
        };
        failures += &format!("* Group {quoted} could not be deleted due to: {why}\n");
    }
    let deleted = deleted.join(", ");
    let asked = Vec::from_iter(results.keys().cloned());
    let outcome = crate::output::each(&asked, |name| results[name].clone());
    if failures.is_empty() && outcome.is_ok() {
        *out += &format!("Deletion of requested consumer groups ({deleted}) was successful.\n");
        return Ok(());
    }
    *out += &format!("\nError: Deletion of some consumer groups failed:\n{failures}");
    if !deleted.is_empty() {
        *out += &format!("\nThese consumer groups were deleted successfully: {deleted}\n");
    }
    outcome
}

fn delete_offsets(
    admin: &mut Admin,
    group: &str,
    chosen: &[PartitionSelection],
    out: &mut String,
) -> Result<()> {
    let rows = admin.delete_offsets(group, chosen)?;
    let mut table = Table::default();
    table.column("TOPIC", 15, rows.iter().map(|(topic, _)| topic));
    table.column("PARTITION", 10, rows.iter().map(|(_, index)| index));
    table.column("STATUS", 15, rows.iter().map(|_| "Successful"));
    let group = printable(group);
    *out += &format!("Request succeeded for deleting offsets from group {group}.\n\n");
    *out += &table.render();
    Ok(())
}

fn reset(
    admin: &mut Admin,
    args: &GroupsArgs,
    groups: &[NamedGroup<'_>],
    out: &mut String,
) -> Result<()> {
    if !args.execute && !args.dry_run {
        warn("nothing is changed without --execute");
    }
    let mut inactive = Vec::new();
    for (name, group) in groups {
        match group {
            Some(group) if !group.members.is_empty() => {
                *out += &format!(
                    "\nError: Assignments can only be reset if the group '{}' is inactive, but the \
                     current state is {}.\n",
                    printable(name),
                    group.state
                );
            }
            _ if args.all_topics
                && group.as_ref().is_none_or(|group| group.partitions.is_empty()) => {}
            _ => inactive.push((*name, *group)),
        }
    }
    // All plans come first, so that a mistake in the flags changes no group.
    let plans = admin.plan_resets(&inactive, &args.topic, args.target.target())?;
    let mut rows = Vec::new();
    for plan in &plans {
        if args.execute {
            admin.apply_reset(plan)?;
        }
        rows.extend(plan.partitions.iter().map(|partition| (&plan.group, partition)));
    }
    if args.export {
        for (group, row) in rows {
            if args.group.len() != 1 {
                *out += &format!("{},", printable(group));
            }
            *out += &format!("{},{},{}\n", row.topic, row.partition, row.new_offset);
        }
        *out += "\n";
        return Ok(());
    }
    let mut table = Table::default();
    table.column("GROUP", 15, rows.iter().map(|(group, _)| group));
    table.column("TOPIC", 15, rows.iter().map(|(_, row)| &row.topic));
    table.column("PARTITION", 10, rows.iter().map(|(_, row)| row.partition));
    table.column("NEW-OFFSET", 0, rows.iter().map(|(_, row)| row.new_offset));
    *out += &format!("\n{}", table.render());
    Ok(())
}

/// A table in Kafka's layout: each column has a least width, and grows with its cells.
#[derive(Default)]
struct Table {
    lines: Vec<String>,
}

impl Table {
    fn column(&mut self, head: &str, width: usize, cells: impl IntoIterator<Item: ToString>) {
        let mut texts = vec![head.to_string()];
        texts.extend(cells.into_iter().map(|cell| printable(&cell.to_string())));
        let width = texts.iter().map(|text| text.chars().count()).fold(width, usize::max);
        self.lines.resize(texts.len(), String::new());
        for (line, text) in self.lines.iter_mut().zip(texts) {
            // A width in `format!` must fit 16 bits, and clients choose their own ids.
            *line += &text;
            *line += &" ".repeat(width + 1 - text.chars().count());
        }
    }

    fn render(&self) -> String {
        self.lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
    }
}
