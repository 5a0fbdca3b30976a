//! The parameters of HTTP requests for config entries, whose names differ between the
//! versions of the API.

use std::net::SocketAddr;

use hyper::StatusCode;
use rollcall_core::access::Protocol;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::GrayClient;
use rollcall_protocol::nacos::config_store::{ConfigName, ConfigPublish};
use rollcall_protocol::nacos::request::ServicePage;
use rollcall_protocol::refusal::Refusal;

use super::responses::{coded_response, text_response};
use super::{ConfigOperation, ConfigStoreHandler};
use crate::nacos::http::{RoutedRequest, malformed};
use crate::nacos::versions::ApiVersion;

/// The default number of items on a page.
const PAGE_SIZE: usize = 100;

/// A header's value, if it is text.
pub(super) fn header<'a>(request: &RoutedRequest<'a>, name: &str) -> Option<&'a str> {
    request.http.head.headers.get(name)?.to_str().ok()
}

/// A parameter's value, or the empty text.
pub(super) fn text<'a>(request: &RoutedRequest<'a>, name: &str) -> &'a str {
    request.form.value(name).unwrap_or_default()
}

pub(super) fn group_parameter(request: &RoutedRequest<'_>) -> &'static str {
    match request.call.version() {
        ApiVersion::V1 | ApiVersion::V2 => "group",
        ApiVersion::V3 => "groupName",
    }
}

/// The namespace, under either of its names.
pub(super) fn namespace<'a>(request: &RoutedRequest<'a>) -> &'a str {
    let names = match request.call.version() {
        ApiVersion::V1 => ["tenant", "namespaceId"],
        ApiVersion::V2 | ApiVersion::V3 => ["namespaceId", "tenant"],
    };
    let given = names.into_iter().find_map(|name| request.form.value(name));
    given.unwrap_or_default()
}

/// The search labels, under either of their names.
pub(super) fn tags<'a>(request: &RoutedRequest<'a>) -> Option<&'a str> {
    let mut names = ["config_tags", "configTags"].into_iter();
    let given = names.clone().find_map(|name| request.form.value(name));
    given.or_else(|| names.find_map(|name| request.form.raw(name).map(|_| "")))
}

pub(super) fn page(request: &RoutedRequest<'_>) -> Result<ServicePage, Refusal> {
    let positive =
        |name: &str, default| match request.form.number::<usize>(name).map_err(malformed)? {
            Some(0) => Err(malformed(format!("parameter {name} must be at least 1"))),
            given => Ok(given.unwrap_or(default)),
        };
    Ok(ServicePage { number: positive("pageNo", 1)?, size: positive("pageSize", PAGE_SIZE)? })
}

fn verbatim(request: &RoutedRequest<'_>, name: &str) -> String {
    request.form.raw(name).unwrap_or_default().to_owned()
}

pub(super) fn name(request: &RoutedRequest<'_>) -> ConfigName {
    ConfigName {
        data_id: verbatim(request, "dataId"),
        group: verbatim(request, group_parameter(request)),
        tenant: namespace(request).to_owned(),
    }
}

/// Nacos reads `casMd5` only from a header. A parameter is honored too, because ignoring it would
/// overwrite the entry.
pub(super) fn publish(request: &RoutedRequest<'_>) -> ConfigPublish {
    let cas_md5 = request.http.head.headers.get("casMd5");
    let cas_md5 = cas_md5.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    let (beta_header, beta_parameter) = (beta_header(request), text(request, "betaIps"));
    ConfigPublish {
        name: name(request),
        content: verbatim(request, "content"),
        cas_md5: cas_md5.unwrap_or_else(|| text(request, "casMd5").to_owned()),
        kind: text(request, "type").to_owned(),
        app: text(request, "appName").to_owned(),
        description: text(request, "desc").to_owned(),
        tags: tags(request).unwrap_or_default().to_owned(),
        data_key: verbatim(request, "encryptedDataKey"),
        has_beta_parameter: beta_header.is_none() && !beta_parameter.is_empty(),
        // Ignoring the parameter, as Nacos does, would publish to all clients.
        beta_addresses: beta_header.unwrap_or_else(|| beta_parameter.to_owned()),
        gray_tag: text(request, "tag").to_owned(),
        omits_app: request.form.raw("appName").is_none(),
        omits_tags: tags(request).is_none(),
        omits_description: request.form.raw("desc").is_none(),
    }
}

fn beta_header(request: &RoutedRequest<'_>) -> Option<String> {
    let header = request.http.head.headers.get("betaIps");
    let header = header.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    header.filter(|it| !it.trim().is_empty())
}

/// What the rules of gray releases see of a request. All versions of an entry need the same permission,
/// so the headers of any sender count.
pub(super) fn gray_client(request: &RoutedRequest<'_>) -> GrayClient {
    let forwarded = header(request, "x-forwarded-for").and_then(|it| it.split(',').next());
    let address = forwarded.or_else(|| header(request, "x-real-ip")).unwrap_or_default();
    let tag = header(request, "vipserver-tag").unwrap_or_default();
    // Some proxies append the client's port, which differs between a long poll and the next read.
    match address.trim().parse::<SocketAddr>() {
        Ok(socket) => GrayClient::new(socket.ip(), "", tag),
        Err(_) => GrayClient::new(request.caller.peer.ip(), address.trim(), tag),
    }
}

impl ConfigStoreHandler {
    /// The namespace that a request means, however it spells that.
    pub(super) fn namespace_of<'a>(&self, request: &RoutedRequest<'a>) -> &'a str {
        self.configs.resolve_namespace(namespace(request))
    }

    /// Refuses a request that lacks a required parameter, for which v2 and v3 have their own code.
    pub(super) fn refuse_missing_parameter(
        &self,
        operation: ConfigOperation,
        request: &RoutedRequest<'_>,
    ) -> Option<HttpResponse> {
        use ConfigOperation::*;
        let group = group_parameter(request);
        let required: &[&str] = match operation {
            Get | Describe | Catalog | Remove | Annotate | Beta | StopBeta | Versions
            | Previous => &["dataId", group],
            Version | VersionSides => &["dataId", group, "nid"],
            Listeners if request.call.version() == ApiVersion::V1 => &["dataId"],
            Listeners => &["dataId", group],
            Listened => &["ip"],
            RemoveByIds => &["ids"],
            Publish => &["dataId", group, "content"],
            _ => return None,
        };
        let is_missing = |name: &&&str| request.form.raw(name).is_none_or(str::is_empty);
        let name = required.iter().find(is_missing)?;
        let refusal = malformed(format!("parameter {name} is required"));
        self.auth.refuse(Protocol::NacosHttp, request.caller.peer, &refusal);
        let status = StatusCode::BAD_REQUEST;
        Some(match request.call.version() {
            ApiVersion::V1 => text_response(status, String::from(refusal.message)),
            _ => coded_response(status, (10_000, "parameter missing"), Some(&refusal.message)),
        })
    }
}
