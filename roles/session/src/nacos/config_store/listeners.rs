//! Lists the listeners of an entry, or the entries that an address listens to, over HTTP.

use rollcall_core::access::check_name;
use rollcall_core::config_store::{ListenSelection, ListenStatus};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::{ConfigKey, DEFAULT_NAMESPACE};
use rollcall_protocol::refusal::Refusal;
use rollcall_protocol::support::transfer_memory::TransferKind;

use super::{ConfigStoreHandler, json_body, parameters};
use crate::nacos::http::{RoutedRequest, malformed};
use crate::nacos::versions::ApiVersion;

/// The memory of a row with names of the usual length.
const ROW_BYTES: usize = 2 * size_of::<ListenStatus>();

impl ConfigStoreHandler {
    pub(super) async fn list_listeners(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let mut name = parameters::name(request);
        if name.group.trim().is_empty() {
            name.group = "DEFAULT_GROUP".to_owned();
        }
        let selection = ListenSelection::Entry(self.configs.resolve_key(&name)?);
        let rows = self.configs.config_listens(request.caller, selection).await?;
        self.status_response(request, "config", rows, |row| row.address.to_string()).await
    }

    pub(super) async fn list_listened(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let address = parameters::text(request, "ip");
        check_name("ip", address)?;
        let is_all = request.form.boolean("all").map_err(malformed)?.unwrap_or_default();
        let selection = ListenSelection::Address(address.into());
        let mut rows = self.configs.config_listens(request.caller, selection).await?;
        // As in Nacos, the default namespace is always included.
        let namespaces = [DEFAULT_NAMESPACE, self.namespace_of(request)];
        rows.retain(|row| is_all || namespaces.contains(&row.key.namespace()));
        let api = request.call.version();
        self.status_response(request, "ip", rows, move |row| group_key(api, &row.key)).await
    }

    /// Responds with a map from the name of each row to its MD5.
    async fn status_response(
        &self,
        request: &RoutedRequest<'_>,
        query_type: &str,
        rows: Vec<ListenStatus>,
        name_of: impl Fn(&ListenStatus) -> String + 'static,
    ) -> Result<HttpResponse, Refusal> {
        let memory = self.configs.reserve(TransferKind::Response, rows.len() * ROW_BYTES).await?;
        let is_v1 = request.call.version() == ApiVersion::V1;
        let start = match is_v1 {
            true => r#"{"collectStatus":200,"lisentersGroupkeyStatus":{"#.to_owned(),
            false => format!(r#"{{"queryType":"{query_type}","listenersStatus":{{"#),
        };
        json_body::respond(!is_v1, async move |out| {
            out.raw(&start).await;
            for (index, row) in rows.iter().enumerate() {
                out.raw(if index == 0 { "" } else { "," }).await;
                out.string(&name_of(row)).await;
                out.raw(":").await;
                out.string(&row.md5).await;
            }
            out.raw("}}").await;
            drop(memory);
        })
        .await
    }
}

/// Nacos's name of an entry. No part of a key has a character that it would escape.
fn group_key(api: ApiVersion, key: &ConfigKey) -> String {
    match if api == ApiVersion::V1 { key.tenant() } else { key.namespace() } {
        "" => format!("{}+{}", key.data_id(), key.group()),
        namespace => format!("{}+{}+{namespace}", key.data_id(), key.group()),
    }
}
