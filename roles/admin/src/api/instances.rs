//! Lists the instances of a service, and sets, lifts and lists their overrides.

use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::admin_api::instances::{Failover, FailoverList, InstanceOverride, OverrideList};
use rollcall_base::http::instances::{instances_response, parse_override_change};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangedService};
use rollcall_core::access::{Caller, Protocol};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::AdminRole;
use rollcall_meta_core::overrides::{self as stored_overrides, Author, OverrideChange};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::message;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::refusal::RefusalKind;

use super::ApiCall;
use crate::auth::member::{PUBLISH_DENIED, check_addresses};
use crate::node::AdminNode;
use crate::operations::overrides;
use crate::peer_query::ServiceScope;
use crate::queries::failovers;

const NOT_OWN: ApiError = ApiError::Forbidden {
    why: message!(
        "instance_not_own",
        "permission denied: only an operator can change an instance that another access key has registered (unless a role lets both keys publish its service), pin an override, or change a pinned one"
    ),
};

/// What to do with the override of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverrideAction {
    /// Changes the fields in a JSON body.
    Set,
    /// Changes the fields in a form of the console.
    SetFromForm,
    Lift,
}

/// The service that the parameters `service`, `namespace` or `instanceId`, and `group` name.
pub fn service(params: &Params) -> Result<DataInfoId, ApiError> {
    match params.raw("service").unwrap_or_default() {
        "" => Err(ApiError::missing("service")),
        name => Ok(DataInfoId::new(name, params.instance_id()?, params.group()?)),
    }
}

/// The parameter `address`.
pub fn address(params: &Params) -> Result<InstanceAddress, ApiError> {
    let address = params.required("address")?.parse();
    address.map_err(|why| ApiError::Invalid { why })
}

/// `GET /api/instances?service=&group=&instanceId=`: all instances, including disabled ones.
pub async fn list(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let service = service(&call.params)?;
    check_addresses(node, &service)?;
    let instances = overrides::instances_of(node, &service, None).await?;
    Ok(instances_response(&instances))
}

/// `GET /api/instances/remote?service=&group=&instanceId=`: the instances of a failover.
pub async fn list_remote(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let service = service(&call.params)?;
    check_addresses(node, &service)?;
    let remote = failovers::of_service(node, &service).await;
    let failovers = remote.iter().map(|it| Failover {
        service: service.data_id().to_owned(),
        instance_id: service.instance_id().to_owned(),
        group: service.group().to_owned(),
        center: it.center.to_string(),
        instances: it.instances.iter().map(Into::into).collect(),
    });
    Ok(reply::json(&FailoverList { failovers: failovers.collect() }))
}

/// The ids of all overrides in a scope, by service name and address.
pub fn sorted_overrides<'a>(
    meta: &'a MetaState,
    scope: Option<&Arc<ServiceScope>>,
) -> Vec<&'a DataInfoId> {
    let mut all = Vec::from_iter(stored_overrides::sorted_ids(meta));
    if let Some(scope) = scope {
        all.retain(|id| {
            stored_overrides::target(id).is_some_and(|(it, _)| scope.sees_addresses(&it))
        });
    }
    all
}

/// `GET /api/instances/overrides`: the overrides of the services that the parameters select.
pub async fn list_overrides(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let params = &call.params;
    let named = params.raw("service").map(|_| service(params)).transpose()?;
    let (instance_id, group) = (params.instance_id()?, params.group()?);
    let mut rows = Vec::new();
    let meta = node.meta();
    let ids = sorted_overrides(&meta, node.scope());
    for (service, address, stored) in ids.iter().filter_map(|id| stored_overrides::find(&meta, id))
    {
        let is_in_scope = ["", service.instance_id()].contains(&instance_id)
            && ["", service.group()].contains(&group);
        if !named.as_ref().map_or(is_in_scope, |it| *it == service) {
            continue;
        }
        rows.extend(stored.entries().iter().map(|entry| InstanceOverride {
            service: service.data_id().to_owned(),
            instance_id: service.instance_id().to_owned(),
            group: service.group().to_owned(),
            address: address.to_string(),
            enabled: entry.edits.enabled,
            weight: entry.edits.weight,
            metadata: entry.edits.metadata.clone(),
            pinned: entry.is_pinned,
            author: match &entry.author {
                Author::Key { name, .. }
                    if node.scope().is_some() && **name != *call.credential =>
                {
                    "another key".to_owned()
                }
                author => author.to_string(),
            },
        }));
    }
    Ok(reply::json(&OverrideList { overrides: rows }))
}

/// `POST /api/instances/override` and `/api/instances/lift`, with `?service=&group=&instanceId=&address=`.
pub async fn change(
    node: &Rc<dyn AdminNode>,
    call: &ApiCall,
    action: OverrideAction,
) -> Result<HttpResponse, ApiError> {
    let (service, address) = (service(&call.params)?, address(&call.params)?);
    let change = match action {
        OverrideAction::Set => {
            parse_override_change(&call.request.body).map_err(|why| ApiError::Invalid { why })?
        }
        OverrideAction::SetFromForm => {
            change_from_form(&Params::from_form(call.headers(), &call.request.body)?)?
        }
        OverrideAction::Lift => OverrideChange { lift: true, ..OverrideChange::default() },
    };
    let caller = caller(call, &service)?;
    // A publisher may change an instance that it may not see.
    let node = node.unscoped().unwrap_or(node);
    let changed = overrides::change(node, &caller, &call.caller, &service, &address, &change);
    let mut response = match changed.await {
        Ok(_) => reply::success(),
        Err(refusal) if refusal.kind == RefusalKind::NotFound => reply::refused(message!(
            "about_instance",
            "{address} of {service}: {refusal}",
            address,
            service,
            refusal = refusal.message
        )),
        Err(refusal) if refusal.kind == RefusalKind::Denied => return Err(NOT_OWN),
        Err(refusal) => return Err(refusal.into()),
    };
    response.extensions_mut().insert(ChangedService(service));
    Ok(response)
}

/// Who changes an instance: an operator, or a key that is checked as on the client ports.
fn caller(call: &ApiCall, service: &DataInfoId) -> Result<Caller, ApiError> {
    let peer = call.request.peer;
    if call.admin_role >= AdminRole::Operate {
        return Ok(Caller { is_operator: true, ..Caller::anonymous(peer, Protocol::Admin) });
    }
    let member = call.member.as_ref().filter(|it| it.services.may_publish(service));
    let principal = member.ok_or(PUBLISH_DENIED)?.principal.clone();
    overrides::check_client(&call.node.meta(), peer.ip()).map_err(|_| ApiError::Forbidden {
        why: message!(
            "publishing_disabled",
            "permission denied: an operator has disabled publishing from your address"
        ),
    })?;
    Ok(Caller::new(Some(principal), peer, Protocol::Admin))
}

/// The change of a console form, which sets or removes one metadata entry at a time.
fn change_from_form(form: &Params) -> Result<OverrideChange, ApiError> {
    let value = form.raw("value").unwrap_or_default();
    let set = form.raw("key").map(|key| (key.to_owned(), Some(value.to_owned())));
    let removed = form.raw("remove").map(|key| (key.to_owned(), None));
    Ok(OverrideChange {
        enabled: form.boolean("enabled")?,
        weight: form.decimal("weight")?,
        metadata: set.into_iter().chain(removed).collect(),
        pinned: form.boolean("pinned")?,
        ..OverrideChange::default()
    })
}
