//! Who makes a request: the key or certificate, the address and the protocol.

use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::names::{OwnerTag, RegistrationOwner};
use super::proof::Proof;

/// An authenticated access key or certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Principal {
    /// The name of the key. A certificate has the permissions of the key with its name.
    pub name: Arc<str>,
    /// The key's creation time, which tells it from a later key of the same name. `None` for a
    /// certificate.
    pub generation: Option<u64>,
    /// The credential with which it has authenticated. It is never stored. A [`Caller`] carries it between nodes.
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
    /// DNS queries.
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
    #[serde(with = "with_proof")]
    pub principal: Option<Principal>,
    /// A key that the caller holds if it exists, now or later. Its permissions keep the caller's
    /// registrations, but it owns none of them.
    #[serde(with = "with_proof")]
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

    /// The tag of the caller's registrations, or `None` if it has no credentials.
    pub fn owner_tag(&self) -> Option<OwnerTag> {
        self.principal.as_ref().map(Principal::owner_tag)
    }
}

/// Serializes a principal together with its proof.
mod with_proof {
    use std::borrow::Borrow;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Principal, Proof};

    pub(super) fn serialize<P: Borrow<Principal>, S: Serializer>(
        principal: &Option<P>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        principal.as_ref().map(P::borrow).map(|it| (it, it.proof)).serialize(serializer)
    }

    pub(super) fn deserialize<'de, P: From<Principal>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<P>, D::Error> {
        let proven = Option::<(Principal, Proof)>::deserialize(deserializer)?;
        Ok(proven.map(|(principal, proof)| principal.with_proof(proof).into()))
    }
}
