//! Checks a name and a password that arrive in separate fields, so the name may contain a colon.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_base::auth::node_guard::PasswordDelay;
use rollcall_base::config::MaskedString;
use rollcall_base::http::access::AccessPolicy;
use rollcall_cluster::link::Secret;
use rollcall_core::access::{GuessTarget, SecretKind};
use rollcall_meta_core::auth::{AccessKey, PasswordClaim, derive_secret};

use crate::node::AdminNode;

/// An attempt to log in as a key. The error of each check is how long the address must wait.
#[derive(Clone, Copy)]
pub struct Login<'a> {
    pub name: &'a str,
    /// The key's password, or its generated secret.
    pub password: &'a str,
    pub peer: SocketAddr,
}

impl Login<'_> {
    /// Returns the credential of the valid secret that the password stands for.
    pub async fn check(
        self,
        node: &dyn AdminNode,
        policy: &AccessPolicy,
    ) -> Result<Option<MaskedString>, Duration> {
        let Self { name, password, peer } = self;
        let judge = |is_right: bool| {
            let right = is_right.then_some(SecretKind::Generated);
            policy.judge(GuessTarget::of_name(name), &format!("{name}:{password}"), peer, right)
        };
        let key = AccessKey::find(&node.meta(), name);
        let (Some(key), Some(root)) = (key, &policy.root_secret) else {
            return judge(false).map(|_| None);
        };
        let born_ms = match key.password_claim(root, name, password, node.wall_ms()) {
            Some(claim) => {
                if let Some(hashed) =
                    policy.node_guard.prepare_passwords([claim.clone()], peer.ip(), 0)
                {
                    hashed.await;
                }
                check_claim(policy, &claim, peer)?
            }
            None => {
                let born_ms = key.match_secret(root, name, password.trim(), node.wall_ms());
                judge(born_ms.is_some())?;
                born_ms
            }
        };
        Ok(born_ms.map(|born_ms| credential(root, name, born_ms)))
    }

    /// Whether the password is the key's current one, and not one that a rotation keeps valid.
    pub async fn is_current(
        self,
        node: &dyn AdminNode,
        policy: &AccessPolicy,
    ) -> Result<bool, Duration> {
        let verified = self.check(node, policy).await?;
        let current = current_credential(node, policy, self.name);
        Ok(verified.zip(current).is_some_and(|(verified, it)| it.matches(verified.reveal())))
    }
}

/// Returns the time of the secret that a prepared claim stands for.
pub(super) fn check_claim(
    policy: &AccessPolicy,
    claim: &PasswordClaim,
    peer: SocketAddr,
) -> Result<Option<u64>, Duration> {
    policy.node_guard.check_password(claim, peer.ip()).map_err(|delay| match delay {
        PasswordDelay::Throttled(wait) => wait,
        PasswordDelay::Busy => Duration::from_secs(1),
    })
}

/// A key's derived secret as `name:secret`. Only the name can contain another colon.
pub(super) fn credential(root: &Secret, name: &str, born_ms: u64) -> MaskedString {
    MaskedString::new(format!("{name}:{}", derive_secret(root, name, born_ms)))
}

/// The [`credential`] of a key's newest secret.
pub(super) fn current_credential(
    node: &dyn AdminNode,
    policy: &AccessPolicy,
    name: &str,
) -> Option<MaskedString> {
    let key = AccessKey::find(&node.meta(), name)?;
    Some(credential(policy.root_secret.as_ref()?, name, key.born_ms))
}
