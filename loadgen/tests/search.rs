//! Searches for the highest rate of a broker whose capacity is known.

use std::io::{BufRead, BufReader};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::assert_has;
use crate::cli::{Site, output};

/// A load whose requests stay small.
const LOAD: &str = "produce --partitions 2 --message-bytes 1000 --warmup 0";

/// A broker that takes so many messages a second.
fn site_with(capacity: u32) -> Site {
    let site = Site::new();
    site.0.state().service_time = Duration::from_secs(1) / capacity;
    site
}

/// The rate that a search finds, divided by the capacity.
pub fn share_found(capacity: u32, options: &str) -> Option<f64> {
    let site = site_with(capacity);
    let output = site.start(&format!("{LOAD} --json {options}")).wait_with_output().unwrap();
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    println!("capacity {capacity}, {options}: {}", result["statement"]);
    assert!(result["attempts"][0]["p99_ms"].as_f64() > Some(0.0));
    Some(result["highest_rate"].as_f64()? / f64::from(capacity))
}

/// A busy machine can lower the result or leave none, so this test has no lower limit.
#[test]
fn a_known_capacity_is_not_overstated() {
    assert!(share_found(2000, "--p99-goal 100ms --duration 0.5 --time-limit 20") < Some(1.1));
}

#[test]
fn a_goal_that_no_rate_meets_gives_no_figure() {
    let site = Site::new();
    site.0.state().delay = Duration::from_secs(4);
    let line = format!("{LOAD} --producers 1 --duration 0.2 --drain 0 --p99-goal 100ms");
    assert_has(&output(site.start(&line), 3), "No rate gives the broker a p99 of at most 100 ms.");
}

#[test]
#[ignore = "takes seconds"]
fn a_search_reports_what_it_has_after_ctrl_c() {
    let site = site_with(2000);
    let mut child = site.start(&format!("{LOAD} --duration 2 --p99-goal 1s"));
    let mut progress = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(progress.any(|line| line.unwrap().starts_with("search, run 2: ")));
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let text = output(child, 3);
    assert_has(&text, "is unfinished.");
    assert!(text.lines().filter(|line| line.starts_with("| ")).count() > 1, "{text}");
    assert!(site.0.state().topic.is_none());
}

#[test]
#[ignore = "takes seconds"]
fn a_comparison_that_runs_out_of_time_says_so_and_still_has_equal_rates() {
    let site = site_with(2000);
    let line = "compare --vary broker=a@HERE,b@HERE --with partitions=1 --with producers=1 \
                --with warmup=0 --duration 0.5 --rounds 1 --p99-goal 1m --time-limit 1.5 \
                --output o";
    let text = output(site.start(line), 3);
    assert_has(&text, "sticky, search for b, run 1: ");
    assert_has(&text, "The search for the highest rate of a reached --time-limit.");
    assert_has(&text, "/s, round 1 of 1: b");
    let page = std::fs::read_to_string(site.1.path().join("o/index.html")).unwrap();
    assert_has(&page, "\"withGoal\":\"unfinished\"");
}
