//! Passes the events of gateway connections to the engine, which the Bolt front end owns.

use rollcall_core::model::names::ConnectId;
use rollcall_core::session::Event;
use rollcall_core::session::response::ReplyTo;
use rollcall_io::net::FrameService;

use super::{Bolt, ClientHandler};
use crate::gateway::GatewayEvent;

impl ClientHandler {
    /// Hands an event to the engine. A request that lacks credit is returned, to be offered again
    /// when the session resumes the connection.
    pub fn on_gateway_event(
        &mut self,
        connect_id: ConnectId,
        event: GatewayEvent,
    ) -> Result<(), GatewayEvent> {
        match event {
            GatewayEvent::Opened { peer, local } => {
                FrameService::<Bolt>::opened(self, connect_id, peer, local);
            }
            GatewayEvent::Request { number, request } => {
                if let Some(service) = request.data_info_id()
                    && !self.engine.admit(connect_id, service)
                {
                    return Err(GatewayEvent::Request { number, request });
                }
                let reply_to = ReplyTo::from_id(number);
                self.engine.enqueue(Event::Request {
                    connect_id,
                    reply_to,
                    request,
                });
            }
            GatewayEvent::Acknowledged {
                number,
                is_accepted,
            } => self.engine.enqueue(Event::Acknowledged {
                connect_id,
                request_id: number,
                is_delivered: is_accepted,
            }),
            GatewayEvent::Cause(service, hint) => self.engine.enqueue(Event::Cause(service, hint)),
            GatewayEvent::Sent(number) => FrameService::<Bolt>::sent(self, connect_id, number),
            GatewayEvent::Writable => FrameService::<Bolt>::writable(self, connect_id),
            GatewayEvent::Closed(ended_by) => {
                FrameService::<Bolt>::closed(self, connect_id, ended_by)
            }
        }
        Ok(())
    }
}
