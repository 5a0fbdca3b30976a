//! Parses the requests that read the catalog.

use percent_encoding::percent_decode_str;
use rollcall_base::messages::catalog::{
    CatalogQuery, InstanceSearch, MemberSelection, ServiceSearch, ToolError, ToolErrorCode,
};
use rollcall_core::access::{check_name, check_service};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::nodes::MEMBER_STATES;
use rollcall_protocol::nacos::tools::{NacosPage, NamePattern, ToolApi};
use rollcall_protocol::nacos::{Form, NacosService};
use rollcall_protocol::refusal::Refusal;

use crate::nacos::http::malformed;

/// The page size of a request that names none.
pub(super) const PAGE_SIZE: usize = 100;
/// The same for the subscribers in v1.
const SUBSCRIBER_PAGE_SIZE: usize = 1_000;

/// A parameter that may be empty, but not absent.
pub(super) fn required<'a>(form: &'a Form, name: &str) -> Result<&'a str, ToolError> {
    let missing = || ToolErrorCode::ParameterMissing.error(format!("parameter {name} is missing"));
    form.raw(name).ok_or_else(missing)
}

/// A parameter of limited length.
fn name<'a>(form: &'a Form, parameter: &str) -> Result<Option<&'a str>, Refusal> {
    let value = form.value(parameter);
    check_name(parameter, value.unwrap_or_default())?;
    Ok(value)
}

fn pattern(form: &Form, parameter: &str) -> Result<NamePattern, Refusal> {
    Ok(NamePattern::new(name(form, parameter)?.unwrap_or_default()))
}

fn flag(form: &Form, parameter: &str) -> Result<Option<bool>, Refusal> {
    form.boolean(parameter).map_err(malformed)
}

fn page(form: &Form, api: ToolApi, default_size: usize) -> Result<NacosPage, Refusal> {
    NacosPage::from_form(form, api, default_size).map_err(malformed)
}

pub(super) fn service(form: &Form) -> Result<DataInfoId, Refusal> {
    let id = NacosService::from_form(form)?.id();
    check_service(&id)?;
    Ok(id)
}

pub(super) fn services(form: &Form, api: ToolApi) -> Result<CatalogQuery, Refusal> {
    let skips_empty = match api {
        ToolApi::V1 | ToolApi::V2 => flag(form, "hasIpCount")?,
        ToolApi::V3 => flag(form, "ignoreEmptyService")?,
    };
    Ok(CatalogQuery::Services(ServiceSearch {
        namespace: name(form, "namespaceId")?.unwrap_or_default().to_owned(),
        group: pattern(form, "groupNameParam")?,
        name: pattern(form, "serviceNameParam")?,
        skips_empty: skips_empty.unwrap_or_default(),
        has_instances: flag(form, "withInstances")?.unwrap_or_default(),
        page: page(form, api, PAGE_SIZE)?,
    }))
}

pub(super) fn names(form: &Form) -> Result<CatalogQuery, Refusal> {
    let namespace = name(form, "namespaceId")?.map(str::to_owned);
    Ok(CatalogQuery::Names(namespace, pattern(form, "expr")?))
}

/// Each version selects instances by other parameters, and only the console API of v3 has pages.
pub(super) fn instances(
    form: &Form,
    api: ToolApi,
    is_console: bool,
) -> Result<CatalogQuery, Refusal> {
    let cluster = name(form, "clusterName")?.map(str::to_owned);
    let healthy = flag(form, "healthyOnly")?;
    let (cluster, healthy, enabled) = match api {
        ToolApi::V1 => (cluster, None, None),
        ToolApi::V2 => (None, healthy, flag(form, "enabledOnly")?),
        ToolApi::V3 => (cluster, healthy.filter(|&only| only), None),
    };
    Ok(CatalogQuery::Instances(InstanceSearch {
        service: service(form)?,
        cluster,
        healthy,
        enabled,
        page: match api {
            ToolApi::V3 if !is_console => NacosPage::ALL,
            _ => page(form, api, PAGE_SIZE)?,
        },
    }))
}

pub(super) fn subscribers(form: &Form, api: ToolApi) -> Result<CatalogQuery, Refusal> {
    let default_size = match api {
        ToolApi::V1 | ToolApi::V2 => SUBSCRIBER_PAGE_SIZE,
        ToolApi::V3 => PAGE_SIZE,
    };
    Ok(CatalogQuery::Subscribers {
        service: service(form)?,
        page: page(form, api, default_size)?,
        is_this_node_only: flag(form, "aggregation")? == Some(false),
    })
}

/// Parses `/nacos/prometheus[/namespaceId/{namespace}[/service/{name}]]`.
pub(super) fn targets(path: &str) -> Result<CatalogQuery, Refusal> {
    let segment = |index: usize, field: &str| -> Result<Option<String>, Refusal> {
        let Some(encoded) = path.split('/').nth(index) else {
            return Ok(None);
        };
        let decoded = percent_decode_str(encoded).decode_utf8();
        let decoded = decoded.map_err(|_| malformed(format!("the {field} is not valid UTF-8")))?;
        check_name(field, &decoded)?;
        Ok(Some(decoded.into_owned()))
    };
    Ok(CatalogQuery::Targets {
        namespace: segment(4, "namespace")?,
        name: segment(6, "service name")?,
    })
}

pub(super) fn members(form: &Form, api: ToolApi) -> Result<MemberSelection, ToolError> {
    let (prefix, state) = match api {
        ToolApi::V1 => (name(form, "keyword")?, None),
        ToolApi::V2 | ToolApi::V3 => {
            (name(form, "address")?.or(name(form, "keyword")?), form.value("state"))
        }
    };
    let known = |state: &str| {
        let mut states = MEMBER_STATES.into_iter();
        let message = format!("parameter state must be one of {}", MEMBER_STATES.join(", "));
        let found = states.find(|it| it.eq_ignore_ascii_case(state));
        found.ok_or_else(|| ToolErrorCode::InvalidState.error(message))
    };
    let prefix = prefix.unwrap_or_default().to_owned();
    Ok(MemberSelection::Matching(prefix, state.map(known).transpose()?))
}
