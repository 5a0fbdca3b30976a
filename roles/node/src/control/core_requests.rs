//! Serves the requests that a data core cannot answer alone, because they need other cores or other
//! nodes.

use std::pin::Pin;
use std::rc::Rc;

use rollcall_admin::config_store::ConfigNode;
use rollcall_admin::config_store::clients::ClientEditor;
use rollcall_admin::operations::{dns_names, history, overrides, settings};
use rollcall_admin::queries::scan::name_changes;
use rollcall_admin::{AdminNode, QueryError, catalog, cluster_listens, readiness};
use rollcall_base::messages::{
    ClientConfigWrite, ControlRequest, ControlResponse, OverrideRequest,
};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Control;

/// Gives `None` if no response is available.
type PendingResponse = Pin<Box<dyn Future<Output = Option<ControlResponse>>>>;

/// Boxes the future of one response. A single future for all kinds of request would allocate 4 KB for each.
macro_rules! boxed {
    ($response:expr) => {
        Box::pin(async move { Some($response) })
    };
}

impl Control {
    /// Serves one request.
    pub(super) fn on_core_request(self: Rc<Self>, request: ControlRequest) -> PendingResponse {
        match request {
            ControlRequest::ListServices(of, needed, respond) => boxed!(respond(
                catalog::group_names(Rc::clone(&self) as _, &self.remote_names, of, needed).await?
            )),
            ControlRequest::FollowNames(follow, respond) => {
                boxed!(respond(name_changes::follow(&*self, follow).await?))
            }
            ControlRequest::ListNames(instance_id, respond) => {
                boxed!(respond(name_changes::all(&*self, &instance_id).await?))
            }
            ControlRequest::AskCatalog(request, respond) => {
                boxed!(respond(catalog::answer(self, &request).await))
            }
            ControlRequest::ResolveNames(names, respond) => boxed!(respond(
                dns_names::resolve(Rc::clone(&self) as _, &self.remote_names, names).await?
            )),
            ControlRequest::SeekRemoteLists(sought, respond) => {
                boxed!(respond(self.remote_names.seek(Rc::clone(&self) as _, sought).await))
            }
            ControlRequest::WritePersistent(request, respond) => {
                boxed!(respond(self.store(*request).await))
            }
            ControlRequest::WriteConfig(request, respond) => boxed!({
                let ClientConfigWrite { client, command, kept, memory: _memory } = *request;
                respond(ClientEditor::new(self, client).write(command, kept).await)
            }),
            ControlRequest::ImportConfigs(client, entries, on_conflict, respond) => {
                boxed!(respond(ClientEditor::new(self, *client).import(entries, on_conflict).await))
            }
            ControlRequest::RemoveConfigs(client, keys, respond) => {
                boxed!(respond(ClientEditor::new(self, *client).remove(keys).await))
            }
            ControlRequest::ListConfigListens(selection, respond) => {
                boxed!(respond(cluster_listens(&*self, &selection).await))
            }
            ControlRequest::ListConfigVersions(query, respond) => {
                boxed!(respond(self.config_versions(*query).await.map_err(unavailable)))
            }
            ControlRequest::ReadConfigVersion(id, respond) => boxed!(respond(
                self.config_version(id).await.map(|it| it.map(Box::new)).map_err(unavailable)
            )),
            ControlRequest::FindNeverStored(keys, respond) => boxed!({
                let found = Rc::clone(&self.settings).read_history(move |it| it.never_stored(keys));
                respond(found.await.map_err(unavailable))
            }),
            ControlRequest::FindClusterPorts(respond) => {
                boxed!(respond(self.cluster_ports().await))
            }
            ControlRequest::ChangeOverride(request, respond) => boxed!({
                let OverrideRequest { caller, service, address, change } = &*request;
                let node: Rc<dyn AdminNode> = self;
                let changed = overrides::change_for_client(&node, caller, service, address, change);
                respond(changed.await)
            }),
            ControlRequest::ListInstances(service, address, respond) => {
                boxed!(respond(overrides::instances_of(&*self, &service, address.as_ref()).await))
            }
            ControlRequest::SearchHistory(filter, respond) => boxed!(respond(
                history::json_for_client(&*self, *filter).await.map_err(String::from)
            )),
            ControlRequest::CatchUp(respond) => boxed!({
                settings::catch_up(&*self).await.ok()?;
                respond(())
            }),
            ControlRequest::CheckReadiness(respond) => boxed!(respond(readiness(&*self))),
        }
    }
}

fn unavailable(error: QueryError) -> Refusal {
    Refusal::new(RefusalKind::Unavailable, error.to_string())
}
