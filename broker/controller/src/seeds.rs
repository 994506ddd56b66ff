//! Runs the seeds of a simulator.

fn fails(simulate: fn(u64), seed: u64) -> bool {
    std::panic::catch_unwind(|| simulate(seed)).is_err()
}

/// Runs the seeds that the environment selects. `test` is the name of the calling test.
pub fn run(simulate: fn(u64), test: &str) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let count = number("RINGLOG_SEEDS").unwrap_or(300);
    let seeds = number("RINGLOG_SEED").map_or(0..count, |it| it..it + 1);
    let failed: Vec<u64> = seeds.filter(|seed| fails(simulate, *seed)).take(10).collect();
    assert!(failed.is_empty(), "replay {failed:?} with RINGLOG_SEED=… cargo test --lib {test}");
}
