//! The commands of `ringlog schema`.

pub(crate) mod import;
mod propose;
mod show;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ringlog_client::Result;
use ringlog_registry::{CompatibilityLevel, RegistryMode};
use serde::Deserialize;
use serde_json::json;

use self::propose::SchemaProposal;
use self::show::{ListArgs, ShowArgs};
use crate::connect::ConnectArgs;
use crate::output::{confirm, printable, say};
use crate::registry::{RegistryArgs, RegistryReader, RestClient, path, versions_path};

/// The arguments of `ringlog schema`.
#[derive(Args, Clone, Debug)]
pub struct SchemaArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum SchemaCommand {
    /// List the subjects
    List(ListArgs),
    /// Print a version of a subject
    Show(ShowArgs),
    /// Add a schema to a subject, unless the subject has it already
    Register(SchemaProposal),
    /// Say whether a schema is compatible with a subject. The exit code is 7 if it is not
    Check(SchemaProposal),
    /// Soft-delete a subject or one of its versions. Its messages stay readable
    Delete(DeleteArgs),
    /// Show or set the compatibility level
    Compatibility {
        #[command(flatten)]
        scope: ConfigScope,
        /// The new level: none, backward, forward, full, backward_transitive, forward_transitive or
        /// full_transitive
        #[arg(long, value_name = "LEVEL")]
        set: Option<CompatibilityLevel>,
    },
    /// Show or set which changes the registry accepts
    Mode {
        #[command(flatten)]
        scope: ConfigScope,
        /// The new mode: readwrite, readonly, readonly_override or import
        #[arg(long, value_name = "MODE")]
        set: Option<RegistryMode>,
    },
    /// Copy a running registry with its ids, versions and settings. You can repeat this command
    Import {
        /// The address of that registry, which may have the form https://USER:PASSWORD@HOST/PATH
        #[arg(long, env = "RINGLOG_IMPORT_FROM", value_name = "URL", hide_env_values = true)]
        from: String,
        /// Only look for conflicts, and say what would be copied
        #[arg(long)]
        dry_run: bool,
    },
}

/// Whose setting is meant.
#[derive(Args, Clone, Debug)]
struct ConfigScope {
    /// The subject [default: all subjects that have no setting of their own]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// Remove the subject's own setting
    #[arg(long, requires = "subject", conflicts_with = "set")]
    unset: bool,
}

#[derive(Args, Clone, Debug)]
struct DeleteArgs {
    /// The subject
    subject: String,
    /// Delete only this version
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    version: Option<i32>,
    /// Remove what is already soft-deleted. Its messages may then become unreadable
    #[arg(long)]
    permanent: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

/// The answer of `/mode`.
#[derive(Deserialize)]
struct ModeBody {
    mode: RegistryMode,
}

/// Runs a command, and prints its result.
///
/// # Errors
/// The registry cannot be reached, or refuses. An incompatible schema gets a line for each reason.
pub fn run(args: &SchemaArgs) -> Result<()> {
    let brokers = args.connect.bootstrap()?;
    let registry = &args.registry.client(&brokers)?;
    match &args.command {
        SchemaCommand::List(args) => show::list(registry, args),
        SchemaCommand::Show(args) => show::show(registry, args),
        SchemaCommand::Register(proposal) => proposal.register(registry),
        SchemaCommand::Check(proposal) => proposal.check(registry),
        SchemaCommand::Delete(args) => delete(registry, args),
        SchemaCommand::Compatibility { scope, set } => compatibility(registry, scope, *set),
        SchemaCommand::Mode { scope, set } => mode(registry, scope, *set),
        SchemaCommand::Import { from, dry_run } => {
            let source = RestClient::at(from, brokers.security().tls, brokers.timeout());
            import::run(
                &source.map_err(|error| error.about("--from"))?,
                "--from",
                registry,
                *dry_run,
            )
        }
    }
}

fn delete(registry: &RestClient, args: &DeleteArgs) -> Result<()> {
    let mut target = path("subjects", Some(&args.subject));
    let mut name = format!("subject {}", printable(&args.subject));
    if let Some(version) = args.version {
        target = format!("{}/{version}", versions_path(&args.subject));
        name = format!("version {version} of {name}");
    }
    if args.permanent {
        target += "?permanent=true";
        name += " permanently";
    }
    confirm(&format!("Delete {name}?"), args.yes)?;
    registry.delete(&target)?;
    say(&format!("deleted {name}"));
    Ok(())
}

fn compatibility(
    registry: &RestClient,
    scope: &ConfigScope,
    set: Option<CompatibilityLevel>,
) -> Result<()> {
    let target = path("config", scope.subject.as_deref());
    if let Some(level) = set {
        registry.put(&target, &json!({ "compatibility": level }))?;
    } else if scope.unset {
        registry.delete(&target)?;
    }
    say(&registry.level(scope.subject.as_deref())?.to_string());
    Ok(())
}

fn mode(registry: &RestClient, scope: &ConfigScope, set: Option<RegistryMode>) -> Result<()> {
    let target = path("mode", scope.subject.as_deref());
    if let Some(mode) = set {
        registry.put(&target, &json!({ "mode": mode }))?;
    } else if scope.unset {
        registry.delete(&target)?;
    }
    say(&registry.get::<ModeBody>(&format!("{target}?defaultToGlobal=true"))?.mode.to_string());
    Ok(())
}
