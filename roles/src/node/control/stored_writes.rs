//! Commits clients' changes of persistent instances and service settings.

use std::cell::{Cell, RefCell};

use rollcall_core::gateway::stored::{Author, StoredWrite, StoredWriter, WriteStep};
use rollcall_core::gateway::{Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::meta::MetaRefusal;

use super::Control;
use crate::admin::{AdminNode, ProposalError};
use crate::runtime::messages::StoreRequest;

/// The writer, and the version of the access keys that it has loaded.
#[derive(Default)]
pub(super) struct StoredWrites {
    writer: RefCell<StoredWriter>,
    keys_version: Cell<Option<u64>>,
}

impl Control {
    pub(super) async fn store(&self, request: StoreRequest) -> Result<(), Refusal> {
        let write = StoredWrite {
            author: Author {
                principal: request.caller.principal,
                is_operator: request.caller.is_operator,
                local_to: request.is_local.then(|| self.node_id()),
            },
            address: request.caller.peer.ip(),
            change: request.change,
        };
        let mut is_caught_up = self.member.get().is_none();
        for _ in 0..limits::STORED_WRITE_STEPS_MAX {
            let (command, is_last) = match self.next_step(&write) {
                Ok(WriteStep::Finish(command)) => (command, true),
                Ok(WriteStep::Prepare(command)) => (command, false),
                // The client's previous write may have gone through another node.
                _ if !is_caught_up => (StoredWriter::barrier(), false),
                Ok(WriteStep::Done) => return Ok(()),
                Err(refusal) => {
                    if matches!(refusal.kind, RefusalKind::Busy | RefusalKind::TooLarge) {
                        self.refused_settings.update(|count| count + 1);
                    }
                    return Err(refusal);
                }
            };
            match self.propose(command).await {
                // A removal of nothing proves only that this node has now seen every earlier write.
                Ok(it) if is_last && (is_caught_up || it.applied.provided.is_some()) => {
                    return Ok(());
                }
                Ok(_) | Err(ProposalError::Refused(MetaRefusal::NotNewer { .. })) => {}
                Err(error) if error.is_over_limit() => {
                    return Err(Refusal::new(RefusalKind::Busy, error.to_string()));
                }
                Err(error) => {
                    return Err(Refusal::new(RefusalKind::Unavailable, error.to_string()));
                }
            }
            is_caught_up = true;
        }
        let message = "too many concurrent changes of this instance or service; retry";
        Err(Refusal::new(RefusalKind::Busy, message))
    }

    fn next_step(&self, write: &StoredWrite) -> Result<WriteStep, Refusal> {
        let (meta, mut writer) = (self.settings.state(), self.stored.writer.borrow_mut());
        let keys_version = Some(self.settings.keys_version());
        if self.stored.keys_version.replace(keys_version) != keys_version {
            writer.reload_keys(&meta);
        }
        writer.step(write, &meta)
    }
}
