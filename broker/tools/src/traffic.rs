//! `ringlog top` and `ringlog client list` show who uses a cluster right now.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use ringlog_client::{
    ClientConnection, Ranking, Rates, Result, TrafficOrder, TrafficRow, TrafficSource,
};
use ringlog_wire::activity::kept_client_id;

use crate::connect::ConnectArgs;
use crate::output::{check_complete, json_with_gaps, or_dash, size};
use crate::table;

/// The arguments of `ringlog top`.
#[derive(Args, Clone, Debug)]
pub struct TopArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// What makes a row busier than another
    #[arg(long, value_name = "FIGURE", default_value = "bytes")]
    sort: SortFigure,
    /// The most rows of each table
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum SortFigure {
    Bytes,
    In,
    Out,
    Requests,
    Errors,
    Throttled,
}

impl From<SortFigure> for TrafficOrder {
    fn from(figure: SortFigure) -> TrafficOrder {
        match figure {
            SortFigure::Bytes => TrafficOrder::Bytes,
            SortFigure::In => TrafficOrder::In,
            SortFigure::Out => TrafficOrder::Out,
            SortFigure::Requests => TrafficOrder::Requests,
            SortFigure::Errors => TrafficOrder::Errors,
            SortFigure::Throttled => TrafficOrder::Throttled,
        }
    }
}

/// The arguments of `ringlog client`.
#[derive(Args, Clone, Debug)]
pub struct ClientArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: ClientCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum ClientCommand {
    /// List the open connections of all brokers, with their address, user, software and age
    List {
        /// List only the connections of this user
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// List only the connections with this client id
        #[arg(long, value_name = "ID")]
        client: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

/// Runs `ringlog top`, and writes its result to `out`.
///
/// # Errors
/// No broker tells its traffic, or the result lacks that of a broker.
pub fn run_top(args: &TopArgs, out: &mut String) -> Result<()> {
    let admin = &mut args.connect.admin()?;
    let traffic = admin.traffic(args.sort.into(), args.limit as usize)?;
    if args.json {
        *out += &json_with_gaps(&traffic, &admin.gaps);
    } else {
        let tables = [
            ranking(&["USER"], &traffic.users),
            ranking(&["USER", "CLIENT ID"], &traffic.clients),
            ranking(&["TOPIC"], &traffic.topics),
            ranking(&["TOPIC", "PARTITION"], &traffic.partitions),
        ];
        *out += &tables.join("\n");
    }
    check_complete(&admin.gaps)
}

fn bytes_per_second(rate: f64) -> String {
    format!("{}/s", size(rate.ceil() as i64))
}

/// A name that a client has chosen, or what stands for the rest of them.
fn chosen_name(name: Option<&str>) -> String {
    match name {
        None => "(others)".into(),
        Some("") => "-".into(),
        // A client must not pass for one of those.
        Some(name @ ("(others)" | "-")) => format!("{name:?}"),
        Some(name) => name.into(),
    }
}

fn ranking(name_headings: &[&str], ranking: &Ranking) -> String {
    // A quota throttles a client, and no topic.
    let has_throttles = name_headings[0] == "USER";
    let row = |TrafficRow { source, rates }: &TrafficRow| {
        let mut cells = match source {
            TrafficSource::User { user } => vec![chosen_name(user.as_deref())],
            TrafficSource::Client { user, client_id } => {
                vec![chosen_name(user.as_deref()), chosen_name(client_id.as_deref())]
            }
            TrafficSource::Topic { topic } => vec![topic.clone()],
            TrafficSource::Partition { topic, partition } => {
                vec![topic.clone(), partition.to_string()]
            }
        };
        let Rates { bytes_in, bytes_out, requests, errors, throttled_seconds } = *rates;
        cells.extend([bytes_in, bytes_out].map(bytes_per_second));
        // Rounding up keeps a rare error from showing as none.
        cells.extend([requests, errors].map(|rate| format!("{}/s", rate.ceil())));
        if has_throttles {
            cells.push(format!("{} %", (100.0 * throttled_seconds).ceil()));
        }
        cells
    };
    let mut head = [name_headings, &["IN", "OUT", "REQUESTS", "ERRORS"]].concat();
    if has_throttles {
        head.push("THROTTLED");
    }
    let table = table::render(&head, &Vec::from_iter(ranking.busiest.iter().map(row)));
    match ranking.active - ranking.busiest.len() {
        0 => table,
        more => format!("{table}and {more} more\n"),
    }
}

/// Runs `ringlog client`, and writes its result to `out`.
///
/// # Errors
/// As for [`run_top`].
pub fn run_client(args: &ClientArgs, out: &mut String) -> Result<()> {
    let ClientCommand::List { user, client, json } = &args.command;
    let admin = &mut args.connect.admin()?;
    let mut connections = admin.connections()?;
    connections.retain(|connection| {
        user.as_ref()
            .is_none_or(|user| user.strip_prefix("User:").unwrap_or(user) == connection.user)
            && client.as_ref().is_none_or(|id| kept_client_id(id) == connection.client_id)
    });
    *out += &if *json { json_with_gaps(&connections, &admin.gaps) } else { list(&connections) };
    check_complete(&admin.gaps)
}

fn list(connections: &[ClientConnection]) -> String {
    let row = |connection: &ClientConnection| {
        let age = Duration::from_secs(connection.age_ms.max(0) as u64 / 1000);
        vec![
            connection.user.clone(),
            chosen_name(Some(&connection.client_id)),
            connection.address.clone(),
            connection.broker.to_string(),
            or_dash(connection.software.as_ref()),
            humantime::format_duration(age).to_string(),
            bytes_per_second(connection.rates.bytes_in),
            bytes_per_second(connection.rates.bytes_out),
            or_dash(connection.throttled_by.as_ref()),
        ]
    };
    let head =
        ["USER", "CLIENT ID", "ADDRESS", "BROKER", "SOFTWARE", "AGE", "IN", "OUT", "THROTTLED BY"];
    table::render(&head, &Vec::from_iter(connections.iter().map(row)))
}
