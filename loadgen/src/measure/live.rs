//! Shows the progress of a run on standard error, with a line for each second and kind of work.

use super::meter::TrafficMeter;
use crate::report::{LatencyPercentiles, grouped, time};

/// The headings are repeated after this many lines.
const LINES_PER_PAGE: usize = 20;

/// The table of seconds.
pub struct LiveDisplay {
    lines: usize,
}

impl LiveDisplay {
    pub fn new() -> LiveDisplay {
        LiveDisplay { lines: 0 }
    }

    /// Shows the second with this `number`.
    pub fn show(&mut self, number: i64, meters: &[(&str, &TrafficMeter)], errors: u64) {
        let when = if number < 0 { "warm-up".into() } else { format!("{} s", number + 1) };
        for (name, meter) in meters {
            if self.lines.is_multiple_of(LINES_PER_PAGE) {
                print(["", "", "msg/s", "MB/s", "p50", "p99", "max", "errors"]);
            }
            self.lines += 1;
            let latency = LatencyPercentiles::of(&meter.latencies);
            let times = latency.map(|it| [it.p50_us, it.p99_us, it.max_us].map(time));
            let [p50, p99, max] = &times.unwrap_or_default();
            let rates = [grouped(meter.messages), format!("{:.1}", meter.bytes as f64 / 1e6)];
            print([&when, name, &rates[0], &rates[1], p50, p99, max, &errors.to_string()]);
        }
    }
}

fn print([when, name, messages, megabytes, p50, p99, max, errors]: [&str; 8]) {
    say!("{when:>7} {name:<10}{messages:>12}{megabytes:>9}{p50:>10}{p99:>10}{max:>10}{errors:>8}");
}
