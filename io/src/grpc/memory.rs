//! Keeps the messages of gRPC connections within the server's own limits and the budget of the core.
//! The connection table charges its buffers to that budget by itself.

use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::grpc::{self, GrpcConnection, HeldBytes, Http2Error};
use rollcall_protocol::model::names::ConnectId;

use super::{Closing, GrpcServer, GrpcService};
use crate::buffer_budget::{BufferKind, BufferUse};

impl<S: GrpcService> GrpcServer<S> {
    /// Applies the server's own limit. It goes an eighth below the limit, because finding the
    /// holders takes a pass over all connections.
    #[inline]
    pub(super) fn limit(&mut self, kind: BufferKind) {
        let limit = match kind {
            BufferKind::Unsent => self.unsent_bytes_max,
            BufferKind::Partial => self.partial_bytes_max,
        };
        if self.all_bytes(kind) > limit {
            let holders = self.holders(kind);
            self.evict(kind, holders, |it| it.all_bytes(kind) > limit - limit / 8);
        }
    }

    /// Returns whether a review may be due.
    #[inline]
    pub(super) fn charge(&self) -> bool {
        self.account.charge(BufferUse {
            unsent: self.message_bytes(BufferKind::Unsent),
            partial: self.message_bytes(BufferKind::Partial),
        })
    }

    /// Frees what the budget of the core requires.
    #[cold]
    pub(super) fn review(&mut self, kind: BufferKind) {
        if !self.account.is_review_due(kind) {
            return;
        }
        let now = self.clients.now;
        let timeout = match kind {
            BufferKind::Unsent => limits::WRITE_STALL_MAX,
            BufferKind::Partial => limits::FRAME_DEADLINE,
        };
        let stall = |held: &HeldBytes| (now + timeout).since(held.deadline);
        let mut holders = self.holders(kind);
        let stalls = holders.iter().map(|(held, _)| stall(held));
        let longest = stalls.fold(Duration::ZERO, Duration::max);
        if let Some(eviction) = self.account.review(kind, now, longest) {
            holders.retain(|(held, _)| stall(held) >= eviction.stall_min);
            self.evict(kind, holders, |it| it.message_bytes(kind) > eviction.keep_bytes);
            self.charge();
        }
    }

    #[inline]
    fn message_bytes(&self, kind: BufferKind) -> usize {
        match kind {
            BufferKind::Unsent => self.clients.memory.unsent_bytes(),
            BufferKind::Partial => self.clients.memory.received_bytes(),
        }
    }

    #[inline]
    fn all_bytes(&self, kind: BufferKind) -> usize {
        let table_bytes = match kind {
            BufferKind::Unsent => self.net.unsent_bytes(),
            BufferKind::Partial => self.net.partial_bytes(),
        };
        table_bytes + self.message_bytes(kind)
    }

    fn holders(&self, kind: BufferKind) -> Vec<(HeldBytes, ConnectId)> {
        let held = match kind {
            BufferKind::Unsent => GrpcConnection::unsent,
            BufferKind::Partial => GrpcConnection::incomplete,
        };
        let clients = self.clients.open.iter().flatten();
        let holders = clients.filter_map(|client| Some((held(&client.http2)?, client.id)));
        holders.collect()
    }

    /// Closes slow readers, or refuses incomplete requests, for as long as `is_over` holds.
    #[cold]
    fn evict(
        &mut self,
        kind: BufferKind,
        holders: Vec<(HeldBytes, ConnectId)>,
        is_over: impl Fn(&Self) -> bool,
    ) {
        let now = self.clients.now;
        for id in grpc::eviction_order(holders) {
            if !is_over(self) {
                return;
            }
            self.with_client(id, |client, out| match kind {
                BufferKind::Unsent => Err(Closing::Error(Http2Error::Unread)),
                BufferKind::Partial => {
                    client.handle(out, |http2, out| http2.refuse_incomplete(now, out))
                }
            });
        }
    }
}
