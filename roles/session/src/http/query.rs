//! The parameters of a `/v1` request. A value that cannot be used is refused.

use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::HeaderName;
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

    /// The value of `group` or `instanceId`. It is empty for the default.
    pub(super) fn name(&self, parameter: &'static str) -> Result<&str, HttpError> {
        let name = self.0.single(parameter)?.unwrap_or_default();
        check_name(parameter, name)?;
        Ok(name)
    }

    /// The id of the service `name` in the requested group and namespace.
    pub(super) fn service_id(
        &self,
        gateway: &Gateway,
        name: &str,
    ) -> Result<DataInfoId, HttpError> {
        let (instance_id, group) = (self.name("instanceId")?, self.name("group")?);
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
        for query in [
            "ttl=0",
            "ttl=3601",
            "ttl",
            "wait=30s",
            "wait=1&wait=x",
            "after=null",
        ] {
            assert!(V1Query::parse(Some(query)).is_err(), "{query}");
        }
    }
}
