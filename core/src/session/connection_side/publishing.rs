//! Turns the requests about publishers into messages for the home core of their service.

use std::sync::Arc;

use rollcall_cluster::history::Cause;
use rollcall_meta_core::RegistrationSide;
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::model::publisher::{Precedence, Publisher};

use super::index::ConnectionIndex;
use super::{ConnectionSide, HomeMessage};
use crate::limits;
use crate::session::context::SessionContext;
use crate::session::core_message::{BatchCall, RequestOrigin, ServiceRefusal, ToHome};
use crate::session::refusal::RefusalReason;
use crate::session::request::{BatchInstance, BatchRequest, RegistrationInfo};
use crate::session::response::{ClientResponse, RegistrationKind};

impl ConnectionSide {
    /// Builds the publisher record for the home core. Returns the response instead if the request
    /// ends here.
    #[inline]
    pub(super) fn on_publish(
        &mut self,
        now: Now,
        context: &mut SessionContext,
        index: ConnectionIndex,
        mut origin: RequestOrigin,
        info: RegistrationInfo,
        boxes: Boxes,
    ) -> Result<HomeMessage, ClientResponse> {
        let home = context.identity.home(&info.data_info_id);
        let connection = self.connections.get_mut(index);
        // Also for a blocked client: the application identifies it when it is enabled again.
        connection.remember_app(&info.app);
        connection.remember_zone(&info.zone);
        if !context.is_allowed(RegistrationSide::Publisher, connection.peer.ip(), &info.app) {
            return Err(ClientResponse::registered(
                RegistrationKind::Publisher,
                info.register_id,
                info.version,
                &mut context.stats,
            ));
        }
        if boxes.bytes().len() > limits::PUBLISHER_BYTES_MAX {
            return Err(self.refuse_too_large(context, origin, info));
        }
        connection.remember_home(home);
        origin.credit += u16::try_from(boxes.bytes().len() / limits::CREDIT_BYTES).unwrap_or(0);
        let publisher = Arc::new(Publisher {
            precedence: precedence(&info, connection.stamp),
            register_id: info.register_id,
            holder: context.holder(origin.connect_id),
            zone: info.zone,
            app: info.app,
            address: connection.peer.into(),
            registered: Registered::new(now.wall_ms, info.lifetime),
            boxes,
        });
        let message = ToHome::Register { origin, data_info_id: info.data_info_id, publisher };
        Ok(self.charge(context, home, origin.credit, message))
    }

    /// Like [`Self::on_publish`], for a batch. That of a blocked client only removes instances.
    #[cold]
    pub(in crate::session) fn on_batch(
        &mut self,
        now: Now,
        context: &mut SessionContext,
        index: ConnectionIndex,
        mut origin: RequestOrigin,
        info: RegistrationInfo,
        batch: BatchRequest,
    ) -> Result<HomeMessage, ClientResponse> {
        let BatchRequest { mut instances, dropped } = batch;
        context.stats.requests_publish += origin.counted_requests();
        let home = context.identity.home(&info.data_info_id);
        let connection = self.connections.get_mut(index);
        connection.remember_app(&info.app);
        connection.remember_zone(&info.zone);
        if !context.is_allowed(RegistrationSide::Publisher, connection.peer.ip(), &info.app) {
            instances.clear();
        }
        let sizes = instances.iter().map(|instance| instance.boxes.bytes().len());
        if sizes.clone().any(|bytes| bytes > limits::PUBLISHER_BYTES_MAX) {
            return Err(self.refuse_too_large(context, origin, info));
        }
        connection.remember_home(home);
        origin.credit += u16::try_from(sizes.sum::<usize>() / limits::CREDIT_BYTES).unwrap_or(0);
        let instances = instances.into_iter().map(|BatchInstance { register_id, zone, boxes }| {
            Arc::new(Publisher {
                precedence: precedence(&info, connection.stamp),
                register_id,
                holder: context.holder(origin.connect_id),
                zone,
                app: info.app.clone(),
                address: connection.peer.into(),
                registered: Registered::new(now.wall_ms, info.lifetime),
                boxes,
            })
        });
        let instances = instances.collect();
        let call = BatchCall { origin, data_info_id: info.data_info_id, instances, dropped };
        self.progress.started += 1;
        Ok(self.charge(context, home, origin.credit, ToHome::Batch(Box::new(call))))
    }

    #[cold]
    fn refuse_too_large(
        &self,
        context: &mut SessionContext,
        origin: RequestOrigin,
        info: RegistrationInfo,
    ) -> ClientResponse {
        let refusal = RefusalReason::PublisherTooLarge { bytes_max: limits::PUBLISHER_BYTES_MAX };
        let refusal = ServiceRefusal::new(info.data_info_id, refusal);
        let refused =
            self.describe(origin.connect_id, RegistrationKind::Publisher, info.version, refusal);
        ClientResponse::refused(refused, &mut context.stats)
    }

    /// Builds the response to a request that only virtual connections make.
    pub(super) fn on_answered(
        &mut self,
        context: &mut SessionContext,
        connect_id: ConnectId,
        outcome: Result<(), Box<ServiceRefusal>>,
    ) -> ClientResponse {
        match outcome {
            Ok(()) => {
                context.stats.responses_success += 1;
                ClientResponse::BatchStored
            }
            Err(refusal) => {
                self.raise_stamp(connect_id, &refusal.refusal);
                let version = Precedence::LOWEST.version;
                let refused =
                    self.describe(connect_id, RegistrationKind::Publisher, version, *refusal);
                ClientResponse::refused(refused, &mut context.stats)
            }
        }
    }

    pub(super) fn on_unpublish(
        &mut self,
        context: &mut SessionContext,
        index: ConnectionIndex,
        origin: RequestOrigin,
        info: RegistrationInfo,
    ) -> HomeMessage {
        context.stats.requests_unpublish += origin.counted_requests();
        self.progress.started += 1;
        let home = context.identity.home(&info.data_info_id);
        let message = ToHome::Unregister {
            origin,
            precedence: precedence(&info, self.connections.get(index).stamp),
            data_info_id: info.data_info_id,
            register_id: info.register_id,
        };
        self.charge(context, home, origin.credit, message)
    }

    pub(in crate::session) fn on_withdraw(
        &mut self,
        context: &mut SessionContext,
        origin: RequestOrigin,
        info: RegistrationInfo,
        cause: Cause,
    ) -> HomeMessage {
        context.stats.requests_unpublish += origin.counted_requests();
        self.progress.started += 1;
        let home = context.identity.home(&info.data_info_id);
        let message = ToHome::Withdraw {
            cause,
            origin,
            data_info_id: info.data_info_id,
            register_id: info.register_id,
        };
        self.charge(context, home, origin.credit, message)
    }
}

fn precedence(info: &RegistrationInfo, stamp: u64) -> Precedence {
    Precedence { version: info.version, stamp, timestamp: info.timestamp }
}
