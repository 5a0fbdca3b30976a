//! Maps the gRPC calls of the configuration service onto the config entries of the core.

use std::sync::Arc;
use std::time::Duration;

use rollcall_base::config_store::transfer::no_memory;
use rollcall_core::access::Caller;
use rollcall_core::config_store::ConfigOutcome;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_protocol::nacos::GrpcMessage;
use rollcall_protocol::nacos::config_store::response::{self, ConfigResponseKind};
use rollcall_protocol::nacos::config_store::{ConfigAction, ConfigName, ConfigRequest};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::{CONFLICT, ConfigStoreHandler, NOT_FOUND};
use crate::gateway::GrpcClient;

/// The Nacos error codes of a missing entry, and of a failed compare-and-set.
const NOT_FOUND_CODE: u16 = 300;
const FAILURE_CODE: u16 = 500;
/// How often a query checks whether its client has read the earlier responses, and the node has memory.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(2);

impl ConfigStoreHandler {
    /// Handles a call.
    pub(in crate::nacos) async fn on_call(
        &self,
        connection: &GrpcClient,
        caller: &Caller,
        request: ConfigRequest,
        request_id: &str,
    ) -> Result<GrpcMessage, Refusal> {
        let (configs, kind) = (&self.configs, ConfigResponseKind::of(&request.action));
        let tag = request.tag.as_str();
        let outcome = match request.action {
            ConfigAction::Query(name) => {
                return self.query_config(connection, caller, &name, tag, request_id).await;
            }
            ConfigAction::Listen(listened) => {
                let client = connection.gray.borrow().clone();
                let compared = configs
                    .compare_current_configs(Some(connection.id()), caller, &client, &listened)
                    .await?;
                configs.listen_to_configs(connection, &compared)?;
                return Ok(response::listened(request_id, &configs.changed_configs(&compared)));
            }
            ConfigAction::Unlisten(listened) => {
                configs.unlisten_configs(connection.id(), &listened);
                return Ok(response::listened(request_id, &[]));
            }
            ConfigAction::Publish(publish) => {
                configs.publish_config(caller, *publish, self.checks_names.get()).await?
            }
            ConfigAction::Remove(name) => configs.remove_config(caller, &name, tag).await?,
        };
        Ok(match outcome {
            ConfigOutcome::Written => kind.written(request_id),
            ConfigOutcome::Conflict => kind.failed(request_id, FAILURE_CODE, CONFLICT),
        })
    }

    async fn query_config(
        &self,
        connection: &GrpcClient,
        caller: &Caller,
        name: &ConfigName,
        tag: &str,
        request_id: &str,
    ) -> Result<GrpcMessage, Refusal> {
        let grant = self.configs.config_grant(caller);
        let until = Clock::monotonic() + limits::CONFIG_QUERY_WAIT;
        loop {
            let has_room = connection.outbox.has_room_for_response();
            if has_room {
                let read = self.configs.read_config(
                    (caller, &grant),
                    name,
                    &connection.gray.borrow(),
                    tag,
                )?;
                let Some(version) = read else {
                    self.configs.on_config_read(connection, name, "");
                    return Ok(ConfigResponseKind::Query.failed(
                        request_id,
                        NOT_FOUND_CODE,
                        NOT_FOUND,
                    ));
                };
                if let Some(encoded) = self
                    .query_cache
                    .try_encode(Arc::clone(&version.entry), &self.configs.transfer_memory)
                    .await?
                {
                    self.configs.on_config_read(connection, name, version.entry.md5());
                    return Ok(response::queried(
                        request_id,
                        version.kind(),
                        version.is_beta(),
                        encoded,
                    ));
                }
            }
            if Clock::monotonic() >= until || connection.outbox.is_closed() {
                let message = "the client has not read its earlier responses; retry";
                return Err(if has_room {
                    no_memory()
                } else {
                    Refusal::new(RefusalKind::Busy, message)
                });
            }
            rt::sleep(ROOM_CHECK_INTERVAL).await;
        }
    }
}
