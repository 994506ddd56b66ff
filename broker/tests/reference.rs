//! Generates the pages in `docs/reference` from the code's own tables, and fails if a page in the
//! repository is stale. With `UPDATE_REFERENCE=1` the tests rewrite the pages instead.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clap::{Arg, Command, CommandFactory};
use ringlog_api::table::{ApiSpec, ForwardingMode, ListenerKind, TABLE};
use ringlog_broker::cli::Cli;
use ringlog_metadata::{
    broker_config, config_docs, group_config, no_effect, topic_config, unused_config,
};
use ringlog_metrics::recent::RecentSamples;
use ringlog_metrics::report;
use ringlog_metrics::report::ProcessInfo;
use ringlog_metrics::status::ProcessStatus;
use ringlog_metrics::text::SeriesNames;
use ringlog_wire::ErrorCode;

use crate::common::exposition::{Page, get};
use crate::common::records::batch;
use crate::common::{Broker, Options, eventually};
use crate::monitoring::commit_all;

const UPDATE: &str = "UPDATE_REFERENCE=1 cargo test --test broker reference";

/// Compares a page with its expected text. With `UPDATE_REFERENCE=1`, rewrites the page instead.
fn check_page(name: &str, body: &str) {
    let expected = format!("<!-- Generated from the code. To update it: {UPDATE} -->\n\n{body}");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference").join(name);
    if std::env::var_os("UPDATE_REFERENCE").is_some_and(|value| value == "1") {
        return std::fs::write(path, expected).expect("the page can be written");
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    let difference = expected.lines().zip(found.lines()).find(|(new, old)| new != old);
    assert!(
        found == expected,
        "docs/reference/{name} is stale. Run `{UPDATE}`.\nFirst changed line (new, old): \
         {difference:#?}"
    );
}

/// A Markdown table, with an empty line before it.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut out = format!("\n| {} |\n|{}\n", head.join(" | "), "---|".repeat(N));
    for row in rows {
        out += &format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | "));
    }
    out
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

fn code_list<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    texts.into_iter().map(code).collect::<Vec<_>>().join(", ")
}

fn yes_or_no(is_true: bool) -> String {
    if is_true { "yes" } else { "no" }.into()
}

/// Ends a help text with a full stop, which clap leaves out.
fn sentence(text: impl ToString) -> String {
    format!("{}.", text.to_string().trim_end_matches(['.', ' ']))
}

fn flag_row(argument: &Arg) -> [String; 4] {
    let takes_value = argument.get_action().takes_values();
    let value = argument.get_value_names().unwrap_or_default().join(" ");
    let usage = match argument.get_long() {
        Some(long) if takes_value => format!("--{long} {value}"),
        Some(long) => format!("--{long}"),
        None => value,
    };
    let variable = argument.get_env().map(|name| code(&name.to_string_lossy()));
    let help = argument.get_help().unwrap_or_else(|| panic!("{usage} has no help")).to_string();
    // A default that depends on the machine or on other options is described in the help text.
    let (help, default) = match (help.split_once("[default: "), argument.get_default_values()) {
        (Some((help, default)), _) => (help, default.trim_end_matches(']').to_string()),
        (None, [default]) => (&*help, default.to_string_lossy().into_owned()),
        (None, _) => (&*help, String::new()),
    };
    let mut description = sentence(help);
    for choice in argument.get_possible_values().iter().filter(|_| takes_value) {
        description += &format!("<br>{}", code(choice.get_name()));
        description.extend(choice.get_help().map(|help| format!(": {}", sentence(help))));
    }
    [code(&usage), variable.unwrap_or_default(), default, description]
}

/// Renders the sections of a command and its subcommands. `path` is the command as a user types it.
fn command_sections(command: &Command, path: &str) -> String {
    let about = command.get_long_about().or(command.get_about()).expect("a description");
    let mut out = format!("\n## `{path}`\n\n{}\n", sentence(about));
    // These commands take the same options as the broker, which are not listed again.
    let is_repeated = |argument: &Arg| {
        ["ringlog check", "ringlog force-quorum", "ringlog restore"].contains(&path)
            && argument.get_help_heading().is_some()
    };
    let arguments: Vec<_> =
        command.get_arguments().filter(|it| !it.is_hide_set() && !is_repeated(it)).collect();
    let mut headings = Vec::new();
    for heading in arguments.iter().map(|argument| argument.get_help_heading()) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    headings.sort_by_key(Option::is_some);
    for heading in headings {
        out.extend(heading.map(|heading| format!("\n### {heading}\n")));
        let group = arguments.iter().filter(|argument| argument.get_help_heading() == heading);
        let rows = group.map(|argument| flag_row(argument));
        out += &table(["Argument", "Variable", "Default", "Description"], rows);
    }
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        out += &command_sections(subcommand, &format!("{path} {}", subcommand.get_name()));
    }
    out
}

#[test]
fn the_page_of_flags_is_current() {
    let intro = "# Commands and flags\n\nEvery command also takes `--help`, and \
                 `ringlog --version` prints the version and the commit. The flags of a command \
                 apply to its subcommands too. Kafka's settings are on [their own page]\
                 (settings.md).\n";
    check_page("flags.md", &format!("{intro}{}", command_sections(&Cli::command(), "ringlog")));
}

fn default_cell(default: Option<&str>) -> String {
    match default {
        None => "not set".into(),
        Some("") => "empty".into(),
        Some(value) => code(value),
    }
}

/// Whether the page on logins describes a setting.
fn is_read_for_logins(name: &str) -> bool {
    let is_of_name = |text: &str| text.contains(&code(name)) || text.contains(&format!("{name}="));
    is_of_name(include_str!("../docs/operating/logins.md")) || name.starts_with("sasl.mechanism.")
}

fn broker_settings() -> String {
    let rows = broker_config::SETTINGS.iter().map(|setting| {
        [
            code(setting.name),
            default_cell(setting.default),
            yes_or_no(no_effect::of_broker(setting.name).is_none()),
            yes_or_no(setting.mode == broker_config::ConfigUpdateMode::Dynamic),
            config_docs::of_broker(setting.name).expect("every setting has a description"),
        ]
    });
    let others = unused_config::SETTINGS.iter().map(|setting| setting.name);
    let (obeyed, unused): (BTreeSet<&str>, BTreeSet<&str>) =
        others.partition(|name| no_effect::of_broker(name).is_none() || is_read_for_logins(name));
    format!(
        "\n## Broker settings\n\nYou can change a dynamic setting while the broker runs, for \
         example with `kafka-configs`. The broker reads the others only when it starts.\n{}\n\
         These settings take effect too: {}.\n\n\
         ### Kafka's other broker settings\n\nThe following settings have no effect. Ringlog \
         warns about them, or refuses to start if they ask for something that it must not ignore, \
         such as security.\n\n{}.\n",
        table(["Setting", "Default", "Has an effect", "Dynamic", "Description"], rows),
        code_list(obeyed),
        code_list(unused),
    )
}

fn topic_settings() -> String {
    let rows = topic_config::SETTINGS.iter().map(|setting| {
        [
            code(setting.name),
            default_cell(Some(setting.default)),
            yes_or_no(no_effect::of_topic(setting.name).is_none()),
            code_list(setting.brokers.iter().map(|(name, _)| *name)),
            config_docs::of_topic(setting.name).expect("every setting has a description").into(),
        ]
    });
    format!(
        "\n## Topic settings\n\nA topic that does not have a setting takes the value of the first \
         broker setting in its row that is set, and otherwise the default.\n{}",
        table(["Setting", "Default", "Has an effect", "Broker settings", "Description"], rows)
    )
}

fn group_settings() -> String {
    let rows = group_config::SETTINGS.iter().map(|setting| {
        [
            code(setting.name),
            default_cell(Some(setting.default)),
            code_list(setting.broker_name().as_deref()),
            config_docs::of_group(setting.name).unwrap_or_default(),
        ]
    });
    let header = ["Setting", "Default", "Broker setting", "Description"];
    format!("\n## Group settings\n{}", table(header, rows))
}

#[test]
fn the_page_of_settings_is_current() {
    let intro = "# Settings\n\nSettings have the same names as in Kafka, and Ringlog's own begin \
                 with `ringlog.`. Ringlog accepts a setting that has no effect and logs a warning. \
                 [Configuration](../operating/configuration.md) explains where to set them.\n";
    let sections = [broker_settings(), topic_settings(), group_settings()];
    check_page("settings.md", &format!("{intro}{}", sections.concat()));
}

/// The metrics of a broker that has done enough for every label to appear.
fn metrics_of_a_broker() -> String {
    let broker = Broker::start_with(Options { http: "127.0.0.1:0", ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("counted", 1);
    client.append(&topic, 0, batch(&[b"value".as_slice()]));
    assert_eq!(client.fetch(&topic, 0, 77).error_code, ErrorCode::OffsetOutOfRange);
    eventually("a commit", || commit_all(&mut client, "g", "counted", 1, 0).then_some(()));
    let page = || Some(get(&broker, "/metrics").1).filter(|it| it.contains("ringlog_group_lag{"));
    eventually("the metrics of the group", page)
}

/// The metrics of the process, including those that this machine's kernel may not provide.
fn metrics_of_the_process() -> String {
    let mut process = ringlog_shard::process::stats();
    process.resident_bytes = Some(0);
    process.virtual_bytes = Some(0);
    process.open_files = Some(0);
    process.open_files_max = Some(0);
    process.disk_read_bytes = Some(0);
    process.disk_written_bytes = Some(0);
    process.threads = Some(0);
    process.cpu_seconds = Some(0.0);
    let status = ProcessStatus { controller: Some(Default::default()), ..Default::default() };
    let info = ProcessInfo {
        process,
        started_seconds: 0.0,
        node_id: 1,
        findings: Default::default(),
        status,
    };
    let now = ringlog_client::now();
    report::page(&[], &info, SeriesNames::Shown)
        + &RecentSamples::new(now).page(now, &[], &info.status, SeriesNames::Shown)
}

#[test]
fn the_page_of_metrics_is_current() {
    let mut rows = BTreeMap::new();
    for text in [metrics_of_a_broker(), metrics_of_the_process()] {
        let page = Page::read(&text);
        for line in text.lines().filter_map(|line| line.strip_prefix("# HELP ")) {
            let (name, help) = line.split_once(' ').expect("a name and a help text");
            let names = [name.to_string(), format!("{name}_count")];
            let series = page.samples.keys().filter(|(name, _)| names.contains(name));
            let labels: BTreeSet<&str> =
                series.flat_map(|(_, labels)| labels.keys().map(String::as_str)).collect();
            let row = [code(name), page.kinds[name].clone(), code_list(labels), help.to_string()];
            rows.entry(name.to_string()).or_insert(row);
        }
    }
    let intro = "# Metrics\n\nThe broker serves these metrics at `/metrics` in the text format of \
                 Prometheus. A metric that Kafka has too has the name that the Prometheus JMX \
                 exporter usually gives it. [Monitoring](../operating/monitoring.md) says what to \
                 watch.\n";
    let table = table(["Metric", "Type", "Labels", "Description"], rows.into_values());
    check_page("metrics.md", &format!("{intro}{table}"));
}

fn api_row(spec: &ApiSpec) -> [String; 5] {
    let versions = match (spec.api.min, spec.api.max) {
        (min, max) if min == max => min.to_string(),
        (min, max) => format!("{min} to {max}"),
    };
    let forwarded = match spec.forwarding {
        ForwardingMode::Never => "no",
        ForwardingMode::Always => "yes",
        ForwardingMode::AfterChecks => "yes, after the broker has checked it",
    };
    [
        spec.api.key.to_string(),
        spec.api.name.into(),
        versions,
        forwarded.into(),
        spec.right.to_string(),
    ]
}

#[test]
fn the_page_of_apis_is_current() {
    let intro = "# Supported APIs\n\nRinglog answers these requests of the Kafka protocol. It \
                 closes the connection on any other request or version, except that it answers \
                 every version of ApiVersions.\n\nA broker \
                 forwards some requests to the active controller. On a single node, that \
                 controller runs in the same process.\n\nThe column \"Right\" says what a client \
                 needs if the node [enforces ACLs](../operating/acls.md).\n";
    let served = TABLE.iter().filter(|spec| spec.is_served_by(ListenerKind::Broker));
    let table = table(["Key", "API", "Versions", "Forwarded", "Right"], served.map(api_row));
    let controllers = "\n## The controller listener\n\nA controller of a cluster answers these \
                       requests from brokers, from other controllers, and from tools that are run \
                       with `--bootstrap-controller`.\n";
    let served = TABLE.iter().filter(|spec| spec.is_served_by(ListenerKind::Controller));
    let rows = served.map(|spec| {
        let [key, name, versions, ..] = api_row(spec);
        [key, name, versions, spec.controller_right.to_string()]
    });
    let own = self::table(["Key", "API", "Versions", "Right"], rows);
    check_page("apis.md", &format!("{intro}{table}{controllers}{own}"));
}
