//! How a command waits for a mirror.

use std::time::{Duration, Instant};

use ringlog_client::{Admin, Result, now, sleep};
use ringlog_mirror::cluster;
use ringlog_mirror::status::MirrorStatus;

/// How often a command that waits asks for the status.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// For how long a command that waits goes on while the cluster does not answer.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// Asks for a mirror's status again and again, and outlasts the restart of a broker.
pub(super) struct StatusPoller<'a> {
    name: &'a str,
    answered_at: Instant,
}

impl<'a> StatusPoller<'a> {
    pub fn new(name: &'a str) -> StatusPoller<'a> {
        StatusPoller { name, answered_at: now() }
    }

    pub fn next(&mut self, admin: &mut Admin) -> Result<MirrorStatus> {
        loop {
            sleep(POLL_INTERVAL);
            match cluster::status(admin, self.name) {
                Err(error) if error.is_transient() && now() - self.answered_at < OUTAGE_MAX => {}
                result => {
                    self.answered_at = now();
                    return result;
                }
            }
        }
    }
}
