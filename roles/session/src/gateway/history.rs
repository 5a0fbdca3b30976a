//! The history of one service for a client that may subscribe to it.

use rollcall_base::messages::control::SearchHistory;
use rollcall_cluster::history::HistoryFilter;
use rollcall_core::access::Grant;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Gateway;

impl Gateway {
    /// The entries of the grant's service that the filter selects, as the JSON of the API.
    pub(crate) async fn history_of(
        &self,
        grant: &Grant,
        filter: HistoryFilter,
    ) -> Result<String, Refusal> {
        // Entries do not show which protocol registered them.
        if self.visibility.is_isolated {
            let message =
                "[nacos] shares_services is false, so only the admin API serves the history";
            return Err(Refusal::new(RefusalKind::Denied, message));
        }
        let request = SearchHistory(Box::new(filter.with_service(grant.service())));
        let json = self.control.read(grant.caller().peer.ip(), request).await?;
        json.map_err(|why| Refusal::new(RefusalKind::Unavailable, why))
    }
}
