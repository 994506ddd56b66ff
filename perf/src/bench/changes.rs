//! `cargo perf compare A B`: what changed between two results, and whether it is more than noise.
//!
//! Two results come from different times and often from different machines. The spread within one
//! result does not show that variation. So each figure is divided by a control: the same figure in
//! the same round for Apache Kafka or the bare server, if that program is the same in both results.

use ringlog_testkit::Failure;
use ringlog_testkit::table::{Spread, Table, significant};

use super::figures::{self, Better, FIGURES};
use super::results::Results;
use super::spec::{Kind, Workload};
use super::stats::{self, Verdict};

/// One figure of one workload on one broker.
struct Line {
    workload: String,
    broker: String,
    figure: &'static figures::Figure,
    before: Spread,
    after: Spread,
    /// The ratio of after to before, with both divided by the control. `None` without a control.
    beside_control: Option<f64>,
    is_control: bool,
    verdict: Verdict,
    ranges_overlap: bool,
}

/// Prints the table. `is_whole` includes the figures that did not change.
pub fn print(before: &Results, after: &Results, is_whole: bool) -> Result<(), Failure> {
    println!("before: {}\nafter:  {}\n", before.head.machine.line(), after.head.machine.line());
    print!("{}", text(before, after, is_whole)?);
    Ok(())
}

fn text(before: &Results, after: &Results, is_whole: bool) -> Result<String, Failure> {
    let lines = lines(before, after);
    if lines.is_empty() {
        return Err("the two results have no workload on the same broker in common".into());
    }
    let names =
        ["workload", "broker", "figure", "before", "after", "ratio", "÷ control", "", "ranges"];
    let mut table = Table::new(&names);
    let mut shown = 0;
    for line in &lines {
        if !is_whole && line.verdict == Verdict::Same {
            continue;
        }
        shown += 1;
        table.push(cells(line));
    }
    let count = |verdict: Verdict| lines.iter().filter(|line| line.verdict == verdict).count();
    let better = lines.iter().filter(|line| says(line) == "better").count();
    let worse = lines.iter().filter(|line| says(line) == "WORSE").count();
    let mut summary = format!(
        "{} figures: {better} better, {worse} worse, {} within noise, {} with too few runs to \
         tell (fewer than 4 on a side).\nMore than noise: the exact Mann–Whitney test gives chance \
         less than {} %, and the medians differ by more than {} %. Where both results have the \
         same Apache Kafka or the same bare server, a figure is divided by theirs of the same \
         round before that: what changes with them is the machine.\n",
        lines.len(),
        count(Verdict::Same),
        count(Verdict::TooFew),
        stats::CHANCE_MAX * 100.0,
        stats::CHANGE_MIN * 100.0
    );
    let redefined: Vec<&str> = after
        .workloads()
        .filter(|workload| before.workloads().any(|old| is_redefined(old, workload)))
        .map(|workload| workload.name.as_str())
        .collect();
    if !redefined.is_empty() {
        summary +=
            &format!("Not compared, for they do something else now: {}.\n", redefined.join(", "));
    }
    let table = if shown > 0 { format!("{}\n", table.text()) } else { String::new() };
    Ok(format!("{table}{summary}"))
}

fn is_redefined(old: &Workload, new: &Workload) -> bool {
    old.name == new.name && !old.has_same_load(new)
}

/// Chooses a workload's control, a broker that is the same program in both results. It is Apache
/// Kafka if version and command line match, or else the bare server if the commit matches.
fn control<'a>(before: &Results, after: &Results, workload: &'a Workload) -> Option<&'a str> {
    let is_there = |broker: &str| {
        [before, after].iter().all(|results| results.rows_of(&workload.name, broker).count() > 0)
    };
    let (old, new) = (&before.head, &after.head);
    let is_same = |kind: Kind, broker: &str| match kind {
        Kind::Kafka => {
            (&old.kafka, old.commands.get(broker)) == (&new.kafka, new.commands.get(broker))
        }
        _ => old.machine.commit == new.machine.commit,
    };
    let of_kind = |kind: Kind| {
        let is_one = |name: &&String| {
            after.head.experiment.broker(name).is_ok_and(|broker| broker.kind == kind)
        };
        workload.brokers.iter().find(|name| is_one(name) && is_there(name) && is_same(kind, name))
    };
    of_kind(Kind::Kafka).or_else(|| of_kind(Kind::Ceiling)).map(String::as_str)
}

fn lines(before: &Results, after: &Results) -> Vec<Line> {
    let mut lines = Vec::new();
    for workload in after.workloads() {
        if before.workloads().any(|old| is_redefined(old, workload)) {
            continue;
        }
        let control = control(before, after, workload);
        for broker in &workload.brokers {
            let of = |figure| line((before, after), workload, (broker, control), figure);
            lines.extend(FIGURES.iter().filter_map(of));
        }
    }
    lines
}

fn line(
    (before, after): (&Results, &Results),
    workload: &Workload,
    (broker, control): (&str, Option<&str>),
    figure: &'static figures::Figure,
) -> Option<Line> {
    let values = |results: &Results, of: &str| results.values(&workload.name, of, figure.name);
    let (old, new) = (values(before, broker), values(after, broker));
    let (was, is) = (Spread::of(old.iter().copied())?, Spread::of(new.iter().copied())?);
    if figure.is_of_faults() && was.high == 0.0 && is.high == 0.0 {
        return None;
    }
    // Fault counts are not divided by the control's, which may be 0.
    let parts = control.filter(|control| *control != broker && !figure.is_of_faults());
    let parts = parts.and_then(|control| {
        let part = |ours: &[f64], results| {
            let pairs = ours.iter().zip(values(results, control));
            pairs.filter(|(_, base)| *base > 0.0).map(|(value, base)| value / base).collect()
        };
        let (old, new): (Vec<f64>, Vec<f64>) = (part(&old, before), part(&new, after));
        (!old.is_empty() && !new.is_empty()).then_some((old, new))
    });
    let ratio = |(old, new): &(Vec<f64>, Vec<f64>)| {
        let median = |values: &[f64]| Spread::of(values.iter().copied()).map(|it| it.median);
        Some(median(new)? / median(old).filter(|old| *old > 0.0)?)
    };
    let (compared_old, compared_new) = parts.as_ref().map_or((&old, &new), |(a, b)| (a, b));
    Some(Line {
        workload: workload.name.clone(),
        broker: broker.to_string(),
        figure,
        before: was,
        after: is,
        beside_control: parts.as_ref().and_then(ratio),
        is_control: control == Some(broker),
        verdict: stats::verdict(compared_old, compared_new),
        ranges_overlap: was.low <= is.high && is.low <= was.high,
    })
}

/// The verdict on a line, in words.
fn says(line: &Line) -> &'static str {
    match (line.verdict, line.figure.better) {
        (Verdict::Same, _) => "the same",
        (Verdict::TooFew, _) => "too few runs",
        _ if line.is_control => "the machine",
        (Verdict::Higher, Better::Higher) | (Verdict::Lower, Better::Lower) => "better",
        (Verdict::Higher, Better::Lower) | (Verdict::Lower, Better::Higher) => "WORSE",
        (_, Better::Neither) => "changed",
    }
}

fn cells(line: &Line) -> Vec<String> {
    let scale = line.figure.scale;
    let ratio = match line.before.median {
        0.0 => String::new(),
        median => significant(line.after.median / median),
    };
    vec![
        line.workload.clone(),
        line.broker.clone(),
        line.figure.title.to_string(),
        line.before.scaled(scale).text(),
        line.after.scaled(scale).text(),
        ratio,
        line.beside_control.map(significant).unwrap_or_default(),
        says(line).to_string(),
        if line.ranges_overlap { "overlap" } else { "apart" }.to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::results::tests::{TWO, results};

    fn compared(figure: &str, before: &[f64], after: &[f64], is_whole: bool) -> String {
        let before = results(TWO, figure, &[("ringlog", before)]);
        let after = results(TWO, figure, &[("ringlog", after)]);
        text(&before, &after, is_whole).unwrap()
    }

    #[test]
    fn a_change_is_named_by_its_direction() {
        let low = [10.0, 11.0, 12.0, 10.5, 11.5];
        let high = low.map(|value| value * 2.0);
        let rate = compared("messages_per_second", &low, &high, false);
        assert!(rate.contains("| better | apart "), "{rate}");
        assert!(rate.contains("1 figures: 1 better, 0 worse"), "{rate}");
        let latency = compared("p99_us", &low, &high, false);
        assert!(latency.contains("| WORSE | apart "), "{latency}");
        let client = compared("client_cpu_percent", &low, &high, false);
        assert!(client.contains("| changed | apart "), "{client}");
    }

    #[test]
    fn noise_is_left_out_unless_asked_for() {
        let values = [10.0, 11.0, 12.0, 10.5, 11.5];
        let short = compared("p99_us", &values, &values, false);
        assert!(!short.contains('|') && short.contains("1 within noise"), "{short}");
        let whole = compared("p99_us", &values, &values, true);
        assert!(whole.contains("the same"), "{whole}");
        let few = compared("p99_us", &values[..2], &values[..2], false);
        assert!(few.contains("too few runs"), "{few}");
    }

    #[test]
    fn a_faster_machine_is_no_better_broker() {
        let (ours, kafkas) = ([10.0, 11.0, 12.0, 10.5], [1.0, 1.1, 1.2, 1.05]);
        let twice = |values: [f64; 4]| values.map(|value| value * 2.0);
        let of = |ours: &[f64], kafkas: &[f64]| {
            results(TWO, "messages_per_second", &[("ringlog", ours), ("kafka", kafkas)])
        };
        let before = of(&ours, &kafkas);
        let faster = text(&before, &of(&twice(ours), &twice(kafkas)), true).unwrap();
        assert!(faster.contains("| the same ") && faster.contains("| the machine "), "{faster}");
        let better = text(&before, &of(&twice(ours), &kafkas), true).unwrap();
        assert!(better.contains("1 better, 0 worse"), "{better}");
    }

    #[test]
    fn what_does_something_else_is_not_compared() {
        let mut before = results(TWO, "p99_us", &[("ringlog", &[1.0])]);
        let same = text(&before, &results(TWO, "p99_us", &[("ringlog", &[1.0])]), true);
        assert!(!same.unwrap().contains("something else"));
        let mut after = before.clone();
        after.head.experiment.workloads[0].options = "--message-bytes 5".into();
        before.head.experiment.workloads[0].rounds = 99;
        assert!(text(&before, &after, true).is_err());
    }

    #[test]
    fn strangers_have_nothing_in_common() {
        let one = results(TWO, "p99_us", &[("ringlog", &[1.0])]);
        let other = results(TWO, "p99_us", &[("kafka", &[1.0])]);
        assert!(text(&one, &other, true).is_err());
    }
}
