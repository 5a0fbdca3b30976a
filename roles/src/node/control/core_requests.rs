//! Serves the requests that a data core cannot answer alone, because they need other cores or other
//! nodes.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::meta::MetaCommand;
use rollcall_core::model::names::DataInfoId;
use rollcall_io::clock::Clock;

use super::Control;
use crate::admin;
use crate::runtime::messages::{Ask, AskResponse};
use crate::session::nacos::persistent;

impl Control {
    /// Serves one request. Returns `None` if no response is available.
    pub(super) async fn answer(self: Rc<Self>, ask: Ask) -> Option<AskResponse> {
        Some(match ask {
            Ask::Services(of) => AskResponse::Services(admin::service_names(self as _, of).await?),
            Ask::Named(sought) => {
                AskResponse::Named(admin::services_named(self as _, sought).await?)
            }
            Ask::Visit(home, visit) => {
                AskResponse::Visit(self.member.get()?.pass_on(home, visit).await?)
            }
            Ask::Store(client, id, value) => {
                AskResponse::Store(self.store_persistent(client, id, value).await)
            }
        })
    }

    /// Stores or removes a persistent Nacos instance, with a version above the stored one.
    async fn store_persistent(
        &self,
        client: IpAddr,
        id: DataInfoId,
        value: Option<Arc<str>>,
    ) -> Result<(), String> {
        let held = {
            let meta = self.settings.state();
            persistent::check(&meta, client, &id, value.as_deref())?;
            meta.provided(&id).map(|held| held.version)
        };
        let now = i64::try_from(Clock::now().wall_ms).unwrap_or(i64::MAX);
        let version = held.map_or(now, |held| now.max(held.saturating_add(1)));
        let command = match value {
            Some(value) => MetaCommand::Put {
                data_info_id: id,
                version,
                value,
            },
            None => MetaCommand::Remove {
                data_info_id: id,
                version,
            },
        };
        let proposed = admin::Node::propose(self, command).await;
        proposed.map(drop).map_err(|why| why.to_string())
    }
}
