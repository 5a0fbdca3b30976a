//! A workload: its sizes and rates, from a preset, a TOML file and flags.

mod closed_loop;
mod protocols;
mod ramp_operation;

use std::path::Path;

use clap::{Parser, ValueEnum};
use serde::{Deserialize, Serialize};

pub(crate) use closed_loop::{ClosedLoop, PeakOperation};
pub(crate) use protocols::{Protocol, ProtocolMix};
pub(crate) use ramp_operation::RampOperation;

/// The addresses of all clients fit in 198.18.0.0/15, which is reserved for benchmarks.
pub(super) const CLIENTS_MAX: usize = 100_000;
const REGISTRATIONS_MAX: f64 = 1e7;
/// The checker remembers every change, in 40 bytes.
const CHANGES_MAX: f64 = 1e8;
const RATE_MAX: f64 = 1e7;
const SECONDS_MAX: f64 = 7.0 * 86_400.0;

/// What the clients do. Each flag is also a key of the workload file.
#[derive(Clone, Debug, Parser, Serialize, Deserialize)]
#[command(next_help_heading = "Workload")]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Workload {
    /// Client protocols with optional weights, such as grpc=8,http=1,bolt=1; grpc and http are those of Nacos.
    #[arg(long, default_value = "grpc", value_name = "MIX")]
    pub(crate) protocols: ProtocolMix,
    /// Number of client processes; raised to the providers or consumers of the largest service.
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub(crate) clients: usize,
    /// Number of services.
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub(crate) services: usize,
    /// Average number of providers per service.
    #[arg(long, default_value_t = 5, value_name = "N")]
    pub(crate) providers: usize,
    /// Average number of consumers per service.
    #[arg(long, default_value_t = 5, value_name = "N")]
    pub(crate) consumers: usize,
    /// Zipf exponent of the service sizes; with 0 all are equal, and with 1 the nth has 1/n of the first.
    #[arg(long, default_value_t = 0.0)]
    pub(crate) skew: f64,
    /// The metadata keys of each instance.
    #[arg(long, default_value = "plain")]
    pub(crate) metadata: Metadata,
    /// Pad each instance's metadata to this size.
    #[arg(long, default_value_t = 100, value_name = "BYTES")]
    pub(crate) metadata_bytes: usize,
    /// What a change does.
    #[arg(long, default_value = "replace")]
    pub(crate) change: ChangeKind,
    /// Registrations and deregistrations per second.
    #[arg(long, default_value_t = 20.0, value_name = "RATE")]
    pub(crate) change_rate: f64,
    /// Service queries per second; needs Nacos clients.
    #[arg(long, default_value_t = 0.0, value_name = "RATE")]
    pub(crate) query_rate: f64,
    /// Clients per second that drop their connection, reconnect and register again.
    #[arg(long, default_value_t = 0.0, value_name = "RATE")]
    pub(crate) reconnect_rate: f64,
    /// Have all clients do that at once, at this interval; 0 is never.
    #[arg(long, default_value_t = 0.0, value_name = "SECONDS", value_parser = seconds)]
    #[serde(deserialize_with = "seconds_in_file")]
    pub(crate) storm_interval: f64,
    /// Additional consumers that stop reading after the setup.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub(crate) stalled_clients: usize,
    /// Number of config entries; needs Nacos clients.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub(crate) configs: usize,
    /// Size of each config entry.
    #[arg(long, default_value_t = 1_000, value_name = "BYTES")]
    pub(crate) config_bytes: usize,
    /// Listeners per config entry; needs gRPC clients.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub(crate) config_listeners: usize,
    /// Config reads per second.
    #[arg(long, default_value_t = 0.0, value_name = "RATE")]
    pub(crate) config_read_rate: f64,
    /// Config writes per second.
    #[arg(long, default_value_t = 0.0, value_name = "RATE")]
    pub(crate) config_write_rate: f64,
    /// How often an HTTP consumer polls for its list.
    #[arg(long, default_value_t = 10.0, value_name = "SECONDS", value_parser = seconds)]
    #[serde(deserialize_with = "seconds_in_file")]
    pub(crate) poll_interval: f64,
    /// Length of the measurement, such as 90, 90s, 5m or 1h.
    #[arg(long, default_value_t = 30.0, value_name = "SECONDS", value_parser = seconds)]
    #[serde(deserialize_with = "seconds_in_file")]
    pub(crate) duration: f64,
    /// A list is wrong if it lacks a change that was acknowledged this long ago.
    #[arg(long, default_value_t = 15.0, value_name = "SECONDS", value_parser = seconds)]
    #[serde(deserialize_with = "seconds_in_file")]
    pub(crate) tolerance: f64,
    /// Find the highest rate of one operation that is answered within 3 s, overload the cluster, and time its recovery.
    ///
    /// The ramp replaces all rates, and has its own defaults: 500 clients, no consumers and about 90 s.
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) ramp: bool,
    /// The operation of --ramp [default: the one with the highest rate in the workload].
    #[arg(long)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) operation: Option<RampOperation>,
    /// Replaces the rates. Only `peak` sets it.
    #[arg(skip)]
    #[serde(skip)]
    pub(crate) closed_loop: Option<ClosedLoop>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Metadata {
    /// Only the key that identifies the instance.
    Plain,
    /// Also the 20 keys of a Dubbo provider, 0.5 KB.
    Dubbo,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ChangeKind {
    /// A provider deregisters, and the next change registers it at a new address.
    Replace,
    /// A provider registers again with other metadata.
    Update,
    /// Like update, but the services start empty.
    Register,
    /// A provider deregisters, until none is left.
    Deregister,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Preset {
    /// 500 applications with services of different sizes, and few changes.
    Steady,
    /// A rolling deploy of 1,000 Dubbo providers of one service, at 50 changes a second.
    Deploy,
    /// 2,000 clients that all reconnect every 10 seconds.
    ReconnectStorm,
    /// Nacos's naming benchmark: register a million services, and then again.
    NacosRegister,
    /// Nacos's naming benchmark: deregister a million services.
    NacosDeregister,
    /// Nacos's naming benchmark: query 100,000 services of 10 instances.
    NacosQuery,
    /// Nacos's config benchmark: read 200 entries of 5 KB.
    NacosConfigRead,
    /// Nacos's config benchmark: write 200 entries of 5 KB.
    NacosConfigWrite,
}

impl Preset {
    fn keys(self) -> toml::Table {
        let mut all: toml::Table = include_str!("presets.toml").parse().expect("valid TOML");
        let keys = self.to_possible_value().and_then(|it| all.remove(it.get_name()));
        keys.and_then(|it| it.try_into().ok()).expect("each preset has a table")
    }
}

pub(crate) fn seconds(text: &str) -> Result<f64, &'static str> {
    let mut units = [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3_600.0), ("", 1.0)].into_iter();
    let value = units
        .find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor));
    value.ok_or("expected a time such as 90, 500ms, 90s, 5m or 1h")
}

fn seconds_in_file<'a, D: serde::Deserializer<'a>>(input: D) -> Result<f64, D::Error> {
    let value = toml::Value::deserialize(input)?;
    seconds(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        .map_err(serde::de::Error::custom)
}

impl Default for Workload {
    fn default() -> Self {
        Self::parse_from(["workload"])
    }
}

impl Workload {
    /// Applies a preset and then a file to the keys that were not given as flags.
    pub(crate) fn layered(
        &self,
        preset: Option<Preset>,
        file: Option<&Path>,
        is_flag: impl Fn(&str) -> bool,
    ) -> Result<Self, String> {
        let read = |path: &Path| {
            read_file(path).map_err(|why| format!("workload file {}: {why}", path.display()))
        };
        let layers = [preset.map(Preset::keys), file.map(read).transpose()?];
        let over = |defaults: toml::Table| -> Result<Self, String> {
            let mut keys = toml::Table::try_from(self).map_err(|it| it.to_string())?;
            let given = layers.iter().flatten().flat_map(toml::Table::clone);
            keys.extend(defaults.into_iter().chain(given).filter(|(key, _)| !is_flag(key)));
            keys.try_into().map_err(|it| it.to_string())
        };
        let mut workload = over(toml::Table::new())?;
        if workload.ramp {
            let operation = RampOperation::of(&workload);
            workload = operation.replace_rates(over(operation.default_keys())?);
        }
        workload.validate().map(|()| workload)
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        self.check_ranges()?;
        self.operation.map_or(Ok(()), |it| it.check(self))?;
        let (has_nacos, has_grpc) =
            (self.protocols.has_nacos(), self.protocols.weight(Protocol::Grpc) > 0);
        let uses_configs =
            self.config_read_rate + self.config_write_rate > 0.0 || self.config_listeners > 0;
        let conflicts = [
            (self.services + self.configs == 0, "the workload has no services and no configs"),
            (
                self.change_rate > 0.0 && self.services * self.providers == 0,
                "change_rate needs services with providers; set it to 0",
            ),
            (
                (self.query_rate > 0.0 || self.stalled_clients > 0) && self.services == 0,
                "query_rate and stalled_clients need services",
            ),
            (
                uses_configs && self.configs == 0,
                "config rates and listeners need entries; set configs",
            ),
            (
                (self.query_rate > 0.0 || self.configs > 0) && !has_nacos,
                "Bolt has no queries or config entries; set query_rate and configs to 0",
            ),
            (self.config_listeners > 0 && !has_grpc, "config_listeners needs the protocol grpc"),
        ];
        conflicts.iter().find(|it| it.0).map_or(Ok(()), |it| Err(it.1.to_owned()))
    }

    /// About how many revisions the run makes. A reconnect makes two for each provider.
    fn changes(&self) -> f64 {
        let storm_rate = if self.storm_interval > 0.0 { 1.0 / self.storm_interval } else { 0.0 };
        let share = storm_rate + self.reconnect_rate / self.clients.max(self.providers) as f64;
        let reconnected = share * self.services as f64 * self.providers as f64;
        (self.change_rate + self.config_write_rate + 2.0 * reconnected) * self.duration
    }

    fn check_ranges(&self) -> Result<(), String> {
        let (services, clients_max) = (self.services as f64, CLIENTS_MAX as f64);
        let providers = services * self.providers as f64;
        let ranges = [
            ("clients", self.clients as f64, 1.0, clients_max),
            ("stalled_clients", self.stalled_clients as f64, 0.0, clients_max),
            ("services", services, 0.0, REGISTRATIONS_MAX),
            ("services times providers", providers, 0.0, REGISTRATIONS_MAX),
            ("services times consumers", services * self.consumers as f64, 0.0, REGISTRATIONS_MAX),
            ("configs", self.configs as f64, 0.0, REGISTRATIONS_MAX),
            (
                "configs times config_listeners",
                self.configs as f64 * self.config_listeners as f64,
                0.0,
                REGISTRATIONS_MAX,
            ),
            ("skew", self.skew, 0.0, 4.0),
            ("metadata_bytes", self.metadata_bytes as f64, 0.0, 1e6),
            ("config_bytes", self.config_bytes as f64, 0.0, 1e7),
            ("change_rate", self.change_rate, 0.0, RATE_MAX),
            ("query_rate", self.query_rate, 0.0, RATE_MAX),
            ("reconnect_rate", self.reconnect_rate, 0.0, RATE_MAX),
            ("config_read_rate", self.config_read_rate, 0.0, RATE_MAX),
            ("config_write_rate", self.config_write_rate, 0.0, RATE_MAX),
            (
                "storm_interval",
                self.storm_interval,
                if self.storm_interval > 0.0 { 0.1 } else { 0.0 },
                SECONDS_MAX,
            ),
            ("poll_interval", self.poll_interval, 0.01, SECONDS_MAX),
            ("duration", self.duration, 0.001, SECONDS_MAX),
            ("tolerance", self.tolerance, 0.001, SECONDS_MAX),
            ("the number of changes in the run", self.changes(), 0.0, CHANGES_MAX),
        ];
        match ranges.into_iter().find(|&(_, value, min, max)| !(min..=max).contains(&value)) {
            Some((name, value, min, max)) => {
                Err(format!("{name} is {value}: must be {min} to {max}"))
            }
            None => Ok(()),
        }
    }
}

fn read_file(path: &Path) -> Result<toml::Table, String> {
    let text = std::fs::read_to_string(path).map_err(|it| it.to_string())?;
    // Only this pass knows the line of a wrong key or value.
    let keys = toml::from_str::<Workload>(&text)
        .and_then(|_| text.parse::<toml::Table>())
        .map_err(|it| it.to_string().trim_end().to_owned())?;
    if keys.is_empty() { Err("it has no keys".to_owned()) } else { Ok(keys) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_file(text: &str) -> Result<Workload, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), text).expect("it is writable");
        Workload::parse_from(["run", "--duration=2m"]).layered(
            Some(Preset::Deploy),
            Some(file.path()),
            |key| key == "duration",
        )
    }

    #[test]
    fn every_preset_is_valid() {
        for &preset in Preset::value_variants() {
            assert_eq!(Workload::default().layered(Some(preset), None, |_| false).err(), None);
        }
    }

    #[test]
    fn a_flag_overrides_the_file_and_the_file_overrides_the_preset() {
        let workload = with_file("\u{feff}duration = '5m'\r\nproviders = 7\r\n").expect("valid");

        assert_eq!(
            (workload.duration, workload.providers, workload.metadata),
            (120.0, 7, Metadata::Dubbo)
        );
    }

    #[test]
    fn an_error_in_a_file_names_its_cause() {
        for (text, cause) in [
            ("\nservises = 1", "line 2"),
            ("protocols = 'dns'", "unknown protocol"),
            ("change_rate = nan", "change_rate is NaN"),
            ("services = 9223372036854775807", "services is"),
            ("config_write_rate = 1", "set configs"),
        ] {
            let error = with_file(text).expect_err(text);
            assert!(error.contains(cause), "{error}");
        }
    }
}
