//! The parameters of a `/v1` request. A value that cannot be used is refused.

use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::HeaderName;
use rollcall_base::config::redaction::redact_echo;
use rollcall_base::http::scope;
use rollcall_core::access::check_name;
use rollcall_protocol::http::{ParameterError, Parameters, entity_tags};
use rollcall_protocol::model::names::{DEFAULT_GROUP, DataInfoId};
use rollcall_protocol::nacos::Form;

use crate::gateway::Gateway;
use crate::http_error::HttpError;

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

    /// The parameters that may hold a token or a password.
    pub(super) fn credentials(&self) -> Form {
        Form::new(self.0.pairs())
    }

    /// The requested instance id and group. Each may be empty for the default.
    pub(super) fn scope(&self) -> Result<(&str, &str), HttpError> {
        for parameter in SCOPE {
            check_name(parameter, self.0.single(parameter)?.unwrap_or_default())?;
        }
        let (instance_id, group) = (scope::instance_id(&self.0)?, scope::group(&self.0)?);
        check_name("namespace", instance_id)?;
        check_name("group", group)?;
        Ok((instance_id, group))
    }

    /// Whether the query has a token or a password.
    pub(super) fn has_credentials(&self) -> bool {
        self.0.pairs().any(|(name, value)| CREDENTIALS.contains(&name) && !value.is_empty())
    }

    /// The warning for a service name that seems to include its group, as it may on Nacos.
    pub(super) fn name_warning(&self, service: &str) -> Option<&'static str> {
        let is_grouped =
            service.contains("@@") && matches!(scope::group(&self.0), Ok("" | DEFAULT_GROUP));
        is_grouped.then_some("@@ is part of the service name here; give the group separately")
    }

    /// The warning for the parameters that have no effect. `own` are those of the route.
    pub(super) fn warning(&self, own: &[&str]) -> Option<String> {
        let is_used = |&(name, value): &(&str, &str)| {
            SCOPE.contains(&name)
                || own.contains(&name)
                || CREDENTIALS.contains(&name)
                || scope::is_effective_alias(&self.0, name, value)
        };
        let ignored = Vec::from_iter(self.0.pairs().filter(|it| !is_used(it)).map(|it| it.0));
        if ignored.is_empty() {
            return None;
        }
        let plain = |it: char| {
            if it.is_ascii_alphanumeric() || "-_., ".contains(it) { it } else { '?' }
        };
        let ignored: String =
            redact_echo(&ignored.join(", ")).chars().take(IGNORED_CHARS_MAX).map(plain).collect();
        let used = [&SCOPE[..], own].concat().join(", ");
        Some(format!("ignored parameters: {ignored}; this request takes {used}"))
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
    fn a_spelling_of_nacos_is_used_or_named_in_the_warning() {
        let parse = |query| V1Query::parse(Some(query)).expect("valid");
        let used = parse("namespaceId=dev&groupName=G");
        let overridden = parse("tenant=dev&namespace=prod&clusterName=c");

        assert_eq!((used.scope().ok(), used.warning(&[])), (Some(("dev", "G")), None));
        assert!(overridden.warning(&[]).is_some_and(|it| it.contains(": tenant, clusterName;")));
        assert!(overridden.name_warning("G@@shop").is_some());
        assert_eq!((used.name_warning("a@@b"), overridden.name_warning("shop")), (None, None));
    }

    #[test]
    fn a_value_that_cannot_be_used_is_refused() {
        for query in ["ttl=0", "ttl=3601", "ttl", "wait=30s", "wait=1&wait=x", "after=null"] {
            assert!(V1Query::parse(Some(query)).is_err(), "{query}");
        }
    }
}
