//! The settings of a Nacos service, independent of its instances. Like persistent instances, they
//! are stored in the meta state.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::model::names::DataInfoId;

use super::instance::DEFAULT_CLUSTER;
use super::metadata::parse_metadata;
use super::{Form, GROUP_SEPARATOR};

/// The settings of one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceSettings {
    /// From 0 to 1. If the healthy share of instances is at or below it, all are reported as
    /// healthy, because the few healthy ones would collapse under the full load.
    pub protect_threshold: f64,
    /// Application-defined keys and values.
    pub metadata: BTreeMap<String, String>,
    /// The health checks of persistent instances, by cluster. The default is a TCP check.
    pub checks: BTreeMap<String, InstanceCheck>,
}

/// A health check, which Nacos clients call `healthChecker`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "UPPERCASE")]
pub enum InstanceCheck {
    /// The port accepts connections.
    Tcp {
        /// The port to check in place of the instance's.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        port: Option<NonZeroU16>,
    },
    /// A request for `path` returns status 200.
    Http {
        /// The path, starting with a slash.
        path: String,
        /// The port to check in place of the instance's.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        port: Option<NonZeroU16>,
    },
    /// No check: the instance has the health that its client set.
    None,
}

/// A change of a service's settings. What it omits stays as it is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SettingsEdit {
    pub protect_threshold: Option<f64>,
    /// All of the metadata.
    pub metadata: Option<BTreeMap<String, String>>,
    /// A cluster and its health check.
    pub check: Option<(String, InstanceCheck)>,
}

impl SettingsEdit {
    /// Parses the parameters of a request.
    pub fn from_form(form: &Form) -> Result<Self, String> {
        let protect_threshold = form.decimal("protectThreshold")?;
        if protect_threshold.is_some_and(|it| !(0.0..=1.0).contains(&it)) {
            return Err("parameter protectThreshold must be a number from 0 to 1".to_owned());
        }
        let cluster = form.value("clusterName").unwrap_or(DEFAULT_CLUSTER);
        let port = check_port(form)?;
        let check = form.value("healthChecker").map(|it| InstanceCheck::parse(it, port));
        if port.is_some() && check.is_none() {
            return Err("parameter checkPort requires healthChecker".to_owned());
        }
        Ok(Self {
            protect_threshold,
            metadata: form.value("metadata").map(parse_metadata).transpose()?,
            check: check.transpose()?.map(|check| (cluster.to_owned(), check)),
        })
    }

    /// The length of its texts.
    pub fn text_bytes(&self) -> usize {
        let pairs = self.metadata.iter().flatten();
        let of_metadata: usize = pairs.map(|(key, value)| key.len() + value.len()).sum();
        let of_check = match &self.check {
            Some((cluster, InstanceCheck::Http { path, .. })) => cluster.len() + path.len(),
            Some((cluster, _)) => cluster.len(),
            None => 0,
        };
        of_metadata + of_check
    }
}

/// The port that a request sets for the checks of a cluster, unless they use each instance's own.
fn check_port(form: &Form) -> Result<Option<NonZeroU16>, String> {
    let port = form.value("checkPort");
    match form.boolean("useInstancePort4Check")? {
        None if port.is_some() => {
            Err("parameter checkPort requires useInstancePort4Check".to_owned())
        }
        None | Some(true) => Ok(None),
        Some(false) => port.and_then(|it| it.parse().ok()).map(Some).ok_or_else(|| {
            "parameter checkPort must be from 1 to 65535 if useInstancePort4Check is false"
                .to_owned()
        }),
    }
}

impl InstanceCheck {
    /// The check of a cluster that has none.
    pub const DEFAULT: Self = Self::Tcp { port: None };

    /// The port to check in place of the instance's.
    pub fn port(&self) -> Option<NonZeroU16> {
        match *self {
            Self::Tcp { port } | Self::Http { port, .. } => port,
            Self::None => None,
        }
    }

    /// Parses a `healthChecker` parameter, such as `{"type":"HTTP","path":"/health"}`.
    pub fn parse(text: &str, port: Option<NonZeroU16>) -> Result<Self, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Checker {
            r#type: String,
            #[serde(default)]
            path: String,
            #[serde(default)]
            headers: Value,
            #[serde(default)]
            expected_response_code: Value,
        }
        let checker: Checker = serde_json::from_str(text)
            .map_err(|error| format!("invalid healthChecker: {error}"))?;
        let is_path =
            checker.path.starts_with('/') && checker.path.bytes().all(|it| it.is_ascii_graphic());
        let has_headers = !checker.headers.is_null() && checker.headers != "";
        let status = &checker.expected_response_code;
        match checker.r#type.to_ascii_uppercase().as_str() {
            "TCP" => Ok(Self::Tcp { port }),
            "NONE" => Ok(Self::None),
            // They could give the request of a client the trust that a server has in this node.
            "HTTP" if has_headers => {
                Err("unsupported healthChecker headers: a probe sends none".to_owned())
            }
            "HTTP" if !status.is_null() && *status != 200 && *status != "200" => {
                Err("unsupported healthChecker expectedResponseCode: a probe expects 200"
                    .to_owned())
            }
            "HTTP" if is_path => Ok(Self::Http { path: checker.path, port }),
            "HTTP" => Err(format!(
                "invalid healthChecker path {:?}: expected a path that starts with / and has only visible ASCII characters",
                checker.path
            )),
            other => {
                Err(format!("unsupported healthChecker type {other:?}: expected TCP, HTTP or NONE"))
            }
        }
    }
}

impl ServiceSettings {
    /// The group of service settings among the stored values.
    pub const STORAGE_GROUP: &str = "NACOS_SERVICE";

    /// The id under which the settings of a service are stored.
    pub fn id(service: &DataInfoId) -> DataInfoId {
        let name = [service.group(), GROUP_SEPARATOR, service.data_id()].concat();
        DataInfoId::new(&name, service.instance_id(), Self::STORAGE_GROUP)
    }

    /// The service whose settings are stored under `id`, if it is such an id.
    pub fn service(id: &DataInfoId) -> Option<DataInfoId> {
        let name = (id.group() == Self::STORAGE_GROUP).then(|| id.data_id())?;
        let (group, name) = name.split_once(GROUP_SEPARATOR)?;
        Some(DataInfoId::new(name, id.instance_id(), group))
    }

    /// The value to store.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self).expect("strings and numbers always serialize to JSON").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<SettingsEdit, String> {
        SettingsEdit::from_form(&Form::new(pairs.iter().copied()))
    }

    #[test]
    fn parameters_change_the_settings() {
        let checker =
            r#"{"type":"Http","path":"/health?a=b","headers":"","expectedResponseCode":200}"#;

        let edit = parse(&[
            ("protectThreshold", "0.5"),
            ("metadata", "a=b"),
            ("clusterName", "EAST"),
            ("healthChecker", checker),
            ("checkPort", "81"),
            ("useInstancePort4Check", "false"),
        ]);

        let path = "/health?a=b".to_owned();
        let expected = SettingsEdit {
            protect_threshold: Some(0.5),
            metadata: Some([("a".to_owned(), "b".to_owned())].into()),
            check: Some((
                "EAST".to_owned(),
                InstanceCheck::Http { path, port: NonZeroU16::new(81) },
            )),
        };
        assert_eq!(edit, Ok(expected));
        for wrong in [
            ("protectThreshold", "2"),
            ("protectThreshold", "NaN"),
            ("metadata", "{"),
            ("healthChecker", r#"{"type":"MYSQL"}"#),
            // This path would inject a header line.
            ("healthChecker", r#"{"type":"HTTP","path":"/ HTTP/1.0\r\nX: y"}"#),
            ("healthChecker", r#"{"type":"HTTP"}"#),
            ("healthChecker", r#"{"type":"HTTP","path":"/","headers":"a:b"}"#),
            ("healthChecker", r#"{"type":"HTTP","path":"/","expectedResponseCode":204}"#),
            ("checkPort", "81"),
            ("useInstancePort4Check", "false"),
        ] {
            assert!(parse(&[wrong]).is_err(), "{wrong:?}");
        }
    }
}
