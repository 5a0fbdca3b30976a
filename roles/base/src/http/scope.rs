//! The parameters that select a namespace and a group, in the spellings of Rollcall and of Nacos.
//!
//! A Nacos spelling counts only where Rollcall's own is missing or empty, so a request that has both
//! keeps its meaning.

use rollcall_protocol::http::{ParameterError, Parameters};
use rollcall_protocol::message;
use rollcall_protocol::nacos::tools;

/// The instance id that a request selects, either literally or by the name of its namespace. It is
/// empty if the request has neither.
pub fn instance_id(parameters: &Parameters) -> Result<&str, ParameterError> {
    let literal = parameters.first("instanceId").unwrap_or_default();
    match (literal, parameters.single("namespace")?) {
        ("", Some("")) => Ok(nacos_instance_id(parameters)?.unwrap_or(tools::instance_id(""))),
        ("", None) => Ok(nacos_instance_id(parameters)?.unwrap_or_default()),
        ("", Some(name)) => Ok(tools::instance_id(name)),
        (id, Some(name)) if !name.is_empty() && tools::instance_id(name) != id => {
            Err(ParameterError::invalid(
                "namespace",
                message!("expected_instance_namespace", "the namespace that instanceId selects"),
                name,
            ))
        }
        (id, _) => Ok(id),
    }
}

fn nacos_instance_id(parameters: &Parameters) -> Result<Option<&str>, ParameterError> {
    let name = match (parameters.single("namespaceId")?, parameters.single("tenant")?) {
        (Some("") | None, Some(name)) | (Some(name), Some("") | None) => name,
        (Some(name), Some(tenant)) if tools::instance_id(name) == tools::instance_id(tenant) => {
            name
        }
        (Some(_), Some(tenant)) => {
            let expected =
                message!("expected_id_namespace", "the namespace that namespaceId selects");
            return Err(ParameterError::invalid("tenant", expected, tenant));
        }
        (None, None) => return Ok(None),
    };
    Ok(Some(tools::instance_id(name)))
}

/// The group that a request selects. It is empty if the request has none.
pub fn group(parameters: &Parameters) -> Result<&str, ParameterError> {
    match parameters.first("group") {
        Some("") | None => Ok(parameters.single("groupName")?.unwrap_or_default()),
        Some(group) => Ok(group),
    }
}

/// Whether one of these `parameters` is a Nacos spelling that agrees with what they select.
pub fn is_effective_alias(parameters: &Parameters, name: &str, value: &str) -> bool {
    match name {
        "namespaceId" | "tenant" => {
            value.is_empty() || instance_id(parameters) == Ok(tools::instance_id(value))
        }
        "groupName" => value.is_empty() || group(parameters) == Ok(value),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Parameters {
        Parameters::parse(query.as_bytes()).expect("valid")
    }

    #[test]
    fn the_spellings_of_nacos_select_a_namespace_and_a_group() {
        for (query, expected_id, expected_group) in [
            ("", "", ""),
            ("namespace=", "DEFAULT_INSTANCE_ID", ""),
            ("namespaceId=dev&groupName=G", "dev", "G"),
            ("tenant=dev&group=G", "dev", "G"),
            ("namespaceId=public", "DEFAULT_INSTANCE_ID", ""),
            ("tenant=", "DEFAULT_INSTANCE_ID", ""),
            ("namespaceId=dev&tenant=dev", "dev", ""),
            ("instanceId=&namespace=&namespaceId=&tenant=dev&group=&groupName=G", "dev", "G"),
        ] {
            let parameters = parse(query);

            assert_eq!(instance_id(&parameters), Ok(expected_id), "{query}");
            assert_eq!(group(&parameters), Ok(expected_group), "{query}");
        }
    }

    #[test]
    fn the_own_spelling_wins_over_that_of_nacos() {
        for own in ["namespace", "instanceId"] {
            let parameters = parse(&format!("namespaceId=b&tenant=a&groupName=H&{own}=a&group=G"));
            let pairs = parameters.pairs();
            let effective =
                pairs.filter(|(name, value)| is_effective_alias(&parameters, name, value));

            assert_eq!((instance_id(&parameters), group(&parameters)), (Ok("a"), Ok("G")));
            assert_eq!(Vec::from_iter(effective), [("tenant", "a")]);
        }
    }

    #[test]
    fn contradicting_values_of_equal_rank_are_refused() {
        for query in ["namespace=a&instanceId=b", "namespaceId=a&tenant=b", "tenant=a&tenant=b"] {
            assert!(instance_id(&parse(query)).is_err(), "{query}");
        }
        assert!(group(&parse("groupName=a&groupName=b")).is_err());
    }
}
