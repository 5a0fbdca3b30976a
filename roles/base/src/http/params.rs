//! Parses request parameters from a query string or a form, and the ids and addresses in them.

use std::net::{IpAddr, SocketAddr};

use hyper::HeaderMap;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use rollcall_core::limits;
use rollcall_protocol::http::{ParameterError, Parameters, parameters};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{DataInfoId, Name};
use serde_json::Value;

use crate::http::reply::{ApiError, check_type};
use crate::http::scope;

/// Decoded parameter names and values.
#[derive(Debug, Default)]
pub struct Params(Parameters);

impl From<ParameterError> for ApiError {
    fn from(error: ParameterError) -> Self {
        Self::Invalid { why: error.0 }
    }
}

impl Params {
    /// Parses a query string for a log. Never fails.
    pub fn from_query(query: Option<&str>) -> Self {
        Self(Parameters::parse_lossy(query.unwrap_or_default().as_bytes()))
    }

    /// Parses the query string of a request. Server discovery `is_lenient` about escapes, because
    /// Java clients do not encode their values.
    pub fn for_request(query: Option<&str>, is_lenient: bool) -> Result<Self, ApiError> {
        if is_lenient {
            return Ok(Self::from_query(query));
        }
        let query = query.unwrap_or_default();
        Ok(Self(Parameters::parse(query.as_bytes())?))
    }

    /// Parses a request body that must be a form.
    pub fn from_form(headers: &HeaderMap, body: &[u8]) -> Result<Self, ApiError> {
        check_type(headers, parameters::FORM_TYPE)?;
        Ok(Self(Parameters::parse(body)?))
    }

    /// Parses a request body unless it is declared as something other than a form.
    pub fn from_optional_form(headers: &HeaderMap, body: &[u8]) -> Result<Self, ApiError> {
        if parameters::is_form_type(headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes)) {
            Ok(Self(Parameters::parse(body)?))
        } else {
            Ok(Self::default())
        }
    }

    /// All parameters in request order.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.pairs()
    }

    /// The first value of a parameter, trimmed. An empty value counts as absent, and so does
    /// `null`, which Java clients send for no value.
    pub fn value(&self, name: &str) -> Option<&str> {
        let value = self.raw(name)?.trim();
        (!value.is_empty() && value != "null").then_some(value)
    }

    /// The first value of a parameter, unmodified.
    pub fn raw(&self, name: &str) -> Option<&str> {
        self.0.first(name)
    }

    /// Like [`Self::value`], but a missing parameter is an error.
    pub fn required(&self, name: &'static str) -> Result<&str, ApiError> {
        self.value(name).ok_or(ApiError::missing(name))
    }

    /// See [`scope::instance_id`].
    pub fn instance_id(&self) -> Result<&str, ApiError> {
        Ok(scope::instance_id(&self.0)?)
    }

    /// See [`scope::group`].
    pub fn group(&self) -> Result<&str, ApiError> {
        Ok(scope::group(&self.0)?)
    }

    /// The value of a parameter that is a finite number, if there is one.
    pub fn decimal(&self, name: &str) -> Result<Option<f64>, ApiError> {
        self.typed(name, parameters::decimal)
    }

    /// The value of a boolean parameter, if there is one.
    pub fn boolean(&self, name: &str) -> Result<Option<bool>, ApiError> {
        self.typed(name, parameters::boolean)
    }

    fn typed<T>(
        &self,
        name: &str,
        parse: fn(&str, &str) -> Result<T, ParameterError>,
    ) -> Result<Option<T>, ApiError> {
        self.0.single(name)?;
        Ok(self.value(name).map(|it| parse(name, it)).transpose()?)
    }
}

/// Parses `dataId#@#instanceId#@#group`. A data id may contain the separator, so only the last two
/// split.
pub fn data_info_id(name: &'static str, text: &str) -> Result<DataInfoId, ApiError> {
    let mut parts = text.rsplitn(3, "#@#");
    match (parts.next(), parts.next(), parts.next()) {
        (Some(group), Some(instance_id), Some(data_id)) if !data_id.trim().is_empty() => {
            Ok(DataInfoId::new(data_id, instance_id, group))
        }
        _ => Err(ApiError::Parameter {
            name,
            why: message!(
                "parameter_service",
                "must be dataId#@#instanceId#@#group, not {text:?}",
                text
            ),
        }),
    }
}

/// Parses a connection id: `ip:port` or, as in SOFARegistry 6.x, `ip:port_sessionIp:port`.
pub fn connection(name: &'static str, text: &str) -> Result<SocketAddr, ApiError> {
    let client = text.split('_').next().unwrap_or_default();
    let parsed = client.parse::<SocketAddr>().map(canonical);
    parsed.map_err(|_| ApiError::Parameter {
        name,
        why: message!("parameter_connection", "must be ip:port, not {text:?}", text),
    })
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Parses an IP address.
pub fn ip(name: &'static str, text: &str) -> Result<IpAddr, ApiError> {
    let parsed = text.trim().parse::<IpAddr>();
    parsed.map(|ip| ip.to_canonical()).map_err(|_| ApiError::Parameter {
        name,
        why: message!("parameter_addresses", "must list IP addresses, not {text:?}", text),
    })
}

/// Parses IP addresses separated by semicolons or commas.
pub fn ips(name: &'static str, text: &str) -> Result<Vec<IpAddr>, ApiError> {
    let parts = text.split([';', ',']).filter(|part| !part.trim().is_empty());
    let ips: Result<Vec<IpAddr>, ApiError> = parts.map(|part| ip(name, part)).collect();
    ips.and_then(|ips| bounded(name, ips))
}

/// Parses an application name. An empty name is an error, so that it cannot select all clients at
/// an address by accident.
pub fn app(name: &'static str, text: &str) -> Result<Name, ApiError> {
    let invalid = |why: Message| Err(ApiError::Parameter { name, why });
    match text.trim() {
        "" => invalid(message!(
            "parameter_app",
            "must name an application; omit it to select all clients at the address"
        )),
        app if app.len() > limits::NAME_BYTES_MAX => {
            let limit = limits::NAME_BYTES_MAX;
            invalid(message!(
                "parameter_bytes",
                "must be at most {limit} bytes long, not {count}",
                limit,
                count = app.len()
            ))
        }
        app => Ok(app.into()),
    }
}

/// Checks the limit on addresses per request.
pub fn bounded<T>(name: &'static str, items: Vec<T>) -> Result<Vec<T>, ApiError> {
    let limit = limits::HTTP_ADDRESSES_MAX;
    if items.len() > limit {
        Err(ApiError::Parameter {
            name,
            why: message!(
                "parameter_address_count",
                "must list at most {limit} addresses, not {count}",
                limit,
                count = items.len()
            ),
        })
    } else {
        Ok(items)
    }
}

/// Parses the body as JSON.
pub fn json_body(headers: &HeaderMap, body: &[u8]) -> Result<Value, ApiError> {
    check_type(headers, super::reply::JSON)?;
    serde_json::from_slice(body).map_err(|error| ApiError::Body {
        why: message!("parameter_json", "is not JSON: {error}", error = error.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_and_invalid_escapes_are_kept() {
        let params = Params::from_query(Some("a=x%23%40%23y&b=100%&c=%zz+%e4%bd%a0&c=second"));

        assert_eq!(params.value("a"), Some("x#@#y"));
        assert_eq!(params.value("b"), Some("100%"));
        assert_eq!(params.value("c"), Some("%zz 你"));
    }

    #[test]
    fn only_a_lenient_request_may_have_invalid_escapes() {
        assert!(Params::for_request(Some("appName=100%"), true).is_ok());
        for query in ["node=100%", "node=%ff"] {
            assert!(Params::for_request(Some(query), false).is_err(), "{query}");
        }
    }

    #[test]
    fn a_typed_parameter_is_missing_valid_or_refused() {
        let params = Params::from_query(Some("a=null&b=7&c=maybe&d=1&d=0"));

        assert_eq!(params.decimal("a"), Ok(None));
        assert_eq!(params.decimal("b"), Ok(Some(7.0)));
        assert!(params.boolean("c").is_err() && params.boolean("d").is_err());
    }

    #[test]
    fn null_and_empty_values_are_absent() {
        let params = Params::from_query(Some("env=null&instanceId=&zone=%20&flag"));

        for name in ["env", "instanceId", "zone", "flag", "missing"] {
            assert_eq!(params.value(name), None, "{name}");
        }
    }

    #[test]
    fn an_id_keeps_a_separator_in_its_data_id() {
        let id = data_info_id("dataInfoId", "a#@#b#@#TENANT#@#GROUP").expect("three parts");

        assert_eq!((id.data_id(), id.instance_id(), id.group()), ("a#@#b", "TENANT", "GROUP"));
        assert!(data_info_id("dataInfoId", "a#@#b").is_err());
        assert!(data_info_id("dataInfoId", "#@#TENANT#@#GROUP").is_err());
    }

    #[test]
    fn a_connection_is_understood_in_both_spellings() {
        let plain = connection("connectIds", "127.0.0.1:45660");
        let with_session = connection("connectIds", "127.0.0.1:45660_127.0.0.1:9600");

        assert!(plain.is_ok());
        assert_eq!(plain, with_session);
        assert!(connection("connectIds", "nonsense").is_err());
    }

    #[test]
    fn addresses_are_separated_by_semicolons_or_commas() {
        assert_eq!(ips("ips", "1.1.1.1;2.2.2.2, ::1;").map(|ips| ips.len()), Ok(3));
        assert!(ips("ips", "1.1.1.1;host").is_err());
    }
}
