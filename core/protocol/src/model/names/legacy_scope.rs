//! The scope that earlier releases gave to registration ids. Nodes do not use it, but it is part of
//! the stable interface of [`RegisterId`].

use super::{RegisterId, Uuid};

/// A secret value that ties registration ids to an access key or a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner(pub u128);

impl RegisterId {
    /// Returns the id combined with the owner's secret.
    #[deprecated(note = "nodes use `RegisterId::scoped_to`")]
    #[must_use]
    pub fn owned_by(&self, owner: Owner) -> Self {
        match self {
            Self::Uuid(uuid) => Self::Uuid(xor(*uuid, owner)),
            Self::Text(text) => Self::Text(format!("{:032x}{text}", owner.0).into()),
        }
    }

    /// Returns the id as the owner's client chose it; the inverse of [`Self::owned_by`].
    #[deprecated(note = "nodes use `RegisterId::scoped_to`, which has no inverse")]
    #[must_use]
    pub fn as_called_by(&self, owner: Owner) -> Self {
        match self {
            Self::Uuid(uuid) => Self::Uuid(xor(*uuid, owner)),
            Self::Text(text) => Self::Text(text.get(32..).unwrap_or_default().into()),
        }
    }
}

fn xor(uuid: Uuid, owner: Owner) -> Uuid {
    Uuid::from_bytes((u128::from_be_bytes(uuid.to_bytes()) ^ owner.0).to_be_bytes())
}
