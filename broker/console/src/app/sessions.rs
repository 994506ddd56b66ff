//! The users who are logged in to the console, and the failed logins.
//!
//! Invariants: credentials stay in memory only, and only as long as their session. There are at
//! most [`SESSIONS_MAX`] sessions, and a user who opens too many loses only their own.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ringlog_metadata::access::Principal;
use ringlog_wire::sasl::login::SaslCredentials;
use ringlog_wire::sasl::{SaslMechanism, Secret};
use serde::Deserialize;

use super::problem::ConsoleError;

/// The most sessions. Each holds a login of at most 32 KiB.
const SESSIONS_MAX: usize = 128;
/// A session ends when no page has used it for this long.
const IDLE_MAX: Duration = Duration::from_secs(3600);
/// A session ends this long after its login.
const AGE_MAX: Duration = Duration::from_secs(12 * 3600);
/// The most requests that may run or wait for a thread. It is well below the port's limit of
/// connections, so that a probe never replaces a connection that waits for its answer.
const REQUESTS_MAX: usize = 16;
/// The most characters of a user's name that are shown and logged.
const NAME_CHARACTERS_MAX: usize = 200;

/// Someone who uses the console. The default is the one user of a console without a login.
#[derive(Default)]
pub(super) struct ConsoleUser {
    /// The name to show. The cluster decides by the credentials alone.
    pub name: String,
    /// The value of the session's cookie.
    pub token: Secret,
    /// A second secret, which the page keeps and sends in a header. A browser sends its cookies to
    /// every port of the host, so the cookie alone must not be enough.
    pub key: Secret,
    pub credentials: Option<Arc<SaslCredentials>>,
    /// Who the credentials have proved the user to be.
    pub principal: Option<Principal>,
}

/// What the login page sends.
#[derive(Deserialize)]
pub(super) struct LoginForm {
    mechanism: String,
    #[serde(default)]
    user: String,
    /// The password, or the token for OAUTHBEARER.
    pub password: String,
}

impl LoginForm {
    /// The user that the form claims. The cluster has yet to check the credentials.
    ///
    /// # Errors
    /// The form's mechanism is not among those `offered`.
    pub fn into_user(self, offered: &[SaslMechanism]) -> Result<ConsoleUser, ConsoleError> {
        let mechanism = SaslMechanism::named(&self.mechanism).filter(|it| offered.contains(it));
        let mechanism = mechanism.ok_or(ConsoleError::invalid("This mechanism is not enabled."))?;
        let (name, credentials) = match mechanism {
            SaslMechanism::OAuthBearer => {
                let token = self.password.trim();
                (
                    subject_of(token).unwrap_or("token".into()),
                    SaslCredentials::of_token(token.into()),
                )
            }
            _ => {
                let credentials =
                    SaslCredentials::of_password(mechanism, &self.user, self.password.into());
                (self.user, credentials)
            }
        };
        Ok(ConsoleUser {
            name: name.chars().take(NAME_CHARACTERS_MAX).collect(),
            token: random_secret(),
            key: random_secret(),
            credentials: Some(Arc::new(credentials)),
            principal: None,
        })
    }
}

fn random_secret() -> Secret {
    let mut random = [0; 32];
    ringlog_shard::fs::random(&mut random).expect("the kernel's random source works");
    URL_SAFE_NO_PAD.encode(random).into()
}

/// The claim `sub` of a JSON Web Token.
fn subject_of(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    Some(claims.get("sub")?.as_str()?.into())
}

/// The requests that run or wait, each with its user's name.
#[derive(Default)]
pub(super) struct RunningRequests(Vec<Weak<str>>);

impl RunningRequests {
    /// Admits a request, which holds a slot until the result is dropped. A logged-in user must hold
    /// fewer slots than are free, so that one user cannot take all of them.
    pub fn admit(&mut self, user: &ConsoleUser) -> Option<Arc<str>> {
        self.0.retain(|slot| slot.strong_count() > 0);
        let is_own = |name: &Arc<str>| user.credentials.is_some() && **name == *user.name;
        let own = self.0.iter().filter_map(Weak::upgrade).filter(is_own).count();
        (own + self.0.len() < REQUESTS_MAX).then(|| {
            let slot = Arc::from(user.name.as_str());
            self.0.push(Arc::downgrade(&slot));
            slot
        })
    }
}

struct ConsoleSession {
    user: Arc<ConsoleUser>,
    begun: Instant,
    used: Instant,
}

#[derive(Default)]
pub(super) struct ConsoleSessions {
    sessions: Vec<ConsoleSession>,
}

impl ConsoleSessions {
    pub fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Begins the session of a user whose login has succeeded.
    pub fn begin(&mut self, user: Arc<ConsoleUser>, now: Instant) {
        self.sessions.push(ConsoleSession { user, begun: now, used: now });
        if self.sessions.len() > SESSIONS_MAX {
            let all = &self.sessions;
            let held = |name: &str| all.iter().filter(|it| it.user.name == name).count();
            let rank = |at: &usize| (held(&all[*at].user.name), now - all[*at].used);
            let first_to_go = (0..SESSIONS_MAX).max_by_key(rank).unwrap_or_default();
            self.sessions.remove(first_to_go);
        }
    }

    /// The user whose cookie has the value `token`.
    pub fn find(&mut self, token: &str, now: Instant) -> Option<Arc<ConsoleUser>> {
        let token = Secret::from(token);
        let session = self.sessions.iter_mut().find(|it| it.user.token == token)?;
        session.used = now;
        Some(session.user.clone())
    }

    pub fn end(&mut self, user: &ConsoleUser) {
        self.sessions.retain(|it| it.user.token != user.token);
    }

    /// Ends the sessions that are too old.
    pub fn expire(&mut self, now: Instant) {
        self.sessions.retain(|it| now < it.used + IDLE_MAX && now < it.begun + AGE_MAX);
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test needs one instant to count from")]
mod tests {
    use super::*;

    fn user(name: &str, token: &str) -> Arc<ConsoleUser> {
        Arc::new(ConsoleUser { name: name.into(), token: token.into(), ..ConsoleUser::default() })
    }

    #[test]
    fn a_flood_of_sessions_ends_only_those_of_the_same_user() {
        let mut sessions = ConsoleSessions::default();
        let now = Instant::now();
        sessions.begin(user("alice", "a"), now);
        for count in 1..500 {
            sessions.begin(user("eve", &count.to_string()), now + Duration::from_secs(count));
        }
        assert_eq!(sessions.count(), SESSIONS_MAX);
        let found = ["a", "1", "499"].map(|token| sessions.find(token, now).is_some());
        assert_eq!(found, [true, false, true]);
    }

    #[test]
    fn a_session_ends_when_it_is_idle_or_old() {
        let mut sessions = ConsoleSessions::default();
        let begun = Instant::now();
        sessions.begin(user("idle", "i"), begun);
        sessions.begin(user("busy", "b"), begun);
        for minutes in (10..=720).step_by(10) {
            let now = begun + Duration::from_secs(minutes * 60);
            sessions.expire(now);
            assert_eq!(sessions.find("b", now).is_some(), minutes < 720);
            assert_eq!(sessions.count() == 2, minutes < 60);
        }
    }
}
