//! Bounds how fast a client can guess a password at the HTTP port.
//!
//! One address has only a few attempts at a time for each user, and a failed attempt is given back
//! only after the delay of a failed login. Many people can share an address, so guesses at one user
//! delay no other user. Behind a proxy that names its clients, those also take turns at a user's
//! attempts.
//!
//! Invariant: how long a guess waits does not depend on whether it is right.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::{HeaderMap, Request};
use ringlog_metadata::access::login::LoginSettings;
use ringlog_wire::sasl::scram::ScramHash;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;

use super::threads::OwnerPermits;
use crate::guard::{forwarded_for, source};
use crate::lock::lock;

/// The attempts of one address at one user that are checked or delayed at a time.
const ATTEMPTS_MAX: usize = 4;
/// The most failures that are remembered. Each takes about 200 bytes.
const FAILURES_MAX: usize = 4 << 10;

/// A user name that is tried from an address. A client chooses the name, so this has its digest.
#[derive(Clone, PartialEq, Eq, Hash)]
struct GuessedUser {
    source: IpAddr,
    name: Vec<u8>,
}

/// What a client says in order to log in.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct LoginClaim {
    user: GuessedUser,
    /// The digest of the password, or of the whole `Authorization` header.
    secret: Vec<u8>,
}

impl LoginClaim {
    pub fn new(peer: IpAddr, user: &str, secret: &str) -> LoginClaim {
        let name = ScramHash::Sha256.digest(user.as_bytes());
        let secret = ScramHash::Sha256.digest(secret.as_bytes());
        LoginClaim { user: GuessedUser { source: source(peer), name }, secret }
    }
}

/// How far a connection has come with its login.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum LoginProgress {
    /// It has not tried to log in, or its last attempt has failed.
    #[default]
    None,
    /// It waits for an attempt, for the check, or for the delay after a failure.
    Attempting,
    /// Its last attempt has succeeded, or it has used a session of the console.
    LoggedIn,
}

/// What is known about the logins of one connection. Clones refer to the same connection.
#[derive(Clone, Default)]
pub(crate) struct ConnectionLogin(Arc<Mutex<ConnectionLoginState>>);

#[derive(Default)]
struct ConnectionLoginState {
    progress: LoginProgress,
    /// The last claim, if it was accepted.
    accepted: Option<LoginClaim>,
}

impl ConnectionLogin {
    /// That of the connection on which `request` has arrived.
    pub fn of<Body>(request: &Request<Body>) -> ConnectionLogin {
        request.extensions().get().cloned().unwrap_or_default()
    }

    pub fn progress(&self) -> LoginProgress {
        lock(&self.0).progress
    }

    /// The connection has used a session of the console.
    pub fn note_session(&self) {
        lock(&self.0).progress = LoginProgress::LoggedIn;
    }

    fn set(&self, progress: LoginProgress, accepted: Option<LoginClaim>) {
        *lock(&self.0) = ConnectionLoginState { progress, accepted };
    }
}

/// The attempts of all clients.
pub(super) struct LoginAttempts {
    by_user: OwnerPermits<GuessedUser>,
    /// Each client of a proxy has only a few places in the line for a user's attempts.
    by_forwarded_client: OwnerPermits<(GuessedUser, Option<IpAddr>)>,
    /// The claims that have failed lately.
    failures: Mutex<HashSet<LoginClaim>>,
}

impl Default for LoginAttempts {
    fn default() -> LoginAttempts {
        LoginAttempts {
            by_user: OwnerPermits::new(ATTEMPTS_MAX),
            by_forwarded_client: OwnerPermits::new(ATTEMPTS_MAX),
            failures: Mutex::default(),
        }
    }
}

impl LoginAttempts {
    /// Waits until a `claim` may be checked. It has come with these `headers` on this `connection`.
    pub async fn begin<'a>(
        &'a self,
        claim: LoginClaim,
        headers: &HeaderMap,
        connection: &'a ConnectionLogin,
        settings: &LoginSettings,
    ) -> LoginAttempt<'a> {
        // A running application repeats its accepted claim, and one with an outdated password its
        // failed claim. Neither learns anything, so neither is guessing.
        let is_accepted = lock(&connection.0).accepted.as_ref() == Some(&claim);
        if !is_accepted {
            connection.set(LoginProgress::Attempting, None);
        }
        let mut permits = None;
        if !is_accepted && !lock(&self.failures).contains(&claim) {
            let client = (claim.user.clone(), forwarded_for(headers));
            let place = self.by_forwarded_client.acquire(client).await;
            permits = Some([place, self.by_user.acquire(claim.user.clone()).await]);
        }
        let delay = Duration::from_millis(settings.failure_delay_ms.try_into().unwrap_or(0));
        LoginAttempt { all: self, connection, claim, permits, delay }
    }

    /// Makes room for new failures. Call it every few seconds.
    pub fn forget_failures(&self) {
        lock(&self.failures).clear();
    }
}

/// A claim that is being checked. Unless it succeeds, its attempt is given back only after the
/// delay, also if its client has left.
pub(super) struct LoginAttempt<'a> {
    all: &'a LoginAttempts,
    connection: &'a ConnectionLogin,
    claim: LoginClaim,
    /// A claim that is no guess has none.
    permits: Option<[OwnedSemaphorePermit; 2]>,
    delay: Duration,
}

impl LoginAttempt<'_> {
    pub fn succeed(mut self) {
        self.connection.set(LoginProgress::LoggedIn, Some(self.claim.clone()));
        self.permits = None;
    }

    /// Waits until the failure may be answered.
    pub async fn fail(self) {
        let LoginAttempt { all, connection, delay, .. } = self;
        connection.set(LoginProgress::Attempting, None);
        {
            let mut failures = lock(&all.failures);
            if failures.len() < FAILURES_MAX {
                failures.insert(self.claim.clone());
            }
        }
        drop(self);
        tokio::time::sleep(delay).await;
        connection.set(LoginProgress::None, None);
    }
}

impl Drop for LoginAttempt<'_> {
    fn drop(&mut self) {
        if let (Some(permits), Ok(runtime)) = (self.permits.take(), Handle::try_current()) {
            let delay = self.delay;
            runtime.spawn(async move {
                tokio::time::sleep(delay).await;
                drop(permits);
            });
        }
    }
}
