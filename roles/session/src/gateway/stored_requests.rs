//! Reads and writes of persistent instances and service settings, from any core. The control
//! executor carries them out.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::HeaderMap;
use rollcall_base::runtime::messages::{ControlRequest, ControlResponse, StoreRequest};
use rollcall_core::auth::Permission;
use rollcall_core::gateway::stored::StoredChange;
use rollcall_core::gateway::{Caller, Grant, Refusal, RefusalKind};
use rollcall_core::gateway_table::Reply;
use rollcall_core::limits;
use rollcall_core::protocol::instance_text::InstanceAddress;
use rollcall_core::protocol::nacos::Instance;
use rollcall_io::executor::rt;

use super::Gateway;
use super::control::no_response;

impl Gateway {
    /// Whether a request comes from this node's host, and not through a proxy on it.
    pub(crate) fn is_local(&self, headers: &HeaderMap, peer: SocketAddr) -> bool {
        self.access.is_local(headers, peer)
    }

    /// Authorizes and commits a change. `is_local` says whether the caller is on this node's host.
    pub(crate) async fn store(
        &self,
        caller: &Caller,
        is_local: bool,
        change: StoredChange,
    ) -> Result<(), Refusal> {
        // An instance is listed by the permission of its key, which an operator needs too.
        let is_exempt = caller.is_operator && !matches!(change, StoredChange::Register(_));
        match self.authorize(caller, Permission::Publish, &change.service()) {
            Err(refusal) if !is_exempt || refusal.kind != RefusalKind::Denied => {
                return Err(refusal);
            }
            _ => change.check_size()?,
        }
        let mut caller = caller.clone();
        // The holder of a removed key does not own what a later key of that name stores.
        if self.owner_tag(&caller).is_none() {
            caller.principal = None;
        }
        let client = caller.peer.ip();
        let awaited = change.clone();
        let grant = self.authorize(&caller, Permission::Publish, &change.service());
        let request = ControlRequest::Store(Box::new(StoreRequest {
            caller,
            is_local,
            change,
        }));
        match self.control.write(client, request).await? {
            ControlResponse::Store(stored) => stored?,
            _ => return Err(no_response()),
        }
        if let Ok(grant) = grant {
            let listed = self.await_listing(&grant, &awaited);
            // The change is stored, so it takes effect even if this takes too long.
            rt::timeout(limits::READ_BARRIER_TIMEOUT, listed).await;
            let service = grant.service().clone();
            self.call(|table, call| table.note_write(service, call, Reply::Done))
                .await?;
        }
        Ok(())
    }

    /// Waits until the owner has a stored change. The instance's home, which may be any node, sends it.
    async fn await_listing(&self, grant: &Grant, change: &StoredChange) -> Option<()> {
        let (StoredChange::Register(named)
        | StoredChange::Deregister(named)
        | StoredChange::Edit(named, _)) = change
        else {
            return None;
        };
        let address = InstanceAddress::new(&named.instance.ip, named.instance.port)?;
        let acts_on_all =
            grant.caller().is_operator && !matches!(change, StoredChange::Register(_));
        let mut pause = Duration::from_millis(2);
        loop {
            let listed = self.instances_of(grant, Some(address.clone())).await.ok()?;
            let own = listed
                .iter()
                .filter(|it| acts_on_all || it.register_id.owner_tag() == grant.owner_tag());
            let own = own.filter_map(|it| Instance::parse(&it.published));
            if is_applied(change, own.filter(|it| !it.ephemeral)) {
                return Some(());
            }
            rt::sleep(pause).await;
            pause *= 2;
        }
    }
}

/// Whether the persistent instances that are listed at the address of a change show it.
fn is_applied(change: &StoredChange, mut listed: impl Iterator<Item = Instance>) -> bool {
    // Probes decide the health of a registration.
    let text_of = |it: Instance| {
        Instance {
            healthy: true,
            ..it
        }
        .to_string()
    };
    match change {
        StoredChange::Register(it) => listed
            .map(text_of)
            .eq(Instance::parse(&it.instance.to_string()).map(text_of)),
        StoredChange::Edit(_, edit) => {
            listed.all(|it| edit.healthy.is_none_or(|healthy| it.healthy == healthy))
        }
        _ => listed.next().is_none(),
    }
}
