//! Lists config entries over HTTP.

use rollcall_base::http::json_stream::JsonStream;
use rollcall_core::config_store::ConfigFilter;
use rollcall_io::http::HttpResponse;
use rollcall_protocol::nacos::request::ServicePage;
use rollcall_protocol::refusal::Refusal;
use serde_json::Value;

use super::ConfigStoreHandler;
use super::json_body::{self, ReaderPacing};
use super::parameters::{self, group_parameter, text};
use super::responses::summary;
use crate::config_store::FoundKeys;
use crate::nacos::http::RoutedRequest;
use crate::nacos::versions::ApiVersion;

/// The page that has every entry.
pub(super) const ALL: ServicePage = ServicePage { number: 1, size: usize::MAX };

impl ConfigStoreHandler {
    pub(super) async fn search_configs(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let api = request.call.version();
        let is_v3 = api == ApiVersion::V3;
        let (kinds, content) =
            if is_v3 { ("type", "configDetail") } else { ("types", "config_detail") };
        let filter = ConfigFilter {
            is_blur: request.form.value("search").is_none_or(|it| it == "blur"),
            namespace: self.namespace_of(request),
            group: text(request, group_parameter(request)),
            data_id: text(request, "dataId"),
            app: text(request, "appName"),
            kinds: text(request, kinds),
            tags: parameters::tags(request).unwrap_or_default(),
            content: text(request, content),
        };
        let page = parameters::page(request)?;
        let list = self.configs.search_keys(request.caller, filter, page).await?;
        // The page of v2 has no envelope.
        json_body::respond(is_v3, async move |out| {
            out.raw(&page_start(page, list.count)).await;
            write_list(out, api, &list, !is_v3).await;
            out.raw("}").await;
        })
        .await
    }

    pub(super) async fn list_namespace_configs(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let filter =
            ConfigFilter { namespace: self.namespace_of(request), ..ConfigFilter::default() };
        let api = request.call.version();
        let list = self.configs.search_keys(request.caller, filter, ALL).await?;
        json_body::respond(api != ApiVersion::V1, async move |out| {
            write_list(out, api, &list, false).await
        })
        .await
    }
}

/// The JSON of a page up to its items. All pages have `count` items.
pub(super) fn page_start(page: ServicePage, count: usize) -> String {
    let (number, pages) = (page.number, count.div_ceil(page.size));
    format!(r#"{{"totalCount":{count},"pageNumber":{number},"pagesAvailable":{pages},"pageItems":"#)
}

async fn write_list(
    out: &mut JsonStream<ReaderPacing>,
    api: ApiVersion,
    list: &FoundKeys,
    has_content: bool,
) {
    out.raw("[").await;
    for (index, entry) in list.entries().enumerate() {
        let mut fields = summary(api, &entry);
        if !has_content && api != ApiVersion::V3 {
            fields["content"] = Value::Null;
        }
        let content = has_content.then_some(("content", &**entry.content()));
        out.raw(if index == 0 { "" } else { "," }).await;
        out.object(&fields, content.as_slice()).await;
    }
    out.raw("]").await;
}
