//! The memory of subscriptions and lookups. Publishers may fill the whole budget, and a consumer must
//! still be able to start.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::{BudgetShare, MemoryBudget, MemoryCharge};

/// A share that a full node refuses only if the shares of its kind take half of the budget.
#[derive(Debug, Default)]
pub struct ConsumerShare {
    share: BudgetShare,
    of_kind: MemoryCharge,
}

impl ConsumerShare {
    /// A share for the subscriptions of one core.
    pub fn for_subscriptions(node: &Arc<MemoryBudget>) -> Self {
        Self { share: node.share(), of_kind: node.charge_to(&node.subscribed) }
    }

    /// A share for the lists that one core gets from other nodes.
    pub fn for_remote_lists(node: &Arc<MemoryBudget>) -> Self {
        Self { share: node.share(), of_kind: node.remote_lists_counter() }
    }

    /// The node's budget in bytes.
    pub fn limit(&self) -> usize {
        self.share.limit()
    }

    /// The bytes that this core uses.
    pub fn used(&self) -> usize {
        self.share.used()
    }

    /// Whether these bytes fit the budget, or the memory that is guaranteed to consumers.
    #[inline]
    pub fn has_room(&mut self, bytes: usize) -> bool {
        self.share.has_room(bytes) || self.is_guaranteed(bytes)
    }

    /// Whether the node may watch another list, whose size is not known yet. The lists that it stores are
    /// bounded already. All others together may be as large, so it can serve a full node of its own size.
    pub fn has_room_for_list(&self) -> bool {
        let node = &self.share.node;
        !node.is_full() || self.is_guaranteed(0) && node.remote_list_bytes() <= node.limit
    }

    /// See [`BudgetShare::replace`].
    #[inline]
    pub fn replace(&mut self, former: usize, bytes: usize) {
        self.share.replace(former, bytes);
        self.of_kind.set(self.share.used());
    }

    fn is_guaranteed(&self, bytes: usize) -> bool {
        self.of_kind.total.load(Relaxed) + bytes <= self.limit() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_consumers_hold_stops_further_lists() {
        let node = MemoryBudget::new(1_000);
        let [one, mut other] = [(); 2].map(|()| ConsumerShare::for_subscriptions(&node));
        let (mut stored, mut lists) = (node.charge(), node.remote_lists_counter());
        stored.set(5_000);

        for (subscribed, watched, has_room) in
            [(500, 1_000, true), (501, 0, false), (0, 1_001, false)]
        {
            other.replace(other.used(), subscribed);
            lists.set(watched);

            assert_eq!(one.has_room_for_list(), has_room);
        }
    }
}
