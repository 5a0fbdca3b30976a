//! Decodes the instances that batch requests name. Their number is checked while they are read.

use std::fmt;

use serde::Deserialize;
use serde::de::{self, Deserializer, SeqAccess, Visitor};

use crate::limits;

use super::Instance;
use super::instance::{DEFAULT_CLUSTER, without_brackets};
use super::scalar::Scalar;

/// The instances of a batch registration, which all belong to one connection.
#[derive(Default)]
pub(crate) struct InstanceBatch(pub(super) Vec<Instance>);

impl<'de> Deserialize<'de> for InstanceBatch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for InstanceBatch {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of instances")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        let limit = limits::REGISTRATIONS_PER_CONNECTION_MAX;
        while let Some(instance) = list.next_element()? {
            if self.0.len() >= limit {
                let message = format!("too many instances: limit is {limit}");
                return Err(de::Error::custom(message));
            }
            self.0.push(instance);
        }
        Ok(self)
    }
}

/// An entry of the `instances` parameter of a metadata batch.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchTarget {
    /// The host.
    pub ip: String,
    pub port: u16,
    pub cluster: String,
}

impl BatchTarget {
    /// Parses a JSON list such as `[{"ip":"10.0.0.7","port":80}]`. A port may be a string.
    pub fn parse_list(json: &str) -> Result<Vec<Self>, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct RawTarget {
            ip: String,
            port: Scalar,
            cluster_name: Option<String>,
        }
        let targets: Vec<RawTarget> = serde_json::from_str(json)
            .map_err(|error| format!("invalid instances parameter: {error}"))?;
        let targets = targets.into_iter().map(|target| {
            let cluster = target.cluster_name.filter(|name| !name.trim().is_empty());
            Ok(Self {
                ip: without_brackets(&target.ip).to_owned(),
                port: target.port.port()?.unwrap_or_default(),
                cluster: cluster.unwrap_or_else(|| DEFAULT_CLUSTER.to_owned()),
            })
        });
        targets.collect()
    }
}
