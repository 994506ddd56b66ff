//! How a command waits for a mirror.

use std::time::{Duration, Instant};

use ringlog_client::{Admin, Result, now, sleep};
use ringlog_mirror::cluster;
use ringlog_mirror::status::MirrorStatus;

/// How often a command that waits asks for the status.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After a slow status, a command pauses for this multiple of the time that the status took, up to
/// [`POLL_INTERVAL_MAX`]. Otherwise it would slow down the work that it waits for.
const PAUSE_FACTOR: u32 = 10;
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// For how long a command that waits goes on while the cluster does not answer.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// Asks for a mirror's status again and again.
pub(super) struct StatusPoller<'a> {
    name: &'a str,
    answered_at: Instant,
    pause: Duration,
}

impl<'a> StatusPoller<'a> {
    pub fn new(name: &'a str) -> StatusPoller<'a> {
        StatusPoller { name, answered_at: now(), pause: POLL_INTERVAL }
    }

    /// The status after a pause.
    pub fn try_next(&mut self, admin: &mut Admin) -> Result<MirrorStatus> {
        sleep(self.pause);
        let asked_at = now();
        let status = cluster::status(admin, self.name)?;
        self.answered_at = now();
        let pause = PAUSE_FACTOR * (self.answered_at - asked_at);
        self.pause = pause.clamp(POLL_INTERVAL, POLL_INTERVAL_MAX);
        Ok(status)
    }

    /// Like [`StatusPoller::try_next`], but it outlasts the restart of a broker.
    pub fn next(&mut self, admin: &mut Admin) -> Result<MirrorStatus> {
        loop {
            match self.try_next(admin) {
                Err(error) if error.is_transient() && now() - self.answered_at < OUTAGE_MAX => {}
                result => return result,
            }
        }
    }
}
