//! The requests about namespaces. v1 has one path for all of them, and its own parameter names.

use rollcall_base::messages::catalog::{CatalogQuery, NamespaceChange, ToolError, ToolErrorCode};
use rollcall_core::access::check_name;
use rollcall_io::host;
use rollcall_io::http::HttpResponse;
use rollcall_protocol::message::Message;
use rollcall_protocol::nacos::Form;
use rollcall_protocol::nacos::tools::ToolApi;
use rollcall_protocol::nacos::tools::namespaces::{NamespaceInfo, new_id};

use super::ToolHandler;
use super::queries::required;
use super::responses::Wrapper;
use super::routes::ToolOperation;
use crate::nacos::http::RoutedRequest;

/// Parses a request that reads namespaces.
pub(super) fn read(
    operation: ToolOperation,
    form: &Form,
    api: ToolApi,
) -> Result<(CatalogQuery, Wrapper), ToolError> {
    let has = |name, value| api == ToolApi::V1 && form.value(name) == Some(value);
    let query = if operation == ToolOperation::GetNamespace || has("show", "all") {
        CatalogQuery::Namespace(id(form, "namespaceId")?)
    } else if operation == ToolOperation::CheckNamespace {
        CatalogQuery::HasNamespace(id(form, "namespaceId")?)
    } else if has("checkNamespaceIdExist", "true") {
        CatalogQuery::HasNamespace(id(form, "customNamespaceId")?)
    } else {
        return Ok((CatalogQuery::Namespaces, Wrapper::rest_in_v1(api)));
    };
    Ok((query, Wrapper::of(api)))
}

impl ToolHandler {
    /// The console API has the boolean of the earlier versions, where the admin API has a count.
    pub(super) async fn has_namespace(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, ToolError> {
        let query = CatalogQuery::HasNamespace(id(request.form, "customNamespaceId")?);
        let body = self.shared.queries.ask_catalog(request.caller, ToolApi::V2, query).await?;
        Ok(Wrapper::Result.body(body).await)
    }

    pub(super) async fn change_namespace(
        &self,
        operation: ToolOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, ToolError> {
        self.authorize_shared_change(request)?;
        let (form, api) = (request.form, ToolApi::of_path(request.path));
        let field = |first, later| request.call.field_name(first, later);
        let query = match operation {
            ToolOperation::CreateNamespace => {
                let requested = match request.is_v3_console() {
                    true => form
                        .value("customNamespaceId")
                        .or(form.value("namespaceId"))
                        .unwrap_or_default(),
                    false => required(form, field("customNamespaceId", "namespaceId"))?,
                };
                let info = info(form, "namespaceName")?;
                let id = new_id(requested, host::random_bytes()).map_err(invalid)?;
                CatalogQuery::ChangeNamespace(id, NamespaceChange::Create(info))
            }
            ToolOperation::EditNamespace => {
                let id = id(form, field("namespace", "namespaceId"))?;
                let info = info(form, field("namespaceShowName", "namespaceName"))?;
                CatalogQuery::ChangeNamespace(id, NamespaceChange::Edit(info))
            }
            _ => CatalogQuery::ChangeNamespace(id(form, "namespaceId")?, NamespaceChange::Remove),
        };
        let body = self.ask_catalog(request, query).await?;
        Ok(Wrapper::of(api).body(body).await)
    }
}

fn id(form: &Form, parameter: &str) -> Result<String, ToolError> {
    let id = required(form, parameter)?;
    check_name(parameter, id)?;
    Ok(id.to_owned())
}

fn info(form: &Form, name_parameter: &str) -> Result<NamespaceInfo, ToolError> {
    let name = required(form, name_parameter)?;
    NamespaceInfo::new(name, form.raw("namespaceDesc")).map_err(invalid)
}

fn invalid(message: Message) -> ToolError {
    ToolErrorCode::InvalidNamespace.error(message)
}
