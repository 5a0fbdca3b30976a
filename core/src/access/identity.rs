//! Who makes a request: the key or certificate, the address and the protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_meta_core::auth::Proof;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{OwnerTag, RegistrationOwner};
use serde::{Deserialize, Serialize};

use crate::limits;

/// An authenticated access key or certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Principal {
    /// The name of the key. A certificate has the permissions of the key with its name.
    pub name: Arc<str>,
    /// The key's creation time, which tells it from a later key of the same name. `None` for a
    /// certificate.
    pub generation: Option<u64>,
    /// The credential with which it has authenticated. It is never stored, and the call of a lease has its own copy.
    #[serde(skip)]
    pub proof: Proof,
}

impl Principal {
    /// The holder of the key with this name and creation time.
    pub fn key(name: &str, generation: u64) -> Self {
        Self { name: name.into(), generation: Some(generation), proof: Proof::Lasting }
    }

    /// The holder of the key that has this name and the password with this id, if it exists now or later.
    pub fn provisional(name: &str, password_id: u64) -> Self {
        Self::key(name, password_id).with_proof(Proof::Secret(password_id))
    }

    /// The same holder, as long as its key accepts this proof.
    #[must_use]
    pub fn with_proof(self, proof: Proof) -> Self {
        Self { proof, ..self }
    }

    /// The holder of the certificate with this name.
    pub fn certificate(name: &str) -> Self {
        Self { name: name.into(), generation: None, proof: Proof::Lasting }
    }

    /// Whether it is the holder of a certificate, and not of a key.
    pub fn is_certificate(&self) -> bool {
        self.generation.is_none()
    }

    /// The owner of this principal's registrations.
    pub fn owner(&self) -> RegistrationOwner {
        RegistrationOwner::new(&self.name, self.generation)
    }

    /// The tag that the ids of its registrations reveal.
    pub fn owner_tag(&self) -> OwnerTag {
        OwnerTag::of(&self.name)
    }
}

/// The protocol of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    /// SOFARegistry's client protocol.
    Bolt,
    /// The Nacos gRPC API.
    NacosGrpc,
    /// The Nacos HTTP API.
    NacosHttp,
    /// The `/v1` API.
    V1,
    Dns,
    /// The admin API and the console.
    Admin,
}

impl Protocol {
    /// All protocols, in the order of their declaration.
    pub const ALL: [Self; 6] =
        [Self::Bolt, Self::NacosGrpc, Self::NacosHttp, Self::V1, Self::Dns, Self::Admin];

    /// The name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bolt => "bolt",
            Self::NacosGrpc => "nacos_grpc",
            Self::NacosHttp => "nacos_http",
            Self::V1 => "v1",
            Self::Dns => "dns",
            Self::Admin => "admin",
        }
    }
}

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// `None` if it presented no valid credential.
    pub principal: Option<Principal>,
    /// A key that the caller holds if it exists, now or later. Its permissions keep the caller's
    /// registrations, but it owns none of them.
    pub login: Option<Arc<Principal>>,
    /// Whether it may act on the registrations of others.
    pub is_operator: bool,
    /// Its address.
    pub peer: SocketAddr,
    /// The protocol of the request.
    pub protocol: Protocol,
}

impl Caller {
    /// The name of its key or certificate. Empty without one.
    pub fn user(&self) -> &str {
        self.principal.as_ref().map_or("", |it| &it.name)
    }

    /// A caller that is no operator.
    pub fn new(principal: Option<Principal>, peer: SocketAddr, protocol: Protocol) -> Self {
        Self { principal, login: None, is_operator: false, peer, protocol }
    }

    /// A caller without credentials.
    pub fn anonymous(peer: SocketAddr, protocol: Protocol) -> Self {
        Self::new(None, peer, protocol)
    }

    /// Its principal and its login.
    pub fn principals(&self) -> impl Iterator<Item = &Principal> {
        self.principal.iter().chain(self.login.as_deref())
    }

    /// The proofs of its principal and of its login.
    pub fn proofs(&self) -> [Proof; 2] {
        [self.principal.as_ref(), self.login.as_deref()]
            .map(|it| it.map_or(Proof::Lasting, |it| it.proof))
    }

    /// Replaces what [`Self::proofs`] returns.
    pub fn set_proofs(&mut self, [of_principal, of_login]: [Proof; 2]) {
        if let Some(principal) = &mut self.principal {
            principal.proof = of_principal;
        }
        if let Some(login) = &mut self.login {
            Arc::make_mut(login).proof = of_login;
        }
    }

    /// The tag of the caller's registrations, or `None` if it has no credentials.
    pub fn owner_tag(&self) -> Option<OwnerTag> {
        self.principal.as_ref().map(Principal::owner_tag)
    }
}

/// The principals that one connection has authenticated as. The latest one makes its requests.
#[derive(Debug, Default)]
pub struct ConnectionIdentity {
    /// The latest one is last.
    principals: Vec<(Principal, RegistrationOwner)>,
    /// The connection's credentials are ignored until then.
    ignored_until: Instant,
}

impl ConnectionIdentity {
    /// The principal of the connection's requests.
    pub fn principal(&self) -> Option<&Principal> {
        self.principals.last().map(|(principal, _)| principal)
    }

    /// The owner of the connection's next registration.
    pub fn owner(&self) -> Option<RegistrationOwner> {
        self.principals.last().map(|&(_, owner)| owner)
    }

    /// All principals, the latest one last.
    pub fn principals(&self) -> impl Iterator<Item = &Principal> + Clone {
        self.principals.iter().map(|(principal, _)| principal)
    }

    /// Makes `principal` the latest one. At the limit, the one that is unused for longest is
    /// forgotten.
    pub fn switch_to(&mut self, principal: Principal) {
        self.principals.retain(|(known, _)| *known != principal);
        if self.principals.len() >= limits::PRINCIPALS_PER_CONNECTION_MAX {
            self.principals.remove(0);
        }
        let owner = principal.owner();
        self.principals.reserve_exact(1);
        self.principals.push((principal, owner));
    }

    /// Notes that a wrong secret of this connection delays its address by `wait`. The connection
    /// itself waits twice as long. Otherwise a client that retries an outdated secret would take
    /// every attempt that the address gets.
    pub fn on_wrong_secret(&mut self, now: Instant, wait: Duration) {
        self.ignored_until = now + 2 * wait;
    }

    /// Ends that wait, because the secret has turned out to be that of a key which was missing.
    pub fn on_key_found(&mut self) {
        self.ignored_until = Instant::default();
    }

    /// How much longer the connection's credentials are ignored.
    pub fn wait(&self, now: Instant) -> Option<Duration> {
        (now < self.ignored_until).then(|| self.ignored_until.since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_remembers_a_bounded_number_of_principals() {
        let mut identity = ConnectionIdentity::default();
        let [one, other] = ["one", "other"].map(Principal::certificate);
        for principal in [&one, &other, &one] {
            identity.switch_to(principal.clone());
        }

        assert_eq!(identity.principal(), Some(&one));
        assert!(identity.principals().eq([&other, &one]));

        (0..100).for_each(|it| identity.switch_to(Principal::certificate(&it.to_string())));
        let count = identity.principals().count();
        assert_eq!(count, limits::PRINCIPALS_PER_CONNECTION_MAX);
    }

    #[test]
    fn a_connection_with_a_wrong_secret_waits_longer_than_its_address() {
        let mut identity = ConnectionIdentity::default();
        let (now, wait) = (Instant(1), Duration::from_secs(4));
        identity.on_wrong_secret(now, Duration::ZERO);
        assert_eq!(identity.wait(now), None);

        identity.on_wrong_secret(now, wait);

        assert_eq!(identity.wait(now + wait), Some(wait));
        assert_eq!(identity.wait(now + 2 * wait), None);
    }
}
