//! Tests of plot layout.

use super::*;

fn plot(x: Scale, y: Scale, points: &[(f64, f64)]) -> Plot {
    let series = Series {
        name: "<one>".into(),
        colour: 9,
        dash: 0,
        points: points.to_vec(),
        range: points.iter().map(|(_, y)| (y * 0.5, y * 2.0)).collect(),
        marks: Marks::Dots,
    };
    Plot {
        title: "A & B".into(),
        x_label: "x".into(),
        y_label: "y".into(),
        x,
        y,
        series: vec![series],
    }
}

fn texts(ticks: &[(f64, String)]) -> Vec<&str> {
    ticks.iter().map(|tick| tick.1.as_str()).collect()
}

#[test]
fn axes_are_divided_as_people_count() {
    assert_eq!(texts(&ticks(Scale::Log, -1.0, 3.0)), ["0.1", "1", "10", "100", "1 k"]);
    let latencies = ticks(Scale::Millis, -1.0, 3.0);
    assert_eq!(texts(&latencies), ["100 µs", "1 ms", "10 ms", "100 ms", "1 s"]);
    assert_eq!(texts(&ticks(Scale::Linear(" s"), 0.0, 17.0)), ["0 s", "5 s", "10 s", "15 s"]);
    assert_eq!(texts(&ticks(Scale::Log, 0.0, 1.0)), ["1", "2", "5", "10"]);
    assert_eq!(texts(&ticks(Scale::Log, 3.0, 3.5)), ["1 k", "1.5 k", "2 k", "3 k"]);
    let percentiles = ticks(Scale::Percentile, 0.0, 3.0);
    assert_eq!(texts(&percentiles), ["p0", "p50", "p90", "p99", "p99.9"]);
}

#[test]
fn percentiles_stand_by_what_lies_above_them() {
    let at = |value| place(Scale::Percentile, value);
    assert_eq!(at(0.0), 0.0);
    assert!((at(99.0) - 2.0).abs() < 1e-9 && (at(99.9) - 3.0).abs() < 1e-9);
    // The 100th percentile is clamped to a finite position.
    assert!((at(100.0) - 9.0).abs() < 1e-9);
}

#[test]
fn a_picture_holds_its_lines_and_its_words() {
    let points = [(0.0, 1.0), (90.0, 10.0), (99.9, 100.0)];
    let svg = plot(Scale::Percentile, Scale::Log, &points).svg().unwrap();
    assert!(svg.contains("A &amp; B") && svg.contains("&lt;one&gt;") && !svg.contains("<one>"));
    assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"));
    assert!(svg.contains("prefers-color-scheme:dark"), "the SVG has its own dark style");
    assert!(!svg.contains("<script") && !svg.contains("href"), "no external resources");
    assert_eq!(svg.matches("<circle").count(), 3);
    assert_eq!(svg.matches("class=\"band\"").count(), 1);
    assert!(svg.contains("var(--c1)"), "colours begin again");
    // The first point is at the left end of the axis, the last one at the right end.
    assert!(svg.contains(&format!("cx=\"{LEFT:.1}\"")), "{svg}");
    assert!(svg.contains(&format!("cx=\"{:.1}\"", WIDTH - RIGHT)), "{svg}");
}

#[test]
fn a_long_legend_takes_several_lines() {
    let mut long = plot(Scale::Percentile, Scale::Log, &[(0.0, 1.0), (1.0, 2.0)]);
    assert_eq!(long.legend(), [(LEFT, 0)]);
    long.series[0].name = "x".repeat(40);
    long.series = vec![long.series[0].clone(); 3];
    let lines: Vec<usize> = long.legend().iter().map(|place| place.1).collect();
    assert_eq!(lines, [0, 1, 2]);
    // The plot area moves down to make room for the legend.
    let svg = long.svg().unwrap();
    assert!(svg.contains(&format!(" {}V", TOP + 2.0 * LEGEND_STEP)), "{svg}");
    long.series[0].name = "x".repeat(100);
    assert!(long.width() > LEFT + 100.0 * CHARACTER_WIDTH, "a long name widens the picture");
}

#[test]
fn nothing_that_is_drawn_is_no_number() {
    for points in [&[(1.0, 5.0), (1.0, 5.0)][..], &[(0.0, 0.0), (1.0, 0.0)], &[(2.0, 3.0)]] {
        for scale in [Scale::Percentile, Scale::Log, Scale::Linear("")] {
            let svg = plot(scale, Scale::Log, points).svg().unwrap_or_default();
            assert!(!svg.contains("NaN") && !svg.contains("inf"), "{points:?} {svg}");
        }
    }
    assert!(plot(Scale::Log, Scale::Log, &[]).svg().is_none());
    assert!(plot(Scale::Log, Scale::Log, &[(1.0, 0.0)]).svg().is_none());
}

#[test]
fn numbers_are_short() {
    for (value, text) in
        [(0.0, "0"), (1.5, "1.5"), (1500.0, "1.5 k"), (2e7, "20 M"), (0.002, "0.002")]
    {
        assert_eq!(short(value), text);
    }
}
