//! The protocols of the clients, and their shares.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Bolt,
    Grpc,
    Http,
}

impl Protocol {
    pub(crate) const ALL: [Self; 3] = [Self::Bolt, Self::Grpc, Self::Http];

    pub(crate) fn name(self) -> &'static str {
        ["bolt", "grpc", "http"][self as usize]
    }
}

/// The weight of each protocol. At least one is positive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct ProtocolMix([u16; 3]);

impl ProtocolMix {
    pub(crate) const BOLT: Self = Self([1, 0, 0]);
    pub(crate) const HTTP: Self = Self([0, 0, 1]);

    pub(crate) fn has_nacos(self) -> bool {
        self.used().any(|it| it != Protocol::Bolt)
    }

    pub(crate) fn weight(self, protocol: Protocol) -> usize {
        self.0[protocol as usize].into()
    }

    pub(crate) fn used(self) -> impl Iterator<Item = Protocol> {
        Protocol::ALL.into_iter().filter(move |&it| self.weight(it) > 0)
    }
}

impl FromStr for ProtocolMix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut weights = [0; 3];
        for part in text.split(',') {
            let (name, weight) = part.split_once('=').unwrap_or((part, "1"));
            let index = Protocol::ALL
                .iter()
                .position(|it| it.name() == name.trim().trim_start_matches("nacos-"));
            let index = index
                .ok_or_else(|| format!("unknown protocol {name:?}; use bolt, grpc or http"))?;
            weights[index] = weight
                .trim()
                .parse()
                .map_err(|_| format!("weight {weight:?} must be a whole number up to 65535"))?;
        }
        (weights != [0; 3]).then_some(Self(weights)).ok_or_else(|| "all weights are 0".to_owned())
    }
}

impl TryFrom<String> for ProtocolMix {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<ProtocolMix> for String {
    fn from(mix: ProtocolMix) -> Self {
        let part = |it: Protocol| match mix.weight(it) {
            1 => it.name().to_owned(),
            weight => format!("{}={weight}", it.name()),
        };
        Vec::from_iter(mix.used().map(part)).join(",")
    }
}
