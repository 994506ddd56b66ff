//! The commands of `ringlog mirror`. The cluster does the work, so it goes on if a command is
//! interrupted. `broker/docs/starting/mirroring.md` is the guide.

mod access;
mod check;
mod chosen;
mod credentials;
mod defaults;
mod poller;
mod schemas;
mod show;
mod switch;
mod way_back;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use ringlog_client::{Admin, Error, Result, now};
use ringlog_metadata::mirror::{MirrorChange, MirrorOptions};
use ringlog_mirror::{cluster, source};

use self::access::CopyArgs;
use self::check::{CheckArgs, LeftOut};
use self::chosen::{ChosenTopics, unpromoted};
use self::defaults::ReleaseArgs;
use self::poller::StatusPoller;
use self::way_back::CheckBackArgs;
use crate::connect::ConnectArgs;
use crate::output::{confirm, printable, say};
use crate::registry::RegistryArgs;

/// The arguments of `ringlog mirror`.
#[derive(Args, Clone, Debug)]
pub struct MirrorArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: MirrorCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum MirrorCommand {
    /// Begin to copy topics of another cluster. Nothing is ever written to that cluster
    #[command(mut_arg("source", |arg| arg.required(true)))]
    #[command(mut_arg("topics", |arg| arg.required(true)))]
    Create {
        /// A name for the mirror
        name: String,
        #[command(flatten)]
        options: OptionArgs,
    },
    /// Change the options of a mirror
    Alter {
        /// The mirror's name
        name: String,
        #[command(flatten)]
        options: OptionArgs,
    },
    /// List the mirrors
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show how far each topic has come. The exit code is 1 if something has stopped
    Status {
        /// The mirror's name
        name: String,
        /// Show a progress bar until the copy has caught up
        #[arg(long)]
        wait: bool,
        /// Print JSON, with each partition
        #[arg(long)]
        json: bool,
    },
    /// Compare both clusters, and list every difference. The exit code is 1 if there is one
    Check(CheckArgs),
    /// Wait until nothing differs, and then make the topics writable
    Promote {
        #[command(flatten)]
        chosen: ChosenTopics,
        #[command(flatten)]
        left_out: LeftOut,
    },
    /// Make the topics writable without the source. What was not copied yet is lost
    Failover(ChosenTopics),
    /// Send no more requests to the source
    Pause {
        /// The mirror's name
        name: String,
    },
    /// Go on after a pause, or call off a promotion that still waits
    Resume {
        /// The mirror's name
        name: String,
    },
    /// Let stopped partitions go on after records that the source no longer has. Their older
    /// records here are deleted
    SkipLost(ChosenTopics),
    /// Let the partitions that have parted from their source test it again, after you have repaired
    /// the source
    Retry(ChosenTopics),
    /// Copy the source's ACLs, quotas, SCRAM users and the settings of its groups
    CopyAccess {
        #[command(flatten)]
        args: CopyArgs,
        /// Where the users' keys are: a copy of the source's directory __cluster_metadata-0, or a
        /// file with the output of `kafka-configs --zookeeper HOST:PORT --describe --entity-type
        /// users`
        #[arg(long, value_name = "PATH")]
        users_from: Option<PathBuf>,
    },
    /// Copy only the source's ACLs: every denial, and the rights that concern the mirror
    CopyAcls(CopyArgs),
    /// Copy the schemas in the source's topic _schemas to this cluster's registry, with their ids
    CopySchemas {
        #[command(flatten)]
        args: CopyArgs,
        #[command(flatten)]
        registry: RegistryArgs,
    },
    /// List the settings that were only the source's defaults, and let promoted topics follow this
    /// cluster's
    ReleaseDefaults(ReleaseArgs),
    /// On the way back, list the new records and schemas that the source lacks. The exit code is 1
    /// if there is a difference
    CheckBack(CheckBackArgs),
    /// Delete a mirror. Its promoted topics stay
    Delete {
        /// The mirror's name
        name: String,
        /// Also delete the topics that are not promoted
        #[arg(long)]
        delete_topics: bool,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args, Clone, Debug)]
struct OptionArgs {
    /// The address of a broker of the other cluster, or several separated by commas
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// A regular expression for the whole names of the topics, such as 'orders.*' or 'a|b'
    #[arg(long, value_name = "REGEX")]
    topics: Option<String>,
    /// The same for the groups whose offsets are copied [default: .*]
    #[arg(long, value_name = "REGEX")]
    groups: Option<String>,
    /// A Kafka client's properties file with the TLS and the login for the source, and with the
    /// source's addresses in bootstrap.servers. Every broker must list it in --mirror-configs
    #[arg(long, value_name = "FILE")]
    source_config: Option<String>,
    /// The replicas of each new topic [default: the brokers' default.replication.factor]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// The most bytes per second that each broker copies, such as 50M. 0 means no limit
    #[arg(long, value_name = "BYTES", value_parser = ringlog_wire::text::parse_size)]
    rate: Option<u64>,
}

impl OptionArgs {
    fn checked(&self) -> Result<MirrorOptions> {
        let OptionArgs { source, topics, groups, source_config, replication_factor, rate } =
            self.clone();
        for pattern in topics.iter().chain(&groups) {
            source::pattern(pattern)?;
        }
        if source_config.as_ref().is_some_and(|path| !path.is_empty() && !path.starts_with('/')) {
            return Err(Error::invalid(
                "--source-config needs an absolute path, because the brokers read it",
            ));
        }
        let rate = rate.map(|rate| i64::try_from(rate).unwrap_or(i64::MAX));
        Ok(MirrorOptions { source, source_config, topics, groups, replication_factor, rate })
    }
}

/// Runs a command, and prints its result.
///
/// # Errors
/// One sentence that says what is wrong.
pub fn run(args: &MirrorArgs) -> Result<()> {
    let bootstrap = args.connect.bootstrap()?;
    let admin = &mut cluster::connect(&bootstrap)?;
    match &args.command {
        MirrorCommand::Create { name, options } => {
            create(admin, name, options, bootstrap.timeout())
        }
        MirrorCommand::Alter { name, options } => {
            let options = options.checked()?;
            if options == MirrorOptions::default() {
                return Err(Error::invalid("nothing to alter: give an option, such as --topics"));
            }
            change(admin, name, &MirrorChange::Alter(options), "changed")
        }
        MirrorCommand::List { json } => show::list(admin, *json),
        MirrorCommand::Status { name, wait, json } => show::status(admin, name, *wait, *json),
        MirrorCommand::Check(args) => check::run(admin, args),
        MirrorCommand::Promote { chosen, left_out } => {
            switch::promote(admin, chosen, &left_out.names)
        }
        MirrorCommand::Failover(chosen) => switch::fail_over(admin, chosen),
        MirrorCommand::Pause { name } => change(admin, name, &MirrorChange::Pause, "paused"),
        MirrorCommand::Resume { name } => change(admin, name, &MirrorChange::Resume, "resumed"),
        MirrorCommand::SkipLost(chosen) => switch::skip_lost(admin, chosen),
        MirrorCommand::Retry(chosen) => switch::retry(admin, chosen),
        MirrorCommand::CopyAccess { args, users_from } => {
            access::copy_all(admin, args, users_from.as_deref())
        }
        MirrorCommand::CopyAcls(args) => access::copy_acls(admin, args),
        MirrorCommand::CopySchemas { args, registry } => {
            schemas::copy(admin, &bootstrap, args, registry)
        }
        MirrorCommand::ReleaseDefaults(args) => defaults::release(admin, args),
        MirrorCommand::CheckBack(args) => way_back::run(admin, args, bootstrap.timeout()),
        MirrorCommand::Delete { name, delete_topics, yes } => {
            delete(admin, name, *delete_topics, *yes)
        }
    }
}

fn change(admin: &mut Admin, name: &str, change: &MirrorChange, done: &str) -> Result<()> {
    cluster::alter(admin, name, change)?;
    say(&format!("{done} mirror {}", printable(name)));
    Ok(())
}

/// Creates a mirror, and waits up to `timeout` for the first round of its agent.
fn create(admin: &mut Admin, name: &str, options: &OptionArgs, timeout: Duration) -> Result<()> {
    let existed = cluster::list(admin)?.iter().any(|mirror| mirror.name == name);
    cluster::alter(admin, name, &MirrorChange::Create(options.checked()?))?;
    let deadline = now() + timeout;
    let mut status = cluster::status(admin, name)?;
    let mut poller = StatusPoller::new(name);
    while status.agent.is_none() && now() < deadline {
        status = poller.try_next(admin)?;
    }
    // The first broker that was asked may have answered before the agent had created the topics.
    let status = cluster::status(admin, name)?;
    let agent = status.agent.clone().unwrap_or_default();
    if let Some(problem) = agent.problem.filter(|_| !existed && status.topics.is_empty()) {
        // A mistyped address should not leave a mirror behind that fails /health.
        cluster::alter(admin, name, &MirrorChange::Delete { with_topics: false })?;
        return Err(Error::refused(format!("the mirror was not created: {problem}")));
    }
    say(&format!("created mirror {name} with {}", show::size(&status)));
    show::warnings(&status);
    say(&format!("`ringlog mirror status {name} --wait` shows the progress of the first copy"));
    Ok(())
}

fn delete(admin: &mut Admin, name: &str, with_topics: bool, is_yes: bool) -> Result<()> {
    let status = cluster::status(admin, name)?;
    let copies = unpromoted(&status);
    if with_topics && !copies.is_empty() {
        say(&format!(
            "These topics are deleted here, and stay in the source: {}",
            copies.join(", ")
        ));
        confirm("Delete them?", is_yes)?;
    }
    change(admin, name, &MirrorChange::Delete { with_topics }, "deleted")
}
