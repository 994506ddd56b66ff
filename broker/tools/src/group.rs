//! The commands of `ringlog group`.

use std::collections::BTreeMap;

use anyhow::Context;
use clap::{Args, Subcommand};
use ringlog_client::{
    Admin, Error, GroupDescription, GroupPartition, MemberDescription, PartitionSelection,
    ResetPartition, ResetPlan, ResetTarget, Result, counted,
};
use serde_json::json;

use crate::connect::ConnectArgs;
use crate::names::{GroupName, GroupNames};
use crate::output::{
    check_complete, confirm, each, json_line, json_with_gaps, not_confirmed, numbers, or_dash,
    printable, say, warn,
};
use crate::{table, time};

/// Which cluster, and what to do.
#[derive(Args, Clone, Debug)]
pub struct GroupArgs {
    /// How to reach the cluster.
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// What to do
    #[command(subcommand)]
    pub command: GroupCommand,
}

/// The subcommands of `ringlog group`.
#[derive(Subcommand, Clone, Debug)]
pub enum GroupCommand {
    /// List all groups with their state and their lag
    List,
    /// Show the members of the named groups, or of all groups, their lag in each partition, and the
    /// causes of the lag that the brokers know
    Describe(GroupNames),
    /// Move the committed offsets of a group that has no members, or the start offsets of a share
    /// group. The command first shows what it will do
    Reset(ResetArgs),
    /// Delete a group that has no members, and its committed offsets
    Delete(GroupNames),
}

/// The arguments of `ringlog group reset`.
#[derive(Args, Clone, Debug)]
pub struct ResetArgs {
    #[command(flatten)]
    group: GroupName,
    /// A topic, or some of its partitions as in orders:0,2. You can repeat this flag [default: all
    /// partitions for which the group has committed an offset]
    #[arg(long, value_name = "TOPIC", value_parser = selection)]
    topic: Vec<PartitionSelection>,
    #[command(flatten)]
    target: TargetArgs,
    /// If the group does not exist, create it as a share group
    #[arg(long)]
    share: bool,
    /// Commit the new offsets without asking
    #[arg(long, visible_alias = "execute")]
    yes: bool,
}

#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
struct TargetArgs {
    /// Move to the oldest message
    #[arg(long)]
    to_earliest: bool,
    /// Move behind the newest message
    #[arg(long)]
    to_latest: bool,
    /// Move to this offset
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Move to the first message at or after this time: 2026-12-24T18:00:00Z, or 15m for 15 minutes
    /// ago
    #[arg(long, visible_alias = "to-datetime", value_name = "TIME", value_parser = time::parse)]
    to_time: Option<i64>,
    /// Move by this many offsets. A negative number moves back
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
}

impl TargetArgs {
    fn target(&self) -> ResetTarget {
        match *self {
            TargetArgs { to_offset: Some(offset), .. } => ResetTarget::Offset(offset),
            TargetArgs { to_time: Some(time), .. } => ResetTarget::Time(time),
            TargetArgs { shift_by: Some(count), .. } => ResetTarget::Shift(count),
            TargetArgs { to_earliest: true, .. } => ResetTarget::Earliest,
            TargetArgs { to_latest, .. } => {
                assert!(to_latest, "clap demands one target");
                ResetTarget::Latest
            }
        }
    }
}

/// Reads `TOPIC` or `TOPIC:0,1`.
pub(crate) fn selection(text: &str) -> anyhow::Result<PartitionSelection> {
    let Some((topic, indexes)) = text.split_once(':') else {
        return Ok(PartitionSelection { topic: text.into(), partitions: Vec::new() });
    };
    let partitions: Option<_> = indexes.split(',').map(|index| index.parse().ok()).collect();
    let partitions = partitions.context("expected a topic, or partitions as in orders:0,2")?;
    Ok(PartitionSelection { topic: topic.into(), partitions })
}

/// Runs a command; what it did and found goes to `out`, also when not all could be done.
///
/// # Errors
/// What is wrong, and what to do where that is known.
pub fn run(args: &GroupArgs, out: &mut String) -> Result<()> {
    let admin = &mut args.connect.admin()?;
    match &args.command {
        GroupCommand::List => {
            let groups = read(admin, &[])?;
            *out += &if args.json { json_with_gaps(&groups, &admin.gaps) } else { list(&groups) };
            check_complete(&admin.gaps)?;
        }
        GroupCommand::Describe(names) => {
            let mut groups = read(admin, &names.get())?;
            let completeness = check_complete(&admin.gaps);
            admin.explain_lag(&mut groups);
            let texts = || groups.iter().map(description).collect::<Vec<_>>().join("\n");
            *out += &if args.json { json_with_gaps(&groups, &admin.gaps) } else { texts() };
            completeness?;
        }
        GroupCommand::Reset(reset_args) => reset(admin, reset_args, args.json, out)?,
        GroupCommand::Delete(names) if names.get().is_empty() => {
            return Err(Error::invalid("name the groups to delete"));
        }
        GroupCommand::Delete(names) => {
            let deleted = admin.delete_groups(&names.get());
            each(&names.get(), |name| {
                deleted[name].clone()?;
                *out += &if args.json {
                    json_line(&json!({"name": name, "is_deleted": true}))
                } else {
                    format!("deleted group {}\n", printable(name))
                };
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Describes the named groups, or all, and warns of those whose description is incomplete.
fn read(admin: &mut Admin, names: &[String]) -> Result<Vec<GroupDescription>> {
    let groups: Vec<GroupDescription> = match names {
        [] => admin.list_groups().and_then(|listed| admin.describe_listed(listed))?,
        _ => {
            let described = admin.describe_groups(names)?;
            names.iter().map(|name| described[name].clone()).collect::<Result<_>>()?
        }
    };
    groups.iter().filter_map(|group| group.problem.as_deref()).for_each(warn);
    Ok(groups)
}

fn list(groups: &[GroupDescription]) -> String {
    let row = |it: &GroupDescription| {
        let members = or_dash((!it.is_undescribed).then_some(it.members.len()));
        vec![it.name.clone(), it.state.clone(), it.kind.clone(), members, it.lag.to_string()]
    };
    let rows: Vec<_> = groups.iter().map(row).collect();
    table::render(&["GROUP", "STATE", "TYPE", "MEMBERS", "LAG"], &rows)
}

/// Indexes by name, as in `orders:0,2 refunds:1`.
fn indexes(by_name: &BTreeMap<String, Vec<i32>>) -> String {
    let each = by_name.iter().map(|(name, all)| format!("{name}:{}", numbers(all)));
    or_dash(each.reduce(|all, next| format!("{all} {next}")))
}

/// The heading of the column with a group's offsets.
fn offset_heading(is_share: bool) -> &'static str {
    if is_share { "START" } else { "COMMITTED" }
}

fn description(group: &GroupDescription) -> String {
    let is_share = group.is_share();
    let partition = |it: &GroupPartition| {
        let mut row = vec![it.topic.clone(), it.partition.to_string()];
        row.extend([it.committed, it.end_offset, it.lag].map(or_dash));
        row.extend((!is_share).then(|| or_dash(it.member.as_ref())));
        row
    };
    let member = |it: &MemberDescription| {
        let instance = or_dash(it.instance_id.as_ref());
        let mut row = vec![it.id.clone(), it.client_id.clone(), instance, it.host.clone()];
        match &it.tasks {
            Some(tasks) => row.extend([&tasks.active, &tasks.standby, &tasks.warmup].map(indexes)),
            None => row.push(indexes(&it.assignment)),
        }
        row
    };
    let GroupDescription { name, state, kind, coordinator, .. } = group;
    let members = group.members.len();
    let lag = group.lag;
    let mut text = printable(&format!(
        "group {name}  state {state}  type {kind}  coordinator {coordinator}  members {members}  \
         lag {lag}"
    )) + "\n";
    let mut add = |head: &[&str], rows: Vec<Vec<String>>| {
        if !rows.is_empty() {
            text.extend(table::render(head, &rows).lines().map(|line| format!("  {line}\n")));
        }
    };
    let mut head = vec!["TOPIC", "PARTITION", offset_heading(is_share), "END", "LAG"];
    head.extend((!is_share).then_some("MEMBER"));
    add(&head, group.partitions.iter().map(partition).collect());
    let mut head = vec!["MEMBER", "CLIENT ID", "INSTANCE ID", "HOST"];
    if group.is_streams() {
        head.extend(["ACTIVE", "STANDBY", "WARM-UP"]);
    } else {
        head.push("PARTITIONS");
    }
    add(&head, group.members.iter().map(member).collect());
    for cause in &group.lag_causes {
        text += &format!("  cause: {}\n", printable(&cause.text));
    }
    text
}

fn reset(admin: &mut Admin, args: &ResetArgs, is_json: bool, out: &mut String) -> Result<()> {
    let mut plan = admin.plan_reset(args.group.get(), &args.topic, args.target.target())?;
    plan.is_share |= args.share && plan.is_new;
    if args.share && !plan.is_share {
        return Err(Error::invalid(format!(
            "group {} exists, and is not a share group",
            plan.group
        )));
    }
    if !is_json {
        say(preview(&plan).trim_end());
    }
    // A question would spoil the JSON.
    let agreement = if is_json && !args.yes {
        Err(not_confirmed())
    } else {
        confirm("Commit these offsets?", args.yes)
    };
    let is_agreed = agreement.is_ok();
    if is_agreed {
        admin.apply_reset(&plan)?;
    }
    if is_json {
        let mut object = json!(plan);
        object["is_applied"] = is_agreed.into();
        *out += &json_line(&object);
    } else if is_agreed {
        *out += &format!(
            "reset {} of group {}\n",
            counted(plan.partitions.len(), "offset", "offsets"),
            printable(&plan.group)
        );
    }
    agreement
}

fn preview(plan: &ResetPlan) -> String {
    let row = |it: &ResetPartition| {
        vec![
            it.topic.clone(),
            it.partition.to_string(),
            or_dash(it.committed),
            it.new_offset.to_string(),
            (it.end_offset - it.new_offset).to_string(),
        ]
    };
    let rows: Vec<_> = plan.partitions.iter().map(row).collect();
    let head = ["TOPIC", "PARTITION", offset_heading(plan.is_share), "NEW OFFSET", "NEW LAG"];
    let mut table = table::render(&head, &rows);
    if let Some(first) = plan.without_offset.first() {
        table += &format!(
            "The reset leaves out {} without a committed offset, such as {first}. Consumers begin \
             there by their auto.offset.reset. --topic includes them.\n",
            counted(plan.without_offset.len(), "partition", "partitions")
        );
    }
    match plan.members {
        0 if plan.is_new => table + "The group does not exist. The reset creates it.",
        0 => table,
        1 => format!("{table}The group has 1 member. Stop it before the reset."),
        count => format!("{table}The group has {count} members. Stop them before the reset."),
    }
}
