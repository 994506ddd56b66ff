//! Carries out the changes to a directory that [`ringlog_partition::datadir`] has planned.

use anyhow::Context;
use ringlog_dirs::blocking::carry_out;
use ringlog_partition::datadir::FileOperation;
use ringlog_shard::fs::DataDir;

/// Takes the steps in order. The error names the file of the first step that has failed.
pub(super) fn run_steps(data: &DataDir, steps: &[FileOperation]) -> anyhow::Result<()> {
    steps.iter().try_for_each(|step| carry_out(data, step).with_context(|| step.path().to_string()))
}
