//! Creates, renews and removes delegation tokens (KIP-48). The caller has checked that the client
//! may ask for tokens at all, and that it may create one for the owner that it names.

use ringlog_ids::WallTime;
use ringlog_metadata::access::tokens::TokenSettings;
use ringlog_metadata::access::{Principal, tokens};
use ringlog_wire::api::create_delegation_token::{CreatableRenewers, CreateDelegationTokenRequest};
use ringlog_wire::records::{DelegationTokenRecord, RemoveDelegationTokenRecord};
use ringlog_wire::{ErrorCode, Uuid};

use super::machine::{Batches, Controller};

/// The first metadata version with delegation tokens (3.6-IV2).
const TOKENS_FROM: i16 = 14;
/// The most tokens of a cluster. Every user may create tokens, and a new controller takes about
/// 3 µs for each token to index it.
const TOKENS_MAX: usize = 10_000;
/// The most tokens that one user may have requested, so that others can still get some.
const TOKENS_PER_REQUESTER_MAX: usize = 1000;
/// The most bytes of a token's owner, requester and renewers together.
const PRINCIPALS_BYTES_MAX: usize = 4096;

/// Who asks, and when.
#[derive(Clone, Copy, Debug)]
pub struct TokenCaller<'a> {
    /// The client.
    pub principal: &'a Principal,
    /// The steady clock, in milliseconds.
    pub now_ms: i64,
    /// The wall clock, in milliseconds since 1970. A token's times are on this clock.
    pub wall_time: WallTime,
}

/// `asked_ms` if it is positive and not above `max_ms`, and otherwise `max_ms`.
fn period_ms(asked_ms: i64, max_ms: i64) -> i64 {
    if asked_ms > 0 { asked_ms.min(max_ms) } else { max_ms }
}

impl Controller {
    fn token_settings(&self) -> Result<&TokenSettings, ErrorCode> {
        let settings = self.settings.tokens.as_ref();
        let settings = settings.ok_or(ErrorCode::DelegationTokenAuthDisabled)?;
        let is_supported = self.image().written_version() >= TOKENS_FROM;
        is_supported.then_some(settings).ok_or(ErrorCode::UnsupportedVersion)
    }

    /// Creates a token with the random id `id`. Returns it with its secret.
    ///
    /// # Errors
    /// Tokens are not enabled, a renewer is not a user, or a limit is reached.
    pub fn create_token(
        &mut self,
        caller: TokenCaller<'_>,
        request: &CreateDelegationTokenRequest,
        id: Uuid,
        out: &mut Batches,
    ) -> Result<(DelegationTokenRecord, Vec<u8>), ErrorCode> {
        let settings = self.token_settings()?;
        let renewer = |it: &CreatableRenewers| {
            if it.principal_type == Principal::ANONYMOUS.kind {
                Ok(Principal::user(&it.principal_name).to_string())
            } else {
                Err(ErrorCode::InvalidPrincipalType)
            }
        };
        let after = |ms: i64| caller.wall_time.millis().saturating_add(ms);
        let max_timestamp = after(period_ms(request.max_lifetime_ms, settings.lifetime_ms_max));
        let token = DelegationTokenRecord {
            owner: tokens::owner(request, caller.principal).to_string(),
            requester: caller.principal.to_string(),
            renewers: request.renewers.iter().map(renewer).collect::<Result<_, _>>()?,
            issue_timestamp: caller.wall_time.millis(),
            max_timestamp,
            expiration_timestamp: max_timestamp.min(after(settings.renewal_ms_max)),
            token_id: id.to_string(),
        };
        let principals = token.renewers.iter().chain([&token.owner, &token.requester]);
        if principals.map(String::len).sum::<usize>() > PRINCIPALS_BYTES_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        let key = settings.key.clone();
        let all = || self.image().security.tokens();
        let own = all().filter(|it| it.requester == token.requester);
        if all().count() >= TOKENS_MAX || own.count() >= TOKENS_PER_REQUESTER_MAX {
            return Err(ErrorCode::PolicyViolation);
        }
        self.append_split(caller.now_ms, vec![token.clone().into()], out);
        self.token_ids.insert(&key, &token.token_id);
        let hmac = tokens::hmac(&key, &token.token_id);
        Ok((token, hmac))
    }

    /// Extends a token by at most `asked_ms`. Returns its new expiry in milliseconds since 1970.
    ///
    /// # Errors
    /// The token is unknown, has expired, or may not be renewed by the caller.
    pub fn renew_token(
        &mut self,
        caller: TokenCaller<'_>,
        hmac: &[u8],
        asked_ms: i64,
        out: &mut Batches,
    ) -> Result<i64, ErrorCode> {
        let token = self.find_token(hmac)?;
        if tokens::has_expired(&token, caller.wall_time) {
            return Err(ErrorCode::DelegationTokenExpired);
        }
        let period_ms = period_ms(asked_ms, self.token_settings()?.renewal_ms_max);
        self.set_expiry(caller, token, period_ms, out)
    }

    /// Lets a token expire in `period_ms`, or removes it if that is negative. Returns its new
    /// expiry in milliseconds since 1970.
    ///
    /// # Errors
    /// As [`Controller::renew_token`].
    pub fn expire_token(
        &mut self,
        caller: TokenCaller<'_>,
        hmac: &[u8],
        period_ms: i64,
        out: &mut Batches,
    ) -> Result<i64, ErrorCode> {
        let token = self.find_token(hmac)?;
        self.set_expiry(caller, token, period_ms, out)
    }

    fn find_token(&self, hmac: &[u8]) -> Result<DelegationTokenRecord, ErrorCode> {
        self.token_settings()?;
        let found = self.token_ids.find(hmac).and_then(|id| self.image().security.token(id));
        found.cloned().ok_or(ErrorCode::DelegationTokenNotFound)
    }

    fn set_expiry(
        &mut self,
        TokenCaller { principal, now_ms, wall_time }: TokenCaller<'_>,
        token: DelegationTokenRecord,
        period_ms: i64,
        out: &mut Batches,
    ) -> Result<i64, ErrorCode> {
        let who = principal.to_string();
        if token.owner != who && !token.renewers.contains(&who) {
            return Err(ErrorCode::DelegationTokenOwnerMismatch);
        }
        if period_ms >= 0 && tokens::has_expired(&token, wall_time) {
            return Err(ErrorCode::DelegationTokenExpired);
        }
        let expiration_timestamp =
            token.max_timestamp.min(wall_time.millis().saturating_add(period_ms.max(0)));
        if period_ms < 0 {
            self.remove_tokens(now_ms, vec![token.token_id], out);
        } else {
            let record = DelegationTokenRecord { expiration_timestamp, ..token };
            self.append_split(now_ms, vec![record.into()], out);
        }
        Ok(expiration_timestamp)
    }

    /// Removes the tokens that have expired at `wall_time`, once in each check interval.
    pub fn remove_expired_tokens(&mut self, now_ms: i64, wall_time: WallTime, out: &mut Batches) {
        let Ok(settings) = self.token_settings() else { return };
        if now_ms < self.next_token_check_ms {
            return;
        }
        self.next_token_check_ms = now_ms.saturating_add(settings.check_interval_ms);
        let expired =
            self.image().security.tokens().filter(|it| tokens::has_expired(it, wall_time));
        self.remove_tokens(now_ms, expired.map(|it| it.token_id.clone()).collect(), out);
    }

    fn remove_tokens(&mut self, now_ms: i64, ids: Vec<String>, out: &mut Batches) {
        let Some(settings) = &self.settings.tokens else { return };
        for id in &ids {
            self.token_ids.remove(&settings.key, id);
        }
        let removals =
            ids.into_iter().map(|token_id| RemoveDelegationTokenRecord { token_id }.into());
        self.append_split(now_ms, removals.collect(), out);
    }
}
