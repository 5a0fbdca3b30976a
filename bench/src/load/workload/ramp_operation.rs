//! The operation whose rate a ramp varies, and the workload that it needs.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::{ChangeKind, Protocol, Workload};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RampOperation {
    /// A provider registers again with other metadata.
    Register,
    /// A Bolt or gRPC client subscribes to a service.
    Subscribe,
    /// A Nacos client queries a service.
    Query,
    /// A Nacos client reads a config entry.
    ConfigRead,
    /// A Nacos client changes a config entry.
    ConfigWrite,
    /// An HTTP client renews an instance.
    Heartbeat,
}

impl RampOperation {
    /// The operation that a workload names, or else the one with its highest rate.
    pub(super) fn of(workload: &Workload) -> Self {
        // Of equal rates, the last one wins.
        let rates = [
            (Self::ConfigWrite, workload.config_write_rate),
            (Self::ConfigRead, workload.config_read_rate),
            (Self::Query, workload.query_rate),
            (Self::Register, workload.change_rate),
        ];
        let highest = rates.into_iter().max_by(|a, b| a.1.total_cmp(&b.1));
        workload.operation.unwrap_or(highest.map_or(Self::Register, |it| it.0))
    }

    pub(crate) fn plural(self) -> &'static str {
        match self {
            Self::Register => "registrations",
            Self::Subscribe => "subscriptions",
            Self::Query => "queries",
            Self::ConfigRead => "config reads",
            Self::ConfigWrite => "config writes",
            Self::Heartbeat => "heartbeats",
        }
    }

    pub(crate) fn is_read(self) -> bool {
        matches!(self, Self::Subscribe | Self::Query | Self::ConfigRead)
    }

    pub(crate) fn is_config(self) -> bool {
        matches!(self, Self::ConfigRead | Self::ConfigWrite)
    }

    pub(crate) fn exists_in(self, protocol: Protocol) -> bool {
        match self {
            Self::Register => true,
            Self::Subscribe => protocol != Protocol::Http,
            Self::Query | Self::ConfigRead | Self::ConfigWrite => protocol != Protocol::Bolt,
            Self::Heartbeat => protocol == Protocol::Http,
        }
    }

    /// Sizes that give every client work, and that a slow cluster sets up in seconds.
    pub(super) fn default_keys(self) -> toml::Table {
        let sizes = match self {
            Self::Register => "services = 500\nproviders = 4",
            Self::Subscribe | Self::Query => "services = 100\nproviders = 10",
            Self::ConfigRead | Self::ConfigWrite => "services = 0\nconfigs = 500",
            Self::Heartbeat => "services = 100\nproviders = 5\nprotocols = 'http'",
        };
        format!("clients = 500\nconsumers = 0\nduration = 90\n{sizes}").parse().expect("valid TOML")
    }

    /// Makes this the only scheduled operation. The setup registers every provider.
    pub(super) fn replace_rates(self, workload: Workload) -> Workload {
        Workload {
            operation: Some(self),
            change: ChangeKind::Update,
            change_rate: 0.0,
            query_rate: 0.0,
            config_read_rate: 0.0,
            config_write_rate: 0.0,
            ..workload
        }
    }

    pub(super) fn check(self, workload: &Workload) -> Result<(), String> {
        if !workload.ramp {
            return Err("--operation needs --ramp".to_owned());
        }
        let needed = if !workload.protocols.used().any(|it| self.exists_in(it)) {
            let usable = Protocol::ALL.into_iter().filter(|&it| self.exists_in(it));
            &format!("the protocol {}", Vec::from_iter(usable.map(Protocol::name)).join(" or "))
        } else if self.is_config() && workload.configs == 0 {
            "entries; set configs"
        } else if !self.is_config() && workload.services * workload.providers == 0 {
            "services with providers"
        } else if workload.reconnect_rate + workload.storm_interval > 0.0 {
            "steady connections; set reconnect_rate and storm_interval to 0"
        } else if !(5.0..=3_600.0).contains(&workload.duration) {
            "a duration of 5 s to 1 h"
        } else {
            return Ok(());
        };
        Err(format!("a ramp of {} needs {needed}", self.plural()))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::load::workload::Preset;

    fn workload(preset: Option<Preset>, line: &str) -> Result<Workload, String> {
        Workload::parse_from(line.split(' ')).layered(preset, None, |key| line.contains(key))
    }

    #[test]
    fn every_operation_has_valid_defaults() {
        for operation in RampOperation::value_variants() {
            let name = operation.to_possible_value().expect("a name");
            let line = format!("run --ramp --clients 7 --operation {}", name.get_name());

            let it = workload(None, &line).expect("valid");

            assert_eq!((it.clients, it.duration, it.change_rate), (7, 90.0, 0.0));
        }
    }

    #[test]
    fn a_preset_chooses_the_operation_and_the_sizes() {
        let it = workload(Some(Preset::NacosConfigRead), "run --ramp").expect("valid");

        assert_eq!((it.operation, it.configs), (Some(RampOperation::ConfigRead), 200));
    }

    #[test]
    fn an_impossible_ramp_names_what_it_needs() {
        for (line, cause) in [
            ("run --operation query", "needs --ramp"),
            ("run --ramp --operation query --protocols bolt", "grpc or http"),
            ("run --ramp --providers 0", "services with providers"),
            ("run --ramp --duration 1", "5 s to 1 h"),
        ] {
            let error = workload(None, line).expect_err(line);
            assert!(error.contains(cause), "{error}");
        }
    }
}
