//! Reads and writes of persistent instances and service settings, from any core. The control
//! executor carries them out.

use std::net::SocketAddr;

use hyper::HeaderMap;
use rollcall_base::messages::StoreRequest;
use rollcall_base::messages::control::WriteStored;
use rollcall_core::access::Caller;
use rollcall_core::persistent::StoredChange;
use rollcall_core::virtual_connections::Reply;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Gateway;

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
        let service = change.service();
        let request = WriteStored(Box::new(StoreRequest { caller, is_local, change }));
        self.control.write(client, request).await??;
        self.call(|table, call| table.note_write(service, call, Reply::Done)).await?;
        Ok(())
    }
}
