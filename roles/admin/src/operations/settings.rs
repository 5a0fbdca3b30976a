//! Changes a setting on the basis of its current value.
//!
//! This node may not have applied a change that another has acknowledged. A command carries the version
//! that it is based on, so it proves its own decision. Any other outcome needs a Raft barrier.

use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_core::persistent::{PersistentEditor, WriteStep};
use rollcall_io::executor::rt;
use rollcall_meta_core::{MetaCommand, MetaRefusal, MetaState};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use crate::node::{AdminNode, ProposalError, split_refusal};

/// Why a change that was decided is not known to be applied.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum UpdateError {
    /// A proposal has failed.
    Proposal(#[from] ProposalError),
    /// Other changes kept getting ahead of it.
    Contended,
}

impl ToMessage for UpdateError {
    fn to_message(&self) -> Message {
        match self {
            Self::Proposal(cause) => cause.to_message(),
            Self::Contended => message!(
                "setting_changes_busy",
                "too many concurrent changes of this setting; retry"
            ),
        }
    }
}

impl UpdateError {
    /// The refusal for a client. `over_limit` is its kind if the store is full.
    pub fn to_refusal(&self, over_limit: RefusalKind) -> Refusal {
        let kind = match self {
            Self::Proposal(error) if error.is_over_limit() => over_limit,
            Self::Proposal(_) => RefusalKind::Unavailable,
            Self::Contended => RefusalKind::Busy,
        };
        Refusal::new(kind, self)
    }
}

/// Commits what `decide` returns, and asks again if another change came first. Returns whether a final
/// command was committed, or the error of `decide`.
pub async fn update<E>(
    node: &dyn AdminNode,
    decide: impl Fn(&MetaState) -> Result<WriteStep, E>,
) -> Result<Result<bool, E>, UpdateError> {
    let mut is_caught_up = false;
    for _ in 0..limits::STORED_WRITE_STEPS_MAX {
        let step = decide(&node.meta());
        let was_caught_up = std::mem::replace(&mut is_caught_up, true);
        let (command, is_last) = match step {
            Ok(WriteStep::Finish(command)) => (command, true),
            Ok(WriteStep::Prepare(command)) => (command, false),
            _ if !was_caught_up => {
                catch_up(node).await?;
                continue;
            }
            outcome => return Ok(outcome.map(|_| false)),
        };
        // A removal of nothing proves only that this node has now seen every earlier write.
        let is_conclusive = was_caught_up || !matches!(command, MetaCommand::Remove { .. });
        match node.propose(command).await {
            Ok(it) if is_last && (is_conclusive || it.applied.provided.is_some()) => {
                return Ok(Ok(true));
            }
            Ok(_) | Err(ProposalError::Refused(MetaRefusal::NotNewer { .. })) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(UpdateError::Contended)
}

/// [`update`] for the admin API. The inner error is the reason for a refusal, by `decide` or by the
/// meta state.
pub async fn change(
    node: &dyn AdminNode,
    decide: impl Fn(&MetaState) -> Result<Result<Option<MetaCommand>, Message>, ApiError>,
) -> Result<Result<(), Message>, ApiError> {
    let step = |state: &MetaState| match decide(state) {
        Ok(Ok(command)) => Ok(command.into()),
        failed => Err(failed.map(|it| it.map(drop))),
    };
    match update(node, step).await {
        Ok(Ok(_)) => Ok(Ok(())),
        Ok(Err(failed)) => failed,
        Err(UpdateError::Proposal(error)) => {
            Ok(split_refusal(Err(error))?.map_err(|it| it.to_message()))
        }
        Err(error) => Err(unavailable(&error)),
    }
}

/// [`catch_up`] for an admin change that depends on more than the value that it writes, so that the
/// version of that value proves nothing.
pub async fn require_current(node: &dyn AdminNode) -> Result<(), ApiError> {
    catch_up(node).await.map_err(|error| unavailable(&error))
}

fn unavailable(error: &impl ToMessage) -> ApiError {
    let why = error.to_message();
    ApiError::Unavailable { why }
}

/// Waits until this node has applied every change that any node has acknowledged. If the settings
/// need an upgrade to take more values, the barrier brings that about.
pub async fn catch_up(node: &dyn AdminNode) -> Result<(), ProposalError> {
    if node.cluster().is_none() && !node.meta().is_near_shared_limits() {
        return Ok(());
    }
    match node.propose(PersistentEditor::barrier()).await {
        Ok(_) | Err(ProposalError::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Tries to catch up with the cluster, for a read that must also work without a majority.
pub(crate) async fn may_be_stale(node: &dyn AdminNode) -> bool {
    let caught_up = rt::timeout(limits::CONFIG_HISTORY_CATCH_UP_WAIT, catch_up(node));
    caught_up.await != Some(Ok(()))
}
