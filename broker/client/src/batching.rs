//! Asks about many topics or groups with few requests, and keeps a result for each.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Error, Result};
use crate::handle::Admin;

/// The most topics or groups that one request names.
pub(crate) const NAMES_PER_REQUEST_MAX: usize = 500;

/// The result for each topic or group that was named.
pub type ByName<T> = BTreeMap<String, Result<T>>;

/// Whether a name is asked for again after an error that may pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    UntilTimeout,
    Never,
}

impl Admin {
    /// Calls `ask` with some of the names at a time, and returns a result for each name.
    pub(crate) fn in_batches<T>(
        &mut self,
        names: &[String],
        repeat: Repeat,
        mut ask: impl FnMut(&mut Admin, &[String]) -> Result<ByName<T>>,
    ) -> ByName<T> {
        let distinct = Vec::from_iter(BTreeSet::from_iter(names.iter().cloned()));
        let mut results = ByName::new();
        for batch in distinct.chunks(NAMES_PER_REQUEST_MAX) {
            let mut pending = batch.to_vec();
            // The last error is among the results.
            let _ = self.retrying(|admin| {
                let mut answers = ask(admin, &pending);
                let mut repeated = Ok(());
                for name in std::mem::take(&mut pending) {
                    let result = match &mut answers {
                        Ok(answers) => answers.remove(&name).unwrap_or(Err(Error::incomplete())),
                        Err(error) => Err(error.clone()),
                    };
                    if let Err(error) = &result
                        && error.is_transient()
                        && repeat == Repeat::UntilTimeout
                    {
                        repeated = Err(error.clone());
                        pending.push(name.clone());
                    }
                    results.insert(name, result);
                }
                repeated
            });
        }
        results
    }
}
