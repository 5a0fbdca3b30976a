//! The HTTP requests that list the names of services, and that create, change and remove a service.

use rollcall_base::messages::catalog::{CatalogQuery, ToolError, ToolErrorCode};
use rollcall_core::access::{Grant, check_name};
use rollcall_core::persistent::PersistentUpdate;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::nacos::settings::SettingsEdit;
use rollcall_protocol::nacos::tools::{NacosPage, ToolApi};
use rollcall_protocol::nacos::{Form, NacosService, selector};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde_json::json;

use super::ToolHandler;
use crate::nacos::http::{FormRequest, RoutedRequest, malformed};
use crate::nacos::versions::NacosHttpResult;

/// The page size of a request that names none.
const PAGE_SIZE: usize = 20;
/// The largest page of `/v2`, as in Nacos.
const V2_PAGE_SIZE_MAX: usize = 500;

fn check_selector(form: &Form) -> Result<(), Refusal> {
    let is_accepted = form.value("selector").is_none_or(selector::selects_all);
    is_accepted.then_some(()).ok_or_else(|| malformed(selector::UNSUPPORTED))
}

impl ToolHandler {
    pub(super) async fn list_services(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        let (form, api) = (request.form, ToolApi::of_path(request.path));
        check_selector(form)?;
        let group = NacosService::group_from_form(form)?;
        let mut page = NacosPage::from_form(form, api, PAGE_SIZE).map_err(malformed)?;
        if api == ToolApi::V2 {
            page = page.at_most(V2_PAGE_SIZE_MAX);
        }
        let (count, names) =
            self.shared.queries.list_services(request.caller, &group, page.end()).await?;
        let field = request.call.field_name("doms", "services");
        let body = json!({"count": count, field: page.of(&names).collect::<Vec<_>>()});
        Ok(NacosHttpResult::json(body.to_string()))
    }

    /// Stores the settings of a service that has none, which keeps it listed without instances.
    pub(super) async fn create_service(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<NacosHttpResult, ToolError> {
        let service = NacosService::from_form(request.form).map_err(Refusal::from)?;
        let (caller, api) = (request.caller, ToolApi::of_path(request.path));
        if !caller.is_operator {
            request.form_request().authorize(&self.shared, Permission::Publish)?;
        }
        let query = CatalogQuery::ExpectNew(service.id());
        self.shared.queries.ask_catalog(caller, api, query).await?;
        Ok(self.edit_service(&request.form_request()).await?)
    }

    pub(super) async fn edit_service(
        &self,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        let service = NacosService::from_form(request.form)?.id();
        check_name("clusterName", request.form.value("clusterName").unwrap_or_default())?;
        check_selector(request.form)?;
        let edit = SettingsEdit::from_form(request.form).map_err(malformed)?;
        request.store(&self.shared, PersistentUpdate::EditSettings(service, edit)).await?;
        Ok(NacosHttpResult::ok())
    }

    /// Sets the health check of a cluster. It can have no metadata, which must not replace that of the service either.
    pub(super) async fn edit_cluster(
        &self,
        request: &RoutedRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        let edit = SettingsEdit::from_form(request.form).map_err(malformed)?;
        if edit.metadata.is_some_and(|it| !it.is_empty()) {
            let message =
                "unsupported metadata of a cluster: set it on the service or its instances";
            return Err(malformed(message));
        }
        let form = &request.form.clone().with("metadata", "");
        self.edit_service(&FormRequest { form, ..request.form_request() }).await
    }

    /// Removes the settings of a service that has no instances. An operator whose key cannot see the
    /// instances removes them regardless.
    pub(super) async fn remove_service(
        &self,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, ToolError> {
        if let Ok(grant) = request.authorize(&self.shared, Permission::Publish)
            && self.has_instances(&grant).await?
        {
            let message = "the service still has instances; deregister them first";
            return Err(ToolErrorCode::ServiceNotEmpty.error(message));
        }
        let service = NacosService::from_form(request.form).map_err(Refusal::from)?;
        request.store(&self.shared, PersistentUpdate::RemoveSettings(service.id())).await?;
        Ok(NacosHttpResult::ok())
    }

    async fn has_instances(&self, grant: &Grant) -> Result<bool, Refusal> {
        match self.shared.instances.instances_of(grant, None).await {
            Err(refusal) if refusal.kind == RefusalKind::TooLarge => Ok(true),
            listed => Ok(!listed?.is_empty()),
        }
    }
}
