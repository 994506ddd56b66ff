//! Decides which runs are repeated.
//!
//! One run that falls behind costs its configuration the verdicts on its latency, although a
//! neighbour may have caused it. So a rare one is replaced. A broker that stalls by itself does so
//! again and again, and all its rounds then count.

use super::metrics::number;
use super::results::{BenchmarkRound, ResultRow};
use super::spread::ROUNDS_MIN;

/// One round may be replaced, or one in so many if that is more.
const ROUNDS_PER_REPLACEMENT: usize = 10;

/// What has happened to a round, if its figures could flatter.
fn disturbance(round: &BenchmarkRound) -> Option<&'static str> {
    round.reports.iter().find_map(|report| {
        let causes = [
            (report.is_rate_missed, "it missed its rate"),
            (report.are_consumers_behind, "its consumers fell behind"),
            (report.are_disks_behind, "its disks fell behind"),
        ];
        causes.into_iter().find_map(|(is_so, words)| is_so.then_some(words))
    })
}

/// Whether a configuration has disturbed rounds, and so few that they may be replaced.
pub fn is_due(row: &ResultRow) -> bool {
    let disturbed = row.rounds.iter().filter_map(disturbance).count();
    let allowed = (row.rounds.len() / ROUNDS_PER_REPLACEMENT).max(1);
    row.failure.is_none()
        && row.rounds.len() >= ROUNDS_MIN
        && disturbed > 0
        && disturbed + row.replaced <= allowed
}

/// Adds the `repeat` of a disturbed round. It takes that round's place only if it went well.
pub fn add(row: &mut ResultRow, repeat: BenchmarkRound) {
    let went_well =
        disturbance(&repeat).is_none() && repeat.failure.is_none() && !repeat.is_interrupted();
    let mut rounds = row.rounds.iter().enumerate();
    let disturbed = rounds.find_map(|(position, round)| Some((position, disturbance(round)?)));
    if let Some((position, cause)) = disturbed.filter(|_| went_well) {
        let round = row.remove(position);
        let p99 = round.percentile(round.tag(), 0.99).unwrap_or_default();
        row.replaced += 1;
        row.warnings.insert(format!(
            "A run was repeated, because {cause}. The figures leave it out. It had {} msg/s and a \
             p99 of {} ms.",
            number(round.rate()),
            number(p99)
        ));
    }
    row.add(repeat);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::RunReport;

    fn round(is_rate_missed: bool) -> BenchmarkRound {
        let warnings = Vec::from_iter(is_rate_missed.then(|| "The rate was missed.".into()));
        let report = RunReport { is_rate_missed, warnings, ..RunReport::default() };
        BenchmarkRound { reports: vec![report], ..BenchmarkRound::default() }
    }

    /// Plays runs, of which those with `x` miss their rate. Returns the rounds that count, and the
    /// number of replaced ones.
    fn play(runs: &str) -> (String, usize) {
        let mut row = ResultRow::default();
        for run in runs.chars() {
            let round = round(run == 'x');
            if is_due(&row) { add(&mut row, round) } else { row.add(round) }
        }
        let has = |text| row.warnings.iter().any(|warning| warning.starts_with(text));
        let marks = row.rounds.iter().map(|it| if disturbance(it).is_some() { 'x' } else { '.' });
        let kept = String::from_iter(marks);
        assert_eq!(has("The rate was missed"), kept.contains('x'), "{runs}");
        assert_eq!(has("A run was repeated, because it missed"), row.replaced > 0, "{runs}");
        (kept, row.replaced)
    }

    #[test]
    fn only_a_rare_miss_is_replaced() {
        for (runs, kept, replaced) in [
            ("......", "......", 0),
            (".x....", ".....", 1),
            (".......x.", "........", 1),
            (".x...x.", ".x...x.", 0),
            ("xx.....", "xx.....", 0),
            (".x......x.", ".......x.", 1),
            ("x.", "x.", 0),
        ] {
            assert_eq!(play(runs), (kept.into(), replaced), "{runs}");
        }
    }
}
