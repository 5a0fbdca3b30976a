//! The leases of the HTTP front ends, and the messages about them that the worker carries.

use rollcall_core::gateway::leases::{LeaseEvent, LeaseMessage, LeaseReply, LeaseRequest};
use rollcall_core::gateway::{Caller, Refusal};
use rollcall_core::virtual_connections::{LeaseRoute, Reply};

use super::Gateway;

impl Gateway {
    /// Authorizes a request, and has the home of its lease carry it out.
    pub(crate) async fn lease(
        &self,
        caller: &Caller,
        request: LeaseRequest,
    ) -> Result<LeaseReply, Refusal> {
        match self.call(|table, call| table.lease(caller, request, call)).await? {
            Reply::Lease(reply) => Ok(reply),
            Reply::Done | Reply::List(_) | Reply::Redated(..) => Ok(LeaseReply::Unknown),
        }
    }

    /// Passes an event to the lease machine.
    pub fn on_lease_event(&self, event: LeaseEvent) {
        self.update(|table| table.on_lease_event(event));
    }

    /// Whether renewals wait on this core, or for their homes.
    pub fn delays_renewals(&self) -> bool {
        self.table().delays_renewals()
    }

    /// Takes the messages that the worker must send.
    pub fn take_lease_messages(&self) -> Vec<(LeaseRoute, Box<LeaseMessage>)> {
        self.table.borrow_mut().take_lease_messages()
    }

    /// Records whether the node is isolated while other session nodes may be up.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.update(|table| table.set_cut_off(is_cut_off));
    }

    /// Refuses a repeated request while clients are asked to move.
    pub(crate) fn refuse_if_moving(&self) -> Result<(), Refusal> {
        self.update(|table| table.refuse_if_moving())
    }

    /// Refuses a renewal that the other nodes would miss.
    pub(crate) fn refuse_if_cut_off(&self) -> Result<(), Refusal> {
        self.table().refuse_if_cut_off()
    }

    /// Whether this node is cut off from its cluster.
    pub(crate) fn is_isolated(&self) -> bool {
        self.table().homes().is_isolated()
    }
}
