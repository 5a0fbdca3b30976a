//! Reports the keys of gateway connections, and what a change of the keys would take from them.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_core::access::cut_offs::{ClientAccess, key_names};
use rollcall_core::access::{Guard, Principal};
use rollcall_core::config_store::ListenerId;
use rollcall_protocol::model::names::{ConnectId, Name};

use super::{Gateway, GrpcClient};

impl Gateway {
    /// The names of a connection's keys. HTTP clients that share an address can have different ones.
    pub(crate) fn keys_of(&self, id: ConnectId, guard: &Guard) -> Vec<Name> {
        if let Some(connection) = self.grpc_client(id) {
            return key_names(guard, &principals(&connection));
        }
        let table = self.table();
        let names: BTreeSet<Name> =
            table.grants_of(id).flat_map(|it| key_names(guard, it.caller().principals())).collect();
        names.into_iter().collect()
    }

    /// Records in `client` what a connection would lose under the keys `after`.
    pub(crate) fn find_losses(&self, id: ConnectId, after: &Guard, client: &mut ClientAccess) {
        let (mut holders, mut login) = (BTreeSet::<Principal>::new(), None);
        if let Some(connection) = self.grpc_client(id) {
            holders.extend(principals(&connection));
            let identity = connection.identity.borrow();
            login = connection.login.borrow().gained_key(after, identity.principal()).map(Arc::new);
        }
        for grant in self.table().grants_of(id) {
            holders.extend(grant.caller().principals().cloned());
            client.check(grant, after, login.as_ref());
        }
        self.listener_table().check_access(ListenerId::Stream(id), after, login.as_ref(), client);
        client.principals.extend(holders.into_iter().chain(login.as_deref().cloned()));
    }
}

fn principals(connection: &GrpcClient) -> Vec<Principal> {
    let (identity, login) = (connection.identity.borrow(), connection.login.borrow());
    identity.principals().chain(login.provisional.as_deref()).cloned().collect()
}
