//! The credentials that stand behind a lease. The owner ends it when they lose the permission to publish.

use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_cluster::lease::{Credential, LeaseCall, LeaseCaller};
use rollcall_meta_core::auth::{Permission, Proof};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::placeholder;

use crate::access::{Caller, Guard, KeyChange, Principal, Protocol};

impl From<&Principal> for Credential {
    fn from(principal: &Principal) -> Self {
        let Principal { name, generation, proof } = principal.clone();
        Self { name, generation, proof }
    }
}

impl From<&Credential> for Principal {
    fn from(credential: &Credential) -> Self {
        let Credential { name, generation, proof } = credential.clone();
        Self { name, generation, proof }
    }
}

impl From<&Caller> for LeaseCaller {
    fn from(caller: &Caller) -> Self {
        Self {
            principal: caller.principal.as_ref().map(Credential::from),
            login: caller.login.as_deref().map(Credential::from),
            is_operator: caller.is_operator,
        }
    }
}

/// Whether a change of the keys takes a service from a caller. The owner may get a key later than the session that has
/// authorized a request, so it is not enough that the current keys deny it.
pub(crate) fn is_ended_by(
    change: &KeyChange,
    caller: &LeaseCaller,
    peer: SocketAddr,
    service: &DataInfoId,
) -> bool {
    let caller = Caller {
        login: caller.login.as_ref().map(|login| Arc::new(login.into())),
        is_operator: caller.is_operator,
        ..Caller::new(caller.principal.as_ref().map(Principal::from), peer, Protocol::NacosHttp)
    };
    let allows = |guard: &Guard| guard.authorize(&caller, Permission::Publish, service).is_ok();
    !allows(&change.after) && allows(&change.before)
}

/// Lets the credentials of a heartbeat stand behind a lease. Returns whether that has changed anything.
pub(crate) fn adopt_credentials(holder: &mut LeaseCaller, heartbeat: &LeaseCaller) -> bool {
    match (&mut holder.principal, &heartbeat.principal) {
        (None, principal) => {
            let login = principal.as_ref().or(heartbeat.login.as_ref());
            let is_new = login.is_some() && login != holder.login.as_ref();
            if is_new {
                holder.login = login.cloned();
            }
            is_new
        }
        (Some(owner), Some(later)) => {
            let is_new = later.proof != owner.proof
                && later.proof != Proof::Lasting
                && later.name == owner.name
                && owner.generation.is_some();
            if is_new {
                owner.proof = later.proof;
            }
            is_new
        }
        (Some(_), None) => false,
    }
}

/// Whether the sender of a call has registered a lease before its key existed.
pub(crate) fn has_login_of(holder: &LeaseCaller, call: &LeaseCall) -> bool {
    let both = holder.login.as_ref().zip(call.caller.principal.as_ref());
    both.is_some_and(|(login, principal)| login.name == principal.name)
}

/// Whether the caller may keep placeholders. One address sends those of all hosts.
pub(crate) fn is_importer(caller: &LeaseCaller) -> bool {
    caller.is_operator || caller.principal.as_ref().is_some_and(|it| &*it.name == placeholder::KEY)
}
