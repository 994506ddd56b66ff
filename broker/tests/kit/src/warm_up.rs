//! Decides when a broker is warm enough to be measured.

/// A warm-up score counts as an improvement only if it exceeds the best so far by this factor.
const RISE_MAX: f64 = 1.03;
/// A broker counts as warm after this many windows without improvement; a single one could be
/// noise.
const WINDOWS_WITHOUT_RISE: u32 = 3;

/// Tracks whether a broker's score still improves during its warm-up.
#[derive(Default)]
pub struct WarmUp {
    best: f64,
    windows_without_rise: u32,
}

impl WarmUp {
    /// Records the score of another window. Returns whether the score has stopped improving.
    pub fn is_there(&mut self, score: f64) -> bool {
        let rose = score > self.best * RISE_MAX;
        self.windows_without_rise = if rose { 0 } else { self.windows_without_rise + 1 };
        self.best = self.best.max(score);
        self.windows_without_rise >= WINDOWS_WITHOUT_RISE
    }
}
