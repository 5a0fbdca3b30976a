//! Lists config entries over HTTP.

use std::rc::Rc;

use rollcall_base::http::json_stream::JsonStream;
use rollcall_core::config_store::{ConfigFilter, ConfigSearch};
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::nacos::request::ServicePage;
use rollcall_protocol::refusal::Refusal;
use rollcall_protocol::support::transfer_memory::{TransferKind, TransferReservation};
use serde_json::Value;

use super::ConfigStoreHandler;
use super::json_body::{self, ReaderPacing};
use super::parameters::{self, group_parameter, text};
use super::responses::summary;
use crate::gateway::Gateway;
use crate::nacos::http::RoutedRequest;
use crate::nacos::versions::ApiVersion;

/// The page that has every entry.
pub(super) const ALL: ServicePage = ServicePage { number: 1, size: usize::MAX };
/// The memory of a key with names of the usual length.
const KEY_BYTES: usize = 2 * size_of::<ConfigKey>();

/// A page of entries. It has only their keys, so that a slow reader keeps no replaced content in memory.
struct EntryList {
    gateway: Rc<Gateway>,
    api: ApiVersion,
    /// The number of entries on all pages.
    count: usize,
    keys: Vec<ConfigKey>,
    _memory: TransferReservation,
}

impl ConfigStoreHandler {
    pub(super) async fn search_configs(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let is_v3 = request.call.version() == ApiVersion::V3;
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
        let list = self.find_entries(request, filter, page).await?;
        // The page of v2 has no envelope.
        json_body::respond(is_v3, async move |out| {
            out.raw(&page_start(page, list.count)).await;
            list.write(out, !is_v3).await;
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
        let list = self.find_entries(request, filter, ALL).await?;
        json_body::respond(list.api != ApiVersion::V1, async move |out| {
            list.write(out, false).await
        })
        .await
    }

    async fn find_entries(
        &self,
        request: &RoutedRequest<'_>,
        filter: ConfigFilter<'_>,
        page: ServicePage,
    ) -> Result<EntryList, Refusal> {
        let (gateway, search) = (Rc::clone(&self.gateway), ConfigSearch::new(filter)?);
        let found = gateway.search_configs(request.caller, &search, |_| true, page).await?;
        let memory =
            gateway.reserve(TransferKind::Response, found.entries.len() * KEY_BYTES).await?;
        let mut keys = Vec::with_capacity(found.entries.len());
        for slice in found.entries.chunks(limits::CONFIG_SEARCH_SLICE_BYTES / KEY_BYTES) {
            keys.extend(slice.iter().map(|it| it.key().clone()));
            rt::yield_now().await;
        }
        Ok(EntryList {
            gateway,
            api: request.call.version(),
            count: found.count,
            keys,
            _memory: memory,
        })
    }
}

/// The JSON of a page up to its items. All pages have `count` items.
pub(super) fn page_start(page: ServicePage, count: usize) -> String {
    let (number, pages) = (page.number, count.div_ceil(page.size));
    format!(r#"{{"totalCount":{count},"pageNumber":{number},"pagesAvailable":{pages},"pageItems":"#)
}

impl EntryList {
    /// Writes each entry as it is when its turn comes, unless it has been removed.
    async fn write(&self, out: &mut JsonStream<ReaderPacing>, has_content: bool) {
        out.raw("[").await;
        let entries = self.keys.iter().filter_map(|key| self.gateway.configs().get(key).cloned());
        for (index, entry) in entries.enumerate() {
            let mut fields = summary(self.api, &entry);
            if !has_content && self.api != ApiVersion::V3 {
                fields["content"] = Value::Null;
            }
            let content = has_content.then_some(("content", &**entry.content()));
            out.raw(if index == 0 { "" } else { "," }).await;
            out.object(&fields, content.as_slice()).await;
        }
        out.raw("]").await;
    }
}
