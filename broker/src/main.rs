//! `ringlog`: reads what the user asked for, then serves until it is told to stop, or checks the
//! machine.
#![forbid(unsafe_code)]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, anyhow, bail};
use clap::error::ContextKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches};
use clap_complete::Shell;
use ringlog_broker::cli::{BrokerArgs, Cli, Command};
use ringlog_broker::{check, serve};
use ringlog_client::Error;
use ringlog_config::{
    Config, ConfigInputs, Flags, HostNetwork, LogFormat, MachineResources, canonical_host_name,
    random_uuid,
};
use ringlog_dirs::blocking::carry_out;
use ringlog_metrics::log_writer::LogWriter;
use ringlog_metrics::loggers;
use ringlog_shard::buf::keep_freed_heap;
use ringlog_shard::cgroup::CgroupLimits;
use ringlog_shard::placement::Cpus;
use ringlog_tools::{
    acl, cluster, consume, group, kafka_script, local, log, output, probe, produce, quota, restore,
    schema, settings, topic, traffic, transaction, user,
};
use rustix::process::{Signal, set_parent_process_death_signal};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, reload};

/// "File size limit exceeded": a write past RLIMIT_FSIZE must be an error of that write, not our
/// death.
const SIGXFSZ: i32 = 25;

/// The exit code when a signal ends the broker without a clean shutdown: during the start, or on a
/// second signal.
const ENDED_BY_SIGNAL: i32 = 130;

/// The clocks of the process.
const CLOCKS: serve::Clocks = serve::Clocks { wall_ms, now };

/// It is set when the logging begins.
static LOG_WRITER: OnceLock<LogWriter> = OnceLock::new();

fn main() -> ExitCode {
    ringlog_shard::panics::abort_on_panic();
    let matches = Cli::command().try_get_matches().unwrap_or_else(|error| exit_with_usage(&error));
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let matches = matches.subcommand().map_or(&matches, |(_, matches)| matches);
    let outcome = match cli.command {
        None => with_config(cli.broker, matches, serve_until_signal),
        Some(Command::Check(args)) => {
            with_config(*args, matches, |config| Ok(check::run(&config, CLOCKS)))
        }
        Some(Command::Topic(args)) => Ok(run_tool(|out| topic::run(&args, out))),
        Some(Command::Produce(args)) => Ok(run_tool(|_| produce::run(&args))),
        Some(Command::Consume(args)) => Ok(run_tool(|_| consume::run(&args))),
        Some(Command::Group(args)) => Ok(run_tool(|out| group::run(&args, out))),
        Some(Command::Top(args)) => Ok(run_tool(|out| traffic::run_top(&args, out))),
        Some(Command::Client(args)) => Ok(run_tool(|out| traffic::run_client(&args, out))),
        Some(Command::Schema(args)) => Ok(run_tool(|_| schema::run(&args))),
        Some(Command::Settings(args)) => Ok(run_tool(|out| settings::run(&args, out))),
        Some(Command::LogLevel(args)) => Ok(run_tool(|out| settings::run_log_level(&args, out))),
        Some(Command::Transaction(args)) => Ok(run_tool(|out| transaction::run(&args, out))),
        Some(Command::Mirror(args)) => Ok(run_tool(|_| ringlog_tools::mirror::run(&args))),
        Some(Command::User(args)) => Ok(run_tool(|out| user::run(&args, out))),
        Some(Command::Acl(args)) => Ok(run_tool(|out| acl::run(&args, out))),
        Some(Command::Quota(args)) => Ok(run_tool(|out| quota::run(&args, out))),
        Some(Command::Cluster(args)) => {
            let code = cluster::run(&args).unwrap_or_else(|error| output::report(&error));
            Ok(if code == ExitCode::SUCCESS { output::finish("") } else { code })
        }
        Some(Command::SchemaWorker) => {
            Ok(ringlog_schemas::serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
        }
        Some(Command::Local(args)) => local::run(&args).map(|()| ExitCode::SUCCESS),
        Some(Command::ForceQuorum { yes, node }) => with_config(*node, matches, |config| {
            serve::force_quorum(config, CLOCKS, yes).map(|text| print_plan_or_result(&text, yes))
        }),
        Some(Command::Restore { args, node }) => with_config(*node, matches, |config| {
            restore::run(&config, &args, wall_ms(), random_uuid, carry_out)
                .map(|text| print_plan_or_result(&text, args.yes))
        }),
        Some(Command::Probe(args)) => {
            // Docker knows only the exit codes 0 and 1 for a health check.
            let mut response = String::new();
            let verdict = probe::run(&args, &mut response);
            verdict.and(Ok(output::finish(&response)))
        }
        Some(Command::Log(args)) => Ok(log::run(&args, &variables())),
        Some(Command::KafkaScript(args)) => {
            Ok(run_tool(|out| kafka_script::run(&args, broker_config, out)))
        }
        Some(Command::Completions { shell }) => Ok(print_completions(shell)),
    };
    if let Some(log) = LOG_WRITER.get() {
        log.drain();
    }
    match outcome {
        Ok(code) => code,
        Err(why) => {
            for line in format!("{why:#}").lines() {
                eprintln!("ringlog: {line}");
            }
            ExitCode::FAILURE
        }
    }
}

/// Prints clap's error and exits. clap blames the flag for a bad value in an environment variable,
/// so the variable is named first.
fn exit_with_usage(error: &clap::Error) -> ! {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let usage = context(ContextKind::InvalidArg);
    let value = context(ContextKind::InvalidValue);
    let option = usage.trim_start_matches('-').split(' ').next();
    let command = Cli::command();
    let argument = command.get_arguments().find(|argument| argument.get_long() == option);
    if let Some(variable) = argument.and_then(clap::Arg::get_env)
        && std::env::var(variable).is_ok_and(|found| found == value)
    {
        eprintln!("ringlog: the environment has {}={value}", variable.display());
    }
    // `kafka-server-start.sh` takes its file without a flag.
    let word = context(ContextKind::InvalidSubcommand);
    if word.ends_with(".properties") {
        eprintln!("ringlog: to start a broker with this file, run `ringlog --config {word}`");
        std::process::exit(error.exit_code());
    }
    error.exit()
}

/// Resolves the configuration and runs `action` with it. An error about an option names the flag,
/// the variable or the line of the file that gave its value.
fn with_config(
    args: BrokerArgs,
    matches: &ArgMatches,
    action: impl FnOnce(Config) -> anyhow::Result<ExitCode>,
) -> anyhow::Result<ExitCode> {
    let config = resolve_config(args, matches)?;
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    let origins = config.origins.clone();
    action(config).map_err(|error| anyhow!(origins.attribute(&format!("{error:#}"))))
}

/// The configuration that a broker would have in this environment, with this `--config`.
fn broker_config(file: Option<&str>) -> anyhow::Result<Config> {
    let flag = file.map(|file| format!("--config={file}"));
    let matches =
        Cli::command().try_get_matches_from(["ringlog".into()].into_iter().chain(flag))?;
    resolve_config(Cli::from_arg_matches(&matches)?.broker, &matches)
}

/// Reads all sources of the configuration, and begins the log.
fn resolve_config(args: BrokerArgs, matches: &ArgMatches) -> anyhow::Result<Config> {
    let BrokerArgs { config, kafka_image_root, as_kafka_server_start, stop_with_parent, flags } =
        args;
    if stop_with_parent {
        set_parent_process_death_signal(Some(Signal::TERM)).context("--stop-with-parent")?;
    }
    let mut sources = ConfigInputs::new(network());
    if let Some(path) = config {
        sources.add_file(&path.display().to_string(), &read_config(&path)?);
    }
    if as_kafka_server_start {
        sources.set_file_complete();
    }
    if let Some(root) = kafka_image_root {
        sources.set_image_root(root);
    }
    sources.add_environment(std::env::vars_os());
    for argument in Cli::command().get_arguments() {
        let (Some(option), Some(variable)) = (argument.get_long(), argument.get_env()) else {
            continue;
        };
        match matches.value_source(argument.get_id().as_str()) {
            Some(ValueSource::CommandLine) => sources.note_option(option, None),
            Some(ValueSource::EnvVariable) => sources.note_option(option, variable.to_str()),
            _ => {}
        }
    }
    sources.add_flags(flags);
    let Flags { log_format, log, .. } = sources.flags();
    let logging = begin_logging(log_format.unwrap_or(LogFormat::Auto), log.as_deref())
        .map_err(|error| sources.origins().attribute(&format!("{error:#}")));
    match (Config::from_sources(sources, &machine()?), logging) {
        (Ok(config), Ok(())) => Ok(config),
        (Err(problems), Err(problem)) => bail!("{problems}\n{problem}"),
        (Err(problems), Ok(())) => bail!(problems),
        (Ok(_), Err(problem)) => bail!(problem),
    }
}

/// The environment, without the variables that are not UTF-8.
fn variables() -> BTreeMap<String, String> {
    let text =
        |(name, value): (OsString, OsString)| name.into_string().ok().zip(value.into_string().ok());
    std::env::vars_os().filter_map(text).collect()
}

fn run_tool(run: impl FnOnce(&mut String) -> Result<(), Error>) -> ExitCode {
    let mut out = String::new();
    let done = run(&mut out);
    let printed = output::finish(&out);
    done.map_or_else(|error| output::report(&error), |()| printed)
}

fn print_completions(shell: Shell) -> ExitCode {
    // clap_complete panics if a write fails, so it does not write to standard output itself.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "ringlog", &mut script);
    output::finish(&String::from_utf8_lossy(&script))
}

/// Ends a command that only shows its plan unless it `is_confirmed`.
fn print_plan_or_result(text: &str, is_confirmed: bool) -> ExitCode {
    let printed = output::finish(text);
    if is_confirmed { printed } else { output::report(&output::not_confirmed()) }
}

fn serve_until_signal(config: Config) -> anyhow::Result<ExitCode> {
    keep_freed_heap(config.freed_heap_bytes());
    let xfsz = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(SIGXFSZ, xfsz).context("SIGXFSZ")?;
    let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP]).context("signals")?;

    let started = Arc::new(OnceLock::<Box<dyn Fn() + Send + Sync>>::new());
    let running = Arc::clone(&started);
    std::thread::spawn(move || {
        let mut is_stopping = false;
        for signal in signals.forever() {
            if signal == SIGHUP {
                tracing::warn!(
                    "SIGHUP is ignored: restart the broker to read its configuration again, or \
                     stop it with SIGTERM"
                );
                continue;
            }
            let Some(stop) = running.get() else {
                // Whatever is on the disk now is what a crash could have left.
                tracing::info!(signal, "received a stop signal before the logs were open: exiting");
                std::process::exit(ENDED_BY_SIGNAL);
            };
            if is_stopping {
                tracing::warn!(
                    signal,
                    "received a second stop signal: exiting without a clean shutdown"
                );
                std::process::exit(ENDED_BY_SIGNAL);
            }
            is_stopping = true;
            tracing::info!(signal, "stopping");
            stop();
        }
    });
    tracing::info!("found {}", config.limits);
    let data_dir = config.data_dir.clone();
    if !config.is_broker {
        let server = serve::ControllerServer::start(config, CLOCKS)
            .map_err(|error| anyhow!(check::with_remedy(&error, &data_dir)))?;
        let _ = started.set(server.stopper());
        return server.wait().map(|()| ExitCode::SUCCESS);
    }
    let server = serve::start(config, CLOCKS)
        .map_err(|error| anyhow!(check::with_remedy(&error, &data_dir)))?;
    let _ = started.set(server.stopper());
    server.wait()?;
    Ok(ExitCode::SUCCESS)
}

#[allow(clippy::disallowed_methods, reason = "here the process's clock enters, as an argument")]
fn now() -> Instant {
    Instant::now()
}

#[allow(clippy::disallowed_methods, reason = "here the process's clock enters, as an argument")]
fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

#[allow(clippy::disallowed_methods, reason = "the file is read before there is a shard")]
fn read_config(path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path)
        .with_context(|| format!("the configuration file {} cannot be read", path.display()))
}

/// The machine's name, and whether it has IPv6, as the kernel tells it.
fn network() -> HostNetwork {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let host_name = match read("/proc/sys/kernel/hostname").trim() {
        "" => HostNetwork::default().host_name,
        name => canonical_host_name(name, &read("/etc/hosts")).to_string(),
    };
    HostNetwork::of_machine(host_name, !read("/proc/net/if_inet6").is_empty())
}

fn begin_logging(format: LogFormat, filter: Option<&str>) -> anyhow::Result<()> {
    let rust_log = std::env::var("RUST_LOG").ok();
    let origin = if filter.is_some() { "--log" } else { "RUST_LOG" };
    let filter = filter.or(rust_log.as_deref()).unwrap_or("info");
    let parsed = EnvFilter::try_new(loggers::with_targets(filter)).map_err(|error| {
        anyhow!(
            "{origin}: expected a filter such as info,ringlog_broker=debug, found {filter:?}: \
             {error}"
        )
    })?;
    // Do not report a failed log write on the same stream: that would end the process.
    let lines = tracing_subscriber::fmt::layer().log_internal_errors(false);
    let (parsed, handle) = reload::Layer::new(parsed);
    let filtered = tracing_subscriber::registry().with(parsed);
    let colours = format == LogFormat::Auto
        && std::io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let log = LogWriter::start(std::io::stderr()).context("the log's thread cannot start")?;
    let log = LOG_WRITER.get_or_init(|| log);
    match format {
        LogFormat::Auto | LogFormat::Text => {
            let writer = || loggers::SingleLines(log.clone());
            filtered.with(lines.with_target(false).with_ansi(colours).with_writer(writer)).init()
        }
        LogFormat::Json => {
            let writer = || loggers::WithLoggerNames(log.clone());
            filtered.with(lines.json().with_writer(writer)).init()
        }
    }
    loggers::install(filter, move |filter| {
        let filter = EnvFilter::new(loggers::with_targets(filter));
        handle.reload(filter).expect("the log lasts as long as the process");
    });
    Ok(())
}

/// What this process may use, as the kernel tells it.
fn machine() -> anyhow::Result<MachineResources> {
    let read = |path: &str| {
        std::fs::read_to_string(path)
            .map_err(|error| anyhow!("{path}: {error} (is /proc mounted?)"))
    };
    let status = read("/proc/self/status")?;
    let meminfo = read("/proc/meminfo")?;
    let field = |text: &str, name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        line.map(|rest| rest.trim().to_string()).with_context(|| format!("/proc has no {name}"))
    };
    let cpus = ringlog_config::parse_list(&field(&status, "Cpus_allowed_list:")?)?;
    let Cpus { cores, siblings } = Cpus::among(cpus);
    let memory = field(&meminfo, "MemTotal:")?;
    let kib = memory.split_whitespace().next().and_then(|n| n.parse::<u64>().ok());
    let memory_bytes = kib.with_context(|| format!("MemTotal: {memory}"))? << 10;
    // The kernel derives this from `vm.dirty_background_bytes` or `vm.dirty_background_ratio`.
    // It only saves writes, so a sandbox that hides it must not stop the start.
    let dirty_pages = read("/proc/vmstat")
        .and_then(|vmstat| Ok(field(&vmstat, "nr_dirty_background_threshold")?.parse::<u64>()?));
    let page_bytes = rustix::param::page_size() as u64;
    Ok(MachineResources {
        cpus: cores,
        siblings,
        memory_bytes,
        dirty_bytes_max: dirty_pages.map_or(u64::MAX, |pages| pages * page_bytes),
        limits: CgroupLimits::of_process(),
    })
}
