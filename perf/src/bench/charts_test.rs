//! Tests of how reports become chart lines.

use serde_json::json;

use super::*;
use crate::bench::results::tests::{TWO, results};

fn series_of(plot: &Plot) -> Vec<(&str, &[(f64, f64)])> {
    plot.series.iter().map(|series| (series.name.as_str(), &series.points[..])).collect()
}

#[test]
fn curves_are_medians_of_the_rounds() {
    let mut made = results(TWO, "p99_us", &[("ringlog", &[1.0, 2.0, 3.0]), ("kafka", &[9.0])]);
    for (index, row) in made.rows.iter_mut().enumerate() {
        let scale = (index + 1) as f64 * 1000.0;
        row.report = json!({"latency": {"percentiles": [
            [0.0, scale], [90.0, 2.0 * scale], [99.0, 3.0 * scale], [100.0, 9.0 * scale],
        ]}});
    }
    // The last round lacks a percentile, so the merged line omits that percentile.
    made.rows[2].report["latency"]["percentiles"].as_array_mut().unwrap().remove(1);
    let workload = &made.head.experiment.workloads[0];
    let plot = percentiles(&made, workload, "", "latency");
    let expected: [(&str, &[(f64, f64)]); 2] = [
        ("Ringlog", &[(0.0, 2.0), (99.0, 6.0)]),
        ("Apache Kafka 4.3.1", &[(0.0, 4.0), (90.0, 8.0), (99.0, 12.0)]),
    ];
    assert_eq!(series_of(&plot), expected);
    assert_eq!(plot.series[0].range, [(1.0, 3.0), (3.0, 9.0)]);
    let kinds: Vec<String> = charts(&made, workload).into_iter().map(|c| c.kind).collect();
    assert!(kinds.contains(&"latency".to_string()), "{kinds:?}");
}

#[test]
fn reports_without_a_curve_have_a_few_points() {
    let latency = json!({"p50_us": 1000.0, "p99_us": 4000.0, "max_us": 1.0});
    assert_eq!(curve(Some(&latency)), [(50.0, 1.0), (99.0, 4.0)]);
    let few = json!({"count": 99, "p50_us": 1000.0, "p99_us": 4000.0});
    assert_eq!(curve(Some(&few)), [(50.0, 1.0)]);
    assert!(curve(None).is_empty() && curve(Some(&json!({"percentiles": "no"}))).is_empty());
}

#[test]
fn sweeps_are_drawn_by_the_rate_that_was_reached() {
    let figure = "knee_messages_per_second";
    let mut made = results(TWO, figure, &[("ringlog", &[5.0, 3.0, 4.0])]);
    for row in &mut made.rows {
        let knee = row.figures[figure];
        row.report = json!({"steps": [
            {"rate": 20.0, "messages_per_second": 2.0 * knee, "latency": {"p99_us": 7000.0}},
            {"rate": 10.0, "messages_per_second": knee, "p99_us": 5000.0},
            {"rate": "no"},
        ]});
    }
    let plot = sweep(&made, &made.head.experiment.workloads[0]);
    // The points come from the round with the median knee, ordered by rate.
    let expected: [(&str, &[(f64, f64)]); 1] = [("Ringlog p99", &[(4.0, 5.0), (8.0, 7.0)])];
    assert_eq!(series_of(&plot), expected);
}

#[test]
fn the_overview_turns_latencies_around() {
    let open = TWO.replace("'produce'", "'produce'\noptions = '--rate 5'");
    let values: [(&str, &[f64]); 2] = [("ringlog", &[10.0, 10.0]), ("kafka", &[200.0, 400.0])];
    let made = results(&open, "p99_us", &values);
    let svg = overview(&made, "ringlog", "kafka").unwrap();
    assert!(svg.contains(">30.0 × better<") && svg.contains("ms at p99"), "{svg}");
    assert!(overview(&made, "ringlog", "ceiling").is_none());
}

fn overview_of_rates(ours: f64, theirs: f64) -> String {
    let titled = TWO.replace("'produce'", "'produce'\ntitle = 'Small messages'");
    let values: [(&str, &[f64]); 2] = [("ringlog", &[ours]), ("kafka", &[theirs])];
    overview(&results(&titled, "knee_messages_per_second", &values), "ringlog", "kafka").unwrap()
}

#[test]
fn the_overview_names_rows_in_words_and_draws_worse_to_the_left() {
    let (worse, better) = (overview_of_rates(10.0, 40.0), overview_of_rates(40.0, 10.0));
    assert!(worse.contains(">Small messages<") && worse.contains(">4.00 × worse<"), "{worse}");
    assert!(worse.contains("<rect x=\"430.0\"") && better.contains("<rect x=\"570.0\""));
}

#[test]
fn the_overview_keeps_a_rate_of_zero_but_gives_it_no_factor() {
    let svg = overview_of_rates(0.0, 40.0);
    assert!(svg.contains(">worse<") && svg.contains(">0 against 40.0 messages/s"), "{svg}");
    assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
    assert!(overview_of_rates(40.0, 0.0).contains(">better<"));
    assert!(overview_of_rates(0.0, 0.0).contains(">the same<"));
}
