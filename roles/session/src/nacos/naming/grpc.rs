//! Maps the gRPC calls of the naming service onto the gateway.

use std::ops::Deref;

use hyper::HeaderMap;
use rollcall_core::access::{Caller, Grant};
use rollcall_core::persistent::PersistentUpdate;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::nacos::request::RequestedService;
use rollcall_protocol::nacos::{Instance, NacosService, PersistentInstance};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::NamingHandler;
use crate::gateway::{self, GrpcCall, GrpcClient, GrpcStream, ResponseKind, Table};

impl NamingHandler {
    /// Sets the client's ephemeral instances of a service, or deregisters the one in `removed`.
    pub(in crate::nacos) fn publish(
        &self,
        stream: GrpcStream,
        kind: ResponseKind,
        caller: &Caller,
        service: &RequestedService<'_>,
        instances: &[Instance],
        removed: Option<&Instance>,
    ) {
        let id = stream.client.id();
        let is_single = matches!(kind, ResponseKind::Published { is_batch: false, .. });
        let grant = self.authorize_registration(id, caller, Permission::Publish, service);
        let checked = self.check_registration(service, instances, is_single);
        let grant = grant.and_then(|grant| checked.map(|()| grant));
        self.submit(stream, kind, grant, |table, grant, call| match removed {
            Some(instance) => table.deregister(id, grant, instance, call),
            None => table.set_instances(id, grant, instances, call),
        });
    }

    pub(in crate::nacos) async fn persist(
        &self,
        connection: &GrpcClient,
        caller: &Caller,
        persistent: PersistentInstance,
        is_removal: bool,
    ) -> Result<(), Refusal> {
        if !is_removal {
            let instances = std::slice::from_ref(&persistent.instance);
            self.check_registration(&persistent.service, instances, false)?;
        }
        let change = match is_removal {
            true => PersistentUpdate::Deregister(persistent),
            false => PersistentUpdate::Register(persistent),
        };
        let is_local = !connection.is_forwarded.get()
            && self.shared.auth.policy.is_local(&HeaderMap::new(), caller.peer);
        self.shared.instances.store(caller, is_local, change).await
    }

    pub(in crate::nacos) fn subscribe(
        &self,
        stream: GrpcStream,
        caller: &Caller,
        service: &RequestedService<'_>,
        clusters: &str,
        subscribes: bool,
    ) {
        let grant =
            self.authorize_registration(stream.client.id(), caller, Permission::Subscribe, service);
        let id = stream.client.id();
        let filter = self.instance_filter(clusters, false, false);
        if subscribes {
            return self.submit(stream, ResponseKind::Subscribed, grant, |table, grant, call| {
                table.subscribe(id, grant, filter, call)
            });
        }
        let service = self.id_of(service);
        self.gateway.update_untimed(|table| table.unsubscribe(id, &service, clusters));
        self.submit(
            stream,
            ResponseKind::Unsubscribed(service, filter.clone()),
            grant,
            |table, grant, call| table.query(id, grant, filter, call),
        );
    }

    pub(in crate::nacos) fn query(
        &self,
        stream: GrpcStream,
        caller: &Caller,
        service: &RequestedService<'_>,
        clusters: &str,
        only_healthy: bool,
    ) {
        let id = stream.client.id();
        let grant = self.authorize(caller, Permission::Subscribe, service);
        let filter = self.instance_filter(clusters, only_healthy, false);
        self.submit(stream, ResponseKind::Queried, grant, |table, grant, call| {
            table.query(id, grant, filter, call)
        });
    }

    /// Like [`Self::authorize`], for what an SDK keeps even if it is denied. The client is made to
    /// register again once it has the permission.
    pub(super) fn authorize_registration(
        &self,
        id: ConnectId,
        caller: &Caller,
        permission: Permission,
        service: &NacosService<impl Deref<Target = str>>,
    ) -> Result<Grant, Refusal> {
        let grant = self.authorize(caller, permission, service);
        if grant.as_ref().is_err_and(|it| it.kind == RefusalKind::Denied) {
            let service = self.id_of(service);
            self.gateway.update_untimed(|table| table.on_denied(id, caller, permission, &service));
        }
        grant
    }

    /// Hands an authorized call to the table.
    fn submit(
        &self,
        stream: GrpcStream,
        kind: ResponseKind,
        grant: Result<Grant, Refusal>,
        begin: impl FnOnce(&mut Table, &Grant, gateway::Call),
    ) {
        let call = gateway::Call::Grpc(GrpcCall(stream, kind));
        match grant {
            Ok(grant) => self.gateway.update_untimed(|table| begin(table, &grant, call)),
            Err(refusal) => self.gateway.respond(call, Err(refusal)),
        }
    }
}
