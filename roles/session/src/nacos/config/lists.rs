//! Lists configuration entries over HTTP. A page can hold all content, so it is encoded while it is
//! sent.

use std::mem;
use std::sync::Arc;

use rollcall_base::http::reply;
use rollcall_core::gateway::config::{ConfigFilter, ConfigSearch};
use rollcall_core::gateway::{Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::meta::config::ConfigEntry;
use rollcall_core::protocol::nacos::request::ServicePage;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpBody, HttpResponse, Sink};
use serde_json::Value;

use crate::nacos::Nacos;
use crate::nacos::http::{RoutedRequest, malformed};
use crate::nacos::versions::ApiVersion;

use super::parameters::{group_parameter, namespace, text};
use super::responses::{summary, uncached};

/// The default number of entries on a page.
const PAGE_SIZE: usize = 100;
const ENVELOPE_START: &str = r#"{"code":0,"message":"success","data":"#;

/// A JSON array of entries, with the text around it.
struct EntryList {
    api: ApiVersion,
    has_content: bool,
    start: String,
    entries: Vec<Arc<ConfigEntry>>,
    end: &'static str,
}

impl Nacos {
    pub(super) async fn search_configs(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let api = request.call.version();
        let (kinds, content) = match api {
            ApiVersion::V1 | ApiVersion::V2 => ("types", "config_detail"),
            ApiVersion::V3 => ("type", "configDetail"),
        };
        let search = ConfigSearch::new(ConfigFilter {
            is_blur: request.form.value("search").is_none_or(|it| it == "blur"),
            namespace: namespace(request),
            group: text(request, group_parameter(request)),
            data_id: text(request, "dataId"),
            app: text(request, "appName"),
            kinds: text(request, kinds),
            content: text(request, content),
        })?;
        let page = ServicePage {
            number: positive(request, "pageNo", 1)?,
            size: positive(request, "pageSize", PAGE_SIZE)?,
        };
        let found = self
            .gateway
            .search_configs(request.caller, &search, page)
            .await?;
        let (count, number, pages) = (found.count, page.number, found.count.div_ceil(page.size));
        // The page of v2 has no envelope.
        let (envelope, end) = match api {
            ApiVersion::V1 | ApiVersion::V2 => ("", "}"),
            ApiVersion::V3 => (ENVELOPE_START, "}}"),
        };
        let list = EntryList {
            api,
            has_content: api != ApiVersion::V3,
            start: format!(
                r#"{envelope}{{"totalCount":{count},"pageNumber":{number},"pagesAvailable":{pages},"pageItems":"#
            ),
            entries: found.entries,
            end,
        };
        list.respond().await
    }

    pub(super) async fn list_namespace_configs(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let search = ConfigSearch::new(ConfigFilter {
            namespace: namespace(request),
            ..ConfigFilter::default()
        })?;
        let all = ServicePage {
            number: 1,
            size: usize::MAX,
        };
        let found = self
            .gateway
            .search_configs(request.caller, &search, all)
            .await?;
        let api = request.call.version();
        let (start, end) = match api {
            ApiVersion::V1 => ("", ""),
            ApiVersion::V2 | ApiVersion::V3 => (ENVELOPE_START, "}"),
        };
        let list = EntryList {
            api,
            has_content: false,
            start: start.to_owned(),
            entries: found.entries,
            end,
        };
        list.respond().await
    }
}

fn positive(request: &RoutedRequest<'_>, name: &str, default: usize) -> Result<usize, Refusal> {
    match request.form.number::<usize>(name).map_err(malformed)? {
        Some(0) => Err(malformed(format!("parameter {name} must be at least 1"))),
        given => Ok(given.unwrap_or(default)),
    }
}

impl EntryList {
    async fn respond(self) -> Result<HttpResponse, Refusal> {
        let body = HttpBody::produced(|sink| async move {
            self.send(sink).await;
            Ok(())
        });
        let body = body
            .await
            .map_err(|it| Refusal::new(RefusalKind::Unavailable, it.0))?;
        Ok(uncached(reply::typed_body(reply::JSON, body)))
    }

    async fn send(self, mut sink: Sink) {
        let mut piece = self.start + "[";
        for (index, entry) in self.entries.into_iter().enumerate() {
            let mut fields = summary(self.api, &entry);
            if self.api != ApiVersion::V3 {
                fields["content"] = Value::from(self.has_content.then_some(&**entry.content()));
            }
            piece += if index == 0 { "" } else { "," };
            piece += &fields.to_string();
            if piece.len() >= limits::HTTP_CHUNK_BYTES {
                drop(fields);
                sink.send(mem::take(&mut piece).into()).await;
                sink.flush().await;
                rt::yield_now().await;
            }
        }
        sink.send((piece + "]" + self.end).into()).await;
    }
}
