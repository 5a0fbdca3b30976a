//! How the emergency controls apply to DNS clients. These share their subscriptions, so the session cannot
//! tell them apart.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rollcall_meta_core::MetaState;
use rollcall_meta_core::address_lists::AddressList;

/// The client addresses that operators have singled out.
#[derive(Clone, Debug, Default)]
pub struct DnsControls {
    blocked: BTreeSet<IpAddr>,
    resumed: BTreeSet<IpAddr>,
}

impl DnsControls {
    /// Reads them from the operator settings.
    pub fn from_settings(meta: &MetaState) -> Self {
        let disabled = meta.clients_off().filter(|it| it.client.subscribers).map(|it| it.client.ip);
        let blacklisted = meta.blacklist().subscribers.iter().copied();
        let blocked = BTreeSet::from_iter(disabled.chain(blacklisted));
        let resumed = AddressList::GrayOpen.read(meta).into_iter();
        let resumed =
            resumed.filter(|ip| meta.is_push_stopped() && !blocked.contains(ip)).collect();
        Self { blocked, resumed }
    }

    /// Whether a client is disabled or blacklisted, and gets no providers.
    #[inline]
    pub(super) fn is_blocked(&self, client: IpAddr) -> bool {
        !self.blocked.is_empty() && self.blocked.contains(&client.to_canonical())
    }

    /// Whether a client gets current lists although pushes are stopped.
    #[inline]
    pub fn is_resumed(&self, client: IpAddr) -> bool {
        !self.resumed.is_empty() && self.resumed.contains(&client.to_canonical())
    }

    /// The address of one such client, under which all of them subscribe.
    pub fn resumed_address(&self) -> Option<IpAddr> {
        self.resumed.first().copied()
    }
}
