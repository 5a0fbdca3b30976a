//! Issues login tokens, and follows the login of each gRPC connection.
//!
//! An idle client sends no credentials. So a connection keeps its last token, which is checked again
//! whenever the keys change.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_base::messages::ToControl;
use rollcall_core::access::{Credential, Guard, KeyChange, Principal};
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_meta_core::auth::{AccessKeys, LoginLink};
use rollcall_protocol::nacos::credentials::{OPEN_TOKEN, PresentedCredentials};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::credentials::login_credentials;
use super::{Gateway, GrpcClient};

/// What a gRPC connection has last presented.
#[derive(Default)]
pub(super) struct ConnectionLogin {
    /// The token, and when it arrived in Unix milliseconds.
    token: Option<(Box<str>, u64)>,
    /// The key of a provisional login.
    pub(super) provisional: Option<Arc<Principal>>,
    /// Counts the changes, because each one visits all registrations of the connection.
    change_count: usize,
}

impl Gateway {
    /// Exchanges a user name and a secret or password for a token. Also returns the time within which
    /// the client should log in again.
    pub(crate) fn log_in(
        &self,
        peer: SocketAddr,
        name: &str,
        password: &str,
    ) -> Result<(String, Duration), Refusal> {
        let guard = self.guard.borrow();
        let (keys, now_ms) = (guard.keys(), Clock::now().wall_ms);
        let credential = Credential::Password(name, password);
        if keys.is_provisional(name) {
            let login =
                self.node_guard().provisional_login(&guard, peer.ip(), credential, now_ms)?;
            let token =
                login.and_then(|it| keys.issue_provisional_token(name, it.generation?, now_ms));
            let token = token.unwrap_or_else(|| OPEN_TOKEN.to_owned());
            return Ok((token, limits::PROVISIONAL_TOKEN_REFRESH));
        }
        let born_ms = if let Some(claim) = keys.password_claim(name, password, now_ms) {
            self.node_guard().check_password(&claim, peer.ip())?
        } else {
            let principal = self.authenticate(peer, credential)?;
            principal.and_then(|_| keys.match_secret(name, password, now_ms))
        };
        if let Some(link) = born_ms.and_then(|it| self.missing_link(keys, name, password, it)) {
            self.control.send(ToControl::LinkLogin(Box::new(link)));
        }
        let token = born_ms.and_then(|born_ms| keys.issue_token(name, born_ms, now_ms));
        let wrong = "unknown user or wrong password; use an access key name as the user and its secret as the password";
        let token = token.ok_or_else(|| Refusal::new(RefusalKind::Denied, wrong))?;
        Ok((token, Duration::from_millis(limits::TOKEN_TTL_MS)))
    }

    /// Returns a link if a right password had provisional logins that its key does not cover.
    fn missing_link(
        &self,
        keys: &AccessKeys,
        name: &str,
        password: &str,
        born_ms: u64,
    ) -> Option<LoginLink> {
        let claim = keys.provisional_claim(name, password)?;
        let password_id = keys.password_id(name, &self.node_guard().hash_to_link(&claim)?)?;
        (!keys.find(name)?.has_generation(password_id)).then(|| LoginLink {
            name: name.to_owned(),
            born_ms,
            password_id,
            is_temporary: false,
        })
    }

    /// Records the credentials of a call, after which the connection has `principal`. Returns its
    /// provisional login.
    pub(super) fn track_login(
        &self,
        connection: &GrpcClient,
        presented: &PresentedCredentials,
        principal: Option<&Principal>,
        is_new_principal: bool,
    ) -> Option<Arc<Principal>> {
        let (guard, mut login) = (self.guard.borrow(), connection.login.borrow_mut());
        let new_token = presented.token.as_deref().filter(|&token| {
            token.len() <= limits::KEPT_CREDENTIAL_BYTES_MAX
                && login.token.as_ref().is_none_or(|(last, _)| **last != *token)
        });
        if new_token.is_none() && presented.password.is_none() && !is_new_principal {
            return login.provisional.clone();
        }
        let (address, now_ms) = (connection.peer.ip(), Clock::now().wall_ms);
        if let Some(token) = new_token {
            login.token = Some((token.into(), now_ms));
        }
        let changed = if is_new_principal {
            login.provisional = None;
            principal.cloned().map(Arc::new)
        } else {
            let found = login_credentials(presented).find_map(|it| {
                self.node_guard().provisional_login(&guard, address, it, now_ms).ok()?
            });
            let found = found.filter(|it| login.provisional.as_deref() != Some(it));
            found.map(|it| Arc::clone(login.provisional.insert(Arc::new(it))))
        };
        if let Some(changed) = changed
            && login.change_count < limits::PRINCIPALS_PER_CONNECTION_MAX
        {
            login.change_count += 1;
            self.set_login(connection, &guard, &changed);
        }
        let is_stale = login.is_stale(&guard, principal);
        self.update_untimed(|table| table.set_token_stale(connection.id(), is_stale));
        login.provisional.clone()
    }

    /// Checks the last token of each connection against changed keys, and finds those whose credential has ended.
    pub(super) fn review_logins(&self, change: &KeyChange) {
        let guard = &change.after;
        let connections: Vec<_> = self.table().host.grpc_clients().cloned().collect();
        for connection in connections {
            let mut login = connection.login.borrow_mut();
            let mut identity = connection.identity.borrow_mut();
            if let Some(principal) = login.gained_key(guard, identity.principal()) {
                login.provisional = None;
                identity.switch_to(principal.clone());
                self.set_login(&connection, guard, &Arc::new(principal));
            }
            let is_stale = login.is_stale(guard, identity.principal());
            self.update(|table| table.set_token_stale(connection.id(), is_stale));
            if change.cuts_off(identity.principals().chain(login.provisional.as_deref())) {
                self.update_untimed(|table| table.on_cut_off(connection.id()));
            }
        }
    }

    fn set_login(&self, connection: &GrpcClient, guard: &Guard, login: &Arc<Principal>) {
        self.update_untimed(|table| table.set_login(connection.id(), guard, login));
        self.set_config_login(connection.id(), guard, login);
    }
}

impl ConnectionLogin {
    /// Whether the previous call has presented this credential.
    pub(super) fn is_last_token(&self, credential: Credential<'_>) -> bool {
        let last = self.token.as_ref();
        matches!(credential, Credential::Token(token) if last.is_some_and(|(it, _)| **it == *token))
    }

    /// The holder that the last token stands for, if `principal` has no key, or an earlier secret of that one.
    pub(super) fn gained_key(
        &self,
        guard: &Guard,
        principal: Option<&Principal>,
    ) -> Option<Principal> {
        let key = principal.filter(|it| !it.is_certificate());
        let is_newest = key.is_some_and(|it| guard.has_newest_secret(it));
        let (token, at_ms) = self.token.as_ref().filter(|_| !is_newest)?;
        // A token cannot be guessed, so this needs no throttle.
        let holder = guard.verify(Credential::Token(token), *at_ms)?.principal?;
        let is_gain = match guard.key_name(key) {
            Some(name) => *name == *holder.name && guard.has_newest_secret(&holder),
            None => !guard.has_ended(&holder),
        };
        is_gain.then_some(holder)
    }

    /// Whether the client may get further with its next token.
    fn is_stale(&self, guard: &Guard, principal: Option<&Principal>) -> bool {
        // A key with an imported hash may have the password of a provisional login.
        let is_unmatched = |login: &Principal| {
            guard.keys().find(&login.name).is_some() && guard.key_name(Some(login)).is_none()
        };
        self.token.is_some()
            && guard.key_name(principal).is_none()
            && self.provisional.as_deref().is_none_or(is_unmatched)
    }
}
