//! Makes each array and each string of every API long, and measures what the request costs.
//!
//! For the whole sweep, run `.ci/weekly costs`.
//! `RINGLOG_SWEEP_APIS=Metadata,Fetch` selects APIs, and `RINGLOG_SWEEP_LENGTH=10000` leaves out
//! longer arrays and bytes, which suits a build without optimisation.

use std::time::Duration;

use ringlog_api::cost::BODY_BYTES_MAX;
use ringlog_api::table::{ApiSpec, ListenerKind, TABLE};
use ringlog_wire::Uuid;
use ringlog_wire::codec::{REQUEST_ELEMENTS_MAX, STRING_BYTES_MAX};
use ringlog_wire::edit::Field;

use super::node::{Node, REQUEST_BYTES_MAX, exchange, frame, last};
use crate::common::Client;

/// A longer turn is marked in the output. It depends on the machine, so it fails no test.
const TURN_GOAL: Duration = Duration::from_millis(100);

/// How a field is made long.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Shape {
    /// A string or bytes of the greatest length.
    Value,
    /// An array whose elements are all equal.
    Repeated,
    /// An array whose elements have different names, ids and indexes.
    Distinct,
    /// An array whose elements have different names, but equal ids.
    Aliases,
    /// An array whose elements have long strings.
    LongInside,
    /// An array in a request whose other strings are long.
    LongAround,
}

#[derive(Debug)]
struct Case {
    version: i16,
    path: Vec<&'static str>,
    shape: Shape,
    /// The arrays and the strings in one element, counting the long array itself.
    arrays: usize,
    strings: usize,
}

/// The cases of an API. Each field is tried in the last version that has it.
fn cases(spec: &ApiSpec) -> Vec<Case> {
    use Shape::{Aliases, Distinct, LongAround, LongInside, Repeated, Value};
    let mut cases: Vec<Case> = Vec::new();
    for version in spec.api.versions().rev() {
        let mut arrays = Vec::new();
        let mut values = Vec::new();
        let mut ids = Vec::new();
        frame(spec.api, version, &mut |path, field| match field {
            Field::IsPresent(it) => *it = true,
            Field::Length(it) => {
                *it = 1;
                arrays.push(path.to_vec());
            }
            Field::Text(_) | Field::Bytes(_) => values.push(path.to_vec()),
            Field::Id(_) => ids.push(path.to_vec()),
            _ => {}
        });
        let shapes = [Repeated, Distinct, Aliases, LongInside, LongAround];
        let of_arrays = arrays.iter().flat_map(|path| shapes.map(|shape| (path, shape)));
        for (path, shape) in of_arrays.chain(values.iter().map(|path| (path, Value))) {
            let inside = |all: &[Vec<&str>]| all.iter().filter(|it| it.starts_with(path)).count();
            let arrays = inside(&arrays);
            let strings = inside(&values);
            let applies = match shape {
                Aliases => strings > 0 && inside(&ids) > 0,
                LongInside => strings > 0,
                LongAround => strings < values.len(),
                _ => true,
            };
            if applies && !cases.iter().any(|it| it.path == *path && it.shape == shape) {
                cases.push(Case { version, path: path.clone(), shape, arrays, strings });
            }
        }
    }
    cases
}

impl Case {
    /// The lengths to try until the node answers. Each is just below one of the node's limits.
    fn lengths(&self) -> Vec<usize> {
        let below = |limit: usize| (limit - limit / 100) / self.arrays.max(1);
        let bytes = [2 * BODY_BYTES_MAX, BODY_BYTES_MAX, 2 << 20].map(|it| it - it / 16);
        match self.shape {
            Shape::Value => bytes.into(),
            Shape::LongInside => bytes.map(|it| it / STRING_BYTES_MAX / self.strings).into(),
            Shape::LongAround => [100_000, 75_000, 30_000, 1000, 280, 120, 50].map(below).into(),
            _ => {
                [1_000_000, REQUEST_ELEMENTS_MAX, 100_000, 75_000, 30_000, 10_000].map(below).into()
            }
        }
    }

    fn frame(&self, node: &Node, spec: &ApiSpec, length: usize, serial: usize) -> Vec<u8> {
        let shape = self.shape;
        let api = spec.api.name;
        let joins = api == "JoinGroup" || api.ends_with("GroupHeartbeat");
        let mut count = 0_u32;
        frame(spec.api, self.version, &mut |path, field| {
            let is_inside = path.starts_with(&self.path);
            let name = last(path);
            let is_long = match shape {
                Shape::Value | Shape::LongInside => is_inside,
                _ => shape == Shape::LongAround && !is_inside,
            };
            let differs = is_inside && shape == Shape::Distinct;
            let leads_there = self.path.starts_with(path);
            count += u32::from(is_inside);
            match field {
                Field::IsPresent(it) if leads_there => *it = true,
                Field::Length(it) if path == self.path && shape != Shape::Value => *it = length,
                // A member that joins owns nothing, and has a simple topology.
                Field::Length(it) if joins && !leads_there && is_empty_in_join(name) => *it = 0,
                Field::IsPresent(it) if joins && name.ends_with("offsets") => *it = false,
                Field::Bytes(it) if is_inside && shape == Shape::Value => *it = vec![0; length],
                Field::Text(it) if is_long => *it = long_text(count),
                Field::Text(it) if differs || is_inside && shape == Shape::Aliases => {
                    *it = format!("n{count}");
                }
                Field::Text(it) if joins && name == "group_id" => *it = format!("g{serial}"),
                // A static member needs no second request to join.
                Field::IsPresent(it) if api == "JoinGroup" => *it = true,
                Field::Text(it) if api == "JoinGroup" && name == "member_id" => it.clear(),
                Field::Id(it) if differs => *it = Uuid(u128::from(count).to_be_bytes()),
                Field::Integer(it) if differs && (path == self.path || is_index(name)) => {
                    *it = count.into();
                }
                field => node.fill(path, field),
            }
        })
    }
}

fn is_empty_in_join(name: &str) -> bool {
    let parts = ["topic_partitions", "tasks", "regex", "repartition", "copartition", "changelog"];
    parts.iter().any(|part| name.contains(part))
}

fn is_index(name: &str) -> bool {
    name == "partition" || name.ends_with("index") || name.ends_with("_offset")
}

/// A string of the greatest length. Such strings differ only at their ends.
fn long_text(number: u32) -> String {
    format!("{}{number:010}", "x".repeat(STRING_BYTES_MAX - 10))
}

/// Which part of the sweep runs.
struct Sweep {
    /// One in this many cases runs.
    step: usize,
    length_max: usize,
}

impl Sweep {
    /// Returns the cases that cost too much.
    fn run(&self, specs: &[&ApiSpec], has_rights: bool) -> Vec<String> {
        let mut node = Node::start(has_rights);
        let mut failures = Vec::new();
        let specs =
            specs.iter().filter(|spec| has_rights || spec.is_served_by(ListenerKind::Broker));
        let all = specs.flat_map(|spec| cases(spec).into_iter().map(move |case| (*spec, case)));
        for (serial, (spec, case)) in all.enumerate().step_by(self.step) {
            for length in case.lengths().into_iter().filter(|it| *it <= self.length_max) {
                let frame = case.frame(&node, spec, length, serial);
                let mut client = if spec.is_served_by(ListenerKind::Broker) {
                    node.process.client()
                } else {
                    Client::connect(node.controller)
                };
                let (turn, response) = node.longest_turn(|| exchange(&mut client, &frame));
                let peak = node.peak_bytes();
                let outcome = response.map(|it| it.len());
                let Case { version, shape, .. } = &case;
                let path = case.path.join(".");
                let api = spec.api.name;
                let ms = turn.as_millis();
                let mib = peak >> 20;
                let line = format!(
                    "{ms} ms, {mib} MiB: {api} v{version} {path} {shape:?} {length}, \
                     rights {has_rights}, response {outcome:?}"
                );
                println!("{line}{}", if turn >= TURN_GOAL { "   SLOW" } else { "" });
                if peak > REQUEST_BYTES_MAX {
                    failures.push(line);
                }
                // The memory of earlier cases must not count against later ones.
                if peak > REQUEST_BYTES_MAX / 4 {
                    node = Node::start(has_rights);
                }
                if outcome.is_some() {
                    break;
                }
            }
        }
        failures
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_sample_of_long_requests_stays_within_the_memory_bound() {
    let sample = Sweep { step: 53, length_max: REQUEST_ELEMENTS_MAX };
    let failures = sample.run(&Vec::from_iter(TABLE), true);
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
#[ignore = "takes minutes, and needs an optimised build"]
fn no_long_request_takes_too_much_memory() {
    let apis = std::env::var("RINGLOG_SWEEP_APIS");
    let length = std::env::var("RINGLOG_SWEEP_LENGTH");
    let mut specs = Vec::from_iter(TABLE);
    if let Ok(apis) = apis {
        specs.retain(|spec| apis.split(',').any(|name| name == spec.api.name));
    }
    let length_max = length.map_or(usize::MAX, |text| text.parse().expect("a number"));
    let sweep = Sweep { step: 1, length_max };
    let failures = [true, false].map(|has_rights| sweep.run(&specs, has_rights)).concat();
    assert!(failures.is_empty(), "{failures:#?}");
}
