//! The HTTP requests about services: their names, and their settings.

use rollcall_core::auth::Permission;
use rollcall_core::gateway::stored::StoredChange;
use rollcall_core::gateway::{Grant, Refusal, RefusalKind, check_name};
use rollcall_core::protocol::nacos::request::ServicePage;
use rollcall_core::protocol::nacos::settings::SettingsEdit;
use rollcall_core::protocol::nacos::{NacosService, PUBLIC_NAMESPACE};
use serde_json::json;

use super::Nacos;
use super::http::{FormRequest, malformed};
use super::versions::{NacosHttpCall, NacosHttpResult};

impl Nacos {
    pub(super) async fn list_services(
        &self,
        call: &NacosHttpCall,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        let group = NacosService::group_from_form(request.form)?;
        let page = ServicePage::requested_by(request.form).map_err(malformed)?;
        let names = self.gateway.list_services(request.caller, &group).await?;
        let field = call.field_name("doms", "services");
        let body = json!({"count": names.len(), field: page.slice(&names)});
        Ok(NacosHttpResult::json(body.to_string()))
    }

    pub(super) async fn get_service(
        &self,
        call: &NacosHttpCall,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        let grant = self.authorize_form(request, Permission::Publish);
        let grant = grant.or_else(|_| self.authorize_form(request, Permission::Subscribe))?;
        let settings = self.gateway.settings_of(&grant).await?;
        if settings.is_none() && !self.has_instances(&grant).await? {
            return Err(Refusal::new(RefusalKind::NotFound, "service not found"));
        }
        let settings = settings.unwrap_or_default();
        let namespace = request
            .form
            .value("namespaceId")
            .unwrap_or(PUBLIC_NAMESPACE);
        let body = json!({
            call.field_name("name", "serviceName"): grant.service().data_id(),
            "groupName": grant.service().group(),
            call.field_name("namespaceId", "namespace"): namespace,
            "protectThreshold": settings.protect_threshold,
            "metadata": settings.metadata,
            "selector": {"type": "none"},
        });
        Ok(NacosHttpResult::json(body.to_string()))
    }

    pub(super) async fn edit_service(
        &self,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        let service = NacosService::from_form(request.form)?.id();
        check_name(
            "clusterName",
            request.form.value("clusterName").unwrap_or_default(),
        )?;
        let edit = SettingsEdit::from_form(request.form).map_err(malformed)?;
        self.store(request, StoredChange::EditSettings(service, edit))
            .await?;
        Ok(NacosHttpResult::ok())
    }

    /// Removes the settings of a service that has no instances. An operator whose key cannot see the
    /// instances removes them regardless.
    pub(super) async fn remove_service(
        &self,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        if let Ok(grant) = self.authorize_form(request, Permission::Publish)
            && self.has_instances(&grant).await?
        {
            return Err(malformed(
                "the service still has instances; deregister them first",
            ));
        }
        let service = NacosService::from_form(request.form)?.id();
        self.store(request, StoredChange::RemoveSettings(service))
            .await?;
        Ok(NacosHttpResult::ok())
    }

    async fn has_instances(&self, grant: &Grant) -> Result<bool, Refusal> {
        match self.gateway.instances_of(grant, None).await {
            Err(refusal) if refusal.kind == RefusalKind::TooLarge => Ok(true),
            listed => Ok(!listed?.is_empty()),
        }
    }
}
