//! Bounds how fast a client can guess a password at the HTTP port.
//!
//! One address has only a few attempts at a time for each user, and a failed attempt is given back
//! only after the delay of a failed login. Many people can share an address, so guesses at one user
//! delay no other user. A client can make names up, so the names that have never logged in from an
//! address also share a few attempts. Behind a proxy that names its clients, those take turns.
//!
//! Invariant: how long a guess waits does not depend on whether it is right.

use std::collections::HashSet;
use std::hash::Hash;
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
/// The same for all unknown users of an address together. Guesses at one of them leave half.
const UNKNOWN_USERS_ATTEMPTS_MAX: usize = 2 * ATTEMPTS_MAX;
/// The most failures that are remembered, and the most known users. Each takes about 200 bytes.
const REMEMBERED_MAX: usize = 4 << 10;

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

/// The same number of attempts for each owner.
struct AttemptLines<Owner> {
    attempts: OwnerPermits<Owner>,
    /// Each client of a proxy has only a few places in the line for an owner's attempts.
    places: OwnerPermits<(Owner, Option<IpAddr>)>,
}

impl<Owner: Clone + Eq + Hash> AttemptLines<Owner> {
    fn new(attempts: usize) -> AttemptLines<Owner> {
        AttemptLines { attempts: OwnerPermits::new(attempts), places: OwnerPermits::new(attempts) }
    }

    /// Waits for one of the owner's attempts, for a request with these `headers`.
    async fn acquire(&self, owner: Owner, headers: &HeaderMap) -> [OwnedSemaphorePermit; 2] {
        let place = self.places.acquire((owner.clone(), forwarded_for(headers))).await;
        [place, self.attempts.acquire(owner).await]
    }
}

/// The attempts of all clients.
pub(super) struct LoginAttempts {
    by_user: AttemptLines<GuessedUser>,
    /// A guess at a user who is not in `known_users` also needs one of these of its address.
    at_unknown_users: AttemptLines<IpAddr>,
    /// The users who have logged in, each with that address.
    known_users: Mutex<HashSet<GuessedUser>>,
    /// The claims that have failed lately.
    failures: Mutex<HashSet<LoginClaim>>,
}

impl Default for LoginAttempts {
    fn default() -> LoginAttempts {
        LoginAttempts {
            by_user: AttemptLines::new(ATTEMPTS_MAX),
            at_unknown_users: AttemptLines::new(UNKNOWN_USERS_ATTEMPTS_MAX),
            known_users: Mutex::default(),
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
        let mut permits = Vec::new();
        let mut is_guess = false;
        // A running application repeats its accepted claim, and one with an outdated password its
        // failed claim. Neither learns anything, so neither is guessing.
        if lock(&connection.0).accepted.as_ref() != Some(&claim) {
            connection.set(LoginProgress::Attempting, None);
            is_guess = !lock(&self.failures).contains(&claim);
            if is_guess {
                permits.extend(self.by_user.acquire(claim.user.clone(), headers).await);
            }
            // A repeated failure costs a check too, so it must not crowd the known users either.
            if !is_guess || !lock(&self.known_users).contains(&claim.user) {
                permits.extend(self.at_unknown_users.acquire(claim.user.source, headers).await);
            }
        }
        let delay = Duration::from_millis(settings.failure_delay_ms.try_into().unwrap_or(0));
        LoginAttempt { all: self, connection, claim, permits, is_guess, delay }
    }
}

/// A claim that is being checked. Unless a guess succeeds, its attempt is given back only after the
/// delay, also if its client has left.
pub(super) struct LoginAttempt<'a> {
    all: &'a LoginAttempts,
    connection: &'a ConnectionLogin,
    claim: LoginClaim,
    permits: Vec<OwnedSemaphorePermit>,
    is_guess: bool,
    delay: Duration,
}

impl LoginAttempt<'_> {
    pub fn succeed(mut self) {
        self.connection.set(LoginProgress::LoggedIn, Some(self.claim.clone()));
        self.permits.clear();
        remember(&self.all.known_users, self.claim.user.clone());
    }

    /// Waits until the failure may be answered.
    pub async fn fail(self) {
        let LoginAttempt { all, connection, delay, .. } = self;
        connection.set(LoginProgress::Attempting, None);
        remember(&all.failures, self.claim.clone());
        drop(self);
        tokio::time::sleep(delay).await;
        connection.set(LoginProgress::None, None);
    }
}

impl Drop for LoginAttempt<'_> {
    fn drop(&mut self) {
        if self.is_guess
            && !self.permits.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            let (permits, delay) = (std::mem::take(&mut self.permits), self.delay);
            runtime.spawn(async move {
                tokio::time::sleep(delay).await;
                drop(permits);
            });
        }
    }
}

/// Adds an item to a bounded set. What is forgotten comes back with its client's next login.
fn remember<T: Eq + Hash>(set: &Mutex<HashSet<T>>, item: T) {
    let mut set = lock(set);
    if set.len() >= REMEMBERED_MAX {
        set.clear();
    }
    set.insert(item);
}
