//! The leases of the HTTP front ends.

use rollcall_core::access::Caller;
use rollcall_core::leases::{LeaseReply, LeaseRequest};
use rollcall_core::virtual_connections::Reply;
use rollcall_protocol::refusal::Refusal;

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
