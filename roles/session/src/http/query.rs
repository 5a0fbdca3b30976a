//! The parameters of a `/v1` request. A value that cannot be used is refused.

use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use rollcall_base::config::redaction::redact_echo;
use rollcall_base::http::params;
use rollcall_core::gateway::check_name;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::http::{ParameterError, Parameters, entity_tags};
use rollcall_core::protocol::nacos::Form;

use crate::gateway::{Gateway, HttpError};

/// The TTL if the request names none.
const TTL_DEFAULT_S: u64 = 30;
const TTL_MAX_S: u64 = 3_600;
/// The longest wait of a long poll. A longer one is shortened.
const WAIT_MAX_S: u64 = 60;
/// The parameters of every route.
const SCOPE: [&str; 3] = ["namespace", "group", "instanceId"];
const CREDENTIALS: [&str; 5] =
    ["accessToken", "username", "password", "Authorization", "authorization"];
/// How much of the names of ignored parameters a warning repeats.
const IGNORED_CHARS_MAX: usize = 200;

/// The query of a request.
pub(super) struct V1Query(Parameters);

impl V1Query {
    /// Checks every known parameter, whether or not the route uses it.
    pub(super) fn parse(query: Option<&str>) -> Result<Self, ParameterError> {
        let query = Self(Parameters::parse(query.unwrap_or_default().as_bytes())?);
        query.ttl()?;
        query.wait()?;
        query.after()?;
        Ok(query)
    }

    /// The parameters in which the gateway looks for a token or a password.
    pub(super) fn credentials(&self) -> Form {
        Form::new(self.0.pairs())
    }

    /// The requested instance id and group. Each may be empty for the default.
    pub(super) fn scope(&self) -> Result<(&str, &str), HttpError> {
        let instance_id = params::instance_id(self.name("instanceId")?, self.name("namespace")?)?;
        Ok((instance_id, self.name("group")?.unwrap_or_default()))
    }

    fn name(&self, parameter: &'static str) -> Result<Option<&str>, HttpError> {
        let name = self.0.single(parameter)?;
        check_name(parameter, name.unwrap_or_default())?;
        Ok(name)
    }

    /// The `Warning` header for the parameters that have no effect. `own` are those of the route.
    pub(super) fn warning(&self, own: &[&str]) -> Option<HeaderValue> {
        let is_used =
            |name: &&str| SCOPE.contains(name) || own.contains(name) || CREDENTIALS.contains(name);
        let ignored =
            Vec::from_iter(self.0.pairs().map(|(name, _)| name).filter(|it| !is_used(it)));
        if ignored.is_empty() {
            return None;
        }
        let plain = |it: char| {
            if it.is_ascii_alphanumeric() || "-_., ".contains(it) { it } else { '?' }
        };
        let ignored: String =
            redact_echo(&ignored.join(", ")).chars().take(IGNORED_CHARS_MAX).map(plain).collect();
        let used = [&SCOPE[..], own].concat().join(", ");
        HeaderValue::try_from(format!(
            "299 - \"ignored parameters: {ignored}; this request takes {used}\""
        ))
        .ok()
    }

    /// The id of the service `name` in the requested group and namespace.
    pub(super) fn service_id(
        &self,
        gateway: &Gateway,
        name: &str,
    ) -> Result<DataInfoId, HttpError> {
        let (instance_id, group) = self.scope()?;
        let mut names = gateway.names.borrow_mut();
        Ok(names.data_info_id(name, instance_id, group))
    }

    pub(super) fn ttl(&self) -> Result<Duration, ParameterError> {
        let Some(text) = self.0.single("ttl")? else {
            return Ok(Duration::from_secs(TTL_DEFAULT_S));
        };
        let seconds = text.parse().ok().filter(|it| (1..=TTL_MAX_S).contains(it));
        let invalid = || ParameterError::invalid("ttl", format!("1 to {TTL_MAX_S} seconds"), text);
        seconds.map(Duration::from_secs).ok_or_else(invalid)
    }

    pub(super) fn wait(&self) -> Result<Duration, ParameterError> {
        let text = self.0.single("wait")?.unwrap_or("0");
        let invalid = |_| ParameterError::invalid("wait", "a whole number of seconds", text);
        let seconds: u64 = text.parse().map_err(invalid)?;
        Ok(Duration::from_secs(seconds.min(WAIT_MAX_S)))
    }

    /// The version that the client has, also in the form of an entity tag. It is empty in the first
    /// request of a polling loop.
    pub(super) fn after(&self) -> Result<Option<u64>, ParameterError> {
        let Some(text) = self.0.single("after")?.filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        let invalid = |_| ParameterError::invalid("after", "the version of a list", text);
        entity_tags::opaque(text).parse().map(Some).map_err(invalid)
    }
}

/// The lines of a header that are text.
pub(super) fn header_lines(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter();
    lines.filter_map(|line| line.to_str().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_parameters_have_defaults_and_a_long_wait_is_shortened() {
        let values = |query| {
            let query = V1Query::parse(Some(query)).expect("valid");
            let seconds = [query.ttl(), query.wait()].map(|it| it.expect("valid").as_secs());
            (seconds, query.after().expect("valid"))
        };

        assert_eq!(values("after=&other=x"), ([30, 0], None));
        assert_eq!(values("ttl=1&wait=600&after=7"), ([1, 60], Some(7)));
        assert_eq!(values("after=W/%227%22").1, Some(7));
    }

    #[test]
    fn a_value_that_cannot_be_used_is_refused() {
        for query in ["ttl=0", "ttl=3601", "ttl", "wait=30s", "wait=1&wait=x", "after=null"] {
            assert!(V1Query::parse(Some(query)).is_err(), "{query}");
        }
    }
}
