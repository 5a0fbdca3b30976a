//! The fields of an instance that an HTTP request sets.

use std::collections::BTreeMap;

use super::instance::WEIGHT_MAX;
use super::metadata::parse_metadata;
use super::{Form, Instance};

/// A change of an instance. What it omits stays as it is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InstanceEdit {
    /// The relative share of calls.
    pub weight: Option<f64>,
    /// Whether the instance is healthy.
    pub healthy: Option<bool>,
    /// Whether the instance accepts calls.
    pub enabled: Option<bool>,
    /// Keys and values to set.
    pub metadata: Option<BTreeMap<String, String>>,
}

impl InstanceEdit {
    /// Parses the parameters of a request.
    pub fn from_form(form: &Form) -> Result<Self, String> {
        let weight = form.value("weight").map(|weight| {
            let number = weight.parse::<f64>().ok();
            let number = number.filter(|it| (0.0..=WEIGHT_MAX).contains(it));
            number
                .ok_or_else(|| format!("parameter weight must be a number from 0 to {WEIGHT_MAX}"))
        });
        let metadata = form.value("metadata").filter(|it| *it != "null");
        Ok(Self {
            weight: weight.transpose()?,
            healthy: form.boolean("healthy")?,
            enabled: form.boolean("enabled")?.or(form.boolean("enable")?),
            metadata: metadata.map(parse_metadata).transpose()?,
        })
    }

    /// Changes the instance.
    pub fn apply(&self, instance: &mut Instance) {
        instance.weight = self.weight.unwrap_or(instance.weight);
        instance.healthy = self.healthy.unwrap_or(instance.healthy);
        instance.enabled = self.enabled.unwrap_or(instance.enabled);
        instance.metadata.extend(self.metadata.iter().flatten());
    }

    /// The length of its texts.
    pub fn text_bytes(&self) -> usize {
        let pairs = self.metadata.iter().flatten();
        pairs.map(|(key, value)| key.len() + value.len()).sum()
    }
}
