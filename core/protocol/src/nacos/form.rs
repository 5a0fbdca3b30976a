//! The parameters of Nacos HTTP requests. They carry the fields that gRPC clients send as JSON.

use std::str::FromStr;

use super::raw_instance::RawInstance;
use super::request::{FieldText, NacosRequestError, RequestFields};
use super::{Instance, NacosService, multipart};
use crate::http::{ParameterError, Parameters, parameters};

/// The decoded parameters of a request. A handler reads only a few, so a list is cheaper than a map.
#[derive(Clone, Debug, Default, Eq)]
pub struct Form(Parameters);

impl PartialEq for Form {
    fn eq(&self, other: &Self) -> bool {
        self.0.pairs().chain(other.0.pairs()).all(|(name, _)| self.raw(name) == other.raw(name))
    }
}

impl Form {
    /// Collects parameters. If a name repeats, the first value wins.
    pub fn new<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        Self(Parameters::of_pairs(pairs))
    }

    /// Parses the query and then the body, because clients use both with any method. A body that is
    /// declared as something other than a form has no parameters.
    pub fn of_request(
        query: Option<&str>,
        content_type: Option<&[u8]>,
        body: &[u8],
    ) -> Result<Self, ParameterError> {
        let query = Parameters::parse(query.unwrap_or_default().as_bytes())?;
        if let Some(boundary) = content_type.and_then(multipart::boundary) {
            let fields = multipart::fields(boundary, body)?;
            return Ok(Self::new(query.pairs().chain(fields)));
        }
        let has_form = !body.is_empty() && parameters::is_form_type(content_type);
        Ok(Self(if has_form { query.followed_by(body)? } else { query }))
    }

    /// The file that a multipart form has under a name.
    pub fn file<'a>(content_type: &[u8], body: &'a [u8], name: &str) -> Option<&'a [u8]> {
        multipart::file(multipart::boundary(content_type)?, body, name)
    }

    /// The names and contents of all files of a multipart form.
    pub fn files<'a>(content_type: &[u8], body: &'a [u8]) -> Vec<(&'a str, &'a [u8])> {
        multipart::boundary(content_type).map(|it| multipart::files(it, body)).unwrap_or_default()
    }

    /// Sets a parameter, replacing any previous value.
    #[must_use]
    pub fn with(self, name: &str, value: &str) -> Self {
        Self::new(self.0.pairs().filter(|(key, _)| *key != name).chain([(name, value)]))
    }

    /// The value of a parameter without surrounding spaces, unless it is missing or blank. Python
    /// clients send `None` for a missing value.
    #[inline]
    pub fn value(&self, name: &str) -> Option<&str> {
        let value = self.raw(name)?.trim_ascii();
        (!value.is_empty() && value != "None").then_some(value)
    }

    /// The value of a parameter as it was sent, also if it is empty.
    #[inline]
    pub fn raw(&self, name: &str) -> Option<&str> {
        self.0.first(name)
    }

    /// All values of a parameter that may be repeated.
    pub fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.pairs().filter(move |(key, _)| *key == name).map(|(_, value)| value)
    }

    /// The value of an integer parameter, if there is one.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, ParameterError> {
        let value = self.value(name);
        value.map(|it| parameters::number(name, it)).transpose()
    }

    /// The value of a parameter that is a finite number, if there is one.
    pub fn decimal(&self, name: &str) -> Result<Option<f64>, ParameterError> {
        let value = self.value(name);
        value.map(|it| parameters::decimal(name, it)).transpose()
    }

    /// The value of a boolean parameter, if there is one.
    pub fn boolean(&self, name: &str) -> Result<Option<bool>, ParameterError> {
        let parse = |value| match value {
            "y" | "Y" | "t" | "T" => Ok(true),
            "n" | "N" | "f" | "F" => Ok(false),
            _ => parameters::boolean(name, value),
        };
        self.value(name).map(parse).transpose()
    }
}

impl NacosService {
    /// The service that a form names.
    pub fn from_form(form: &Form) -> Result<Self, NacosRequestError> {
        Ok(fields(form).service()?.into_owned())
    }

    /// The namespace and group that a form names, for listing services.
    pub fn group_from_form(form: &Form) -> Result<Self, NacosRequestError> {
        Ok(fields(form).group()?.into_owned())
    }
}

fn fields(form: &Form) -> RequestFields<'_> {
    let text = |name| form.value(name).map(|it| FieldText(it.into()));
    RequestFields {
        namespace: text("namespaceId"),
        group_name: text("groupName"),
        service_name: text("serviceName"),
        ..RequestFields::default()
    }
}

/// The heartbeat of an instance.
#[derive(Debug, PartialEq)]
pub struct NacosHeartbeat {
    /// The instance that is alive.
    pub instance: Instance,
    /// The heartbeat describes the whole instance, not only its address.
    pub is_full: bool,
}

impl NacosHeartbeat {
    /// Parses a heartbeat. The other parameters supply the parts of the address that `beat` omits.
    pub fn from_form(form: &Form) -> Result<Self, String> {
        let beat = form.value("beat").map(serde_json::from_str).transpose();
        let beat: Option<Option<RawInstance>> =
            beat.map_err(|error| format!("invalid beat parameter: {error}"))?;
        let beat = beat.flatten();
        let is_full = beat.is_some();
        let instance = Instance {
            healthy: true,
            ephemeral: true,
            ..Instance::try_from(beat.unwrap_or_default().at_address_in(form)?)?
        };
        Ok(Self { instance, is_full })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(pairs: &[(&str, &str)]) -> Form {
        Form::new(pairs.iter().copied())
    }

    #[test]
    fn the_query_takes_precedence_and_only_a_form_body_is_parsed() {
        let parse = |content_type| Form::of_request(Some("a=1"), content_type, b"a=2&b=3");

        assert_eq!(parse(None), Ok(form(&[("a", "1"), ("b", "3")])));
        assert_eq!(parse(Some(b"text/plain")), Ok(form(&[("a", "1")])));
    }

    #[test]
    fn a_typed_parameter_is_missing_valid_or_refused() {
        let given = form(&[("a", "None"), ("b", "True"), ("pageNo", "first")]);

        assert_eq!(given.number::<u16>("a"), Ok(None));
        assert_eq!(given.boolean("b"), Ok(Some(true)));
        assert!(given.decimal("b").is_err());
        assert!(given.number::<i64>("pageNo").is_err());
    }

    #[test]
    fn a_service_is_known_by_either_spelling() {
        let grouped = form(&[("serviceName", "G@@shop"), ("groupName", "other")]);
        let plain = form(&[("serviceName", "shop"), ("groupName", "G")]);

        let service = NacosService::from_form(&grouped).expect("a service");
        assert_eq!((&*service.group, &*service.name), ("G", "shop"));
        assert_eq!(NacosService::from_form(&plain), Ok(service));
        assert!(NacosService::from_form(&form(&[("serviceName", "None")])).is_err());
    }

    #[test]
    fn a_heartbeat_has_the_whole_instance_or_only_its_address() {
        let beat =
            r#"{"serviceName":"G@@shop","ip":"a","port":1,"cluster":"EAST","scheduled":false}"#;
        let whole = form(&[("beat", beat)]);
        let light = form(&[("ip", "a"), ("port", "1"), ("clusterName", "EAST")]);

        let [whole, light] =
            [whole, light].map(|form| NacosHeartbeat::from_form(&form).expect("a beat"));
        assert_eq!(whole.instance, light.instance);
        assert_eq!([whole.is_full, light.is_full], [true, false]);
        assert!(NacosHeartbeat::from_form(&form(&[("beat", "{}")])).is_err());
        let partial = [("beat", r#"{"port":"1"}"#), ("ip", "a"), ("cluster", "EAST")];
        assert_eq!(NacosHeartbeat::from_form(&form(&partial)), Ok(whole));
    }
}
