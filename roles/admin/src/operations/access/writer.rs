//! Commits every change of keys and roles, so that all routes have the same guards.

use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::auth::{AccessKey, closed};
use rollcall_meta_core::{MetaCommand, MetaRefusal, MetaState};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

use super::administrators::Demotion;
use super::effects::{self, Restrictions};
use super::plan::{self, ReplacedValues};
use super::{AccessError, AccessOutcome, ChangeOptions, checks};
use crate::node::{AdminNode, split_refusal};
use crate::operations::settings;

/// Commits the steps of one change, and collects their effects.
pub(crate) struct AccessWriter<'a> {
    pub(super) node: &'a dyn AdminNode,
    pub(super) policy: &'a AccessPolicy,
    pub(super) options: ChangeOptions,
    /// Set by the first step that can change who has access.
    before: Option<Restrictions>,
    outcome: AccessOutcome,
}

impl<'a> AccessWriter<'a> {
    /// Waits until this node has caught up with the cluster, because the checks depend on all keys.
    pub(crate) async fn begin(
        node: &'a dyn AdminNode,
        policy: &'a AccessPolicy,
        options: ChangeOptions,
    ) -> Result<Self, ApiError> {
        settings::require_current(node).await?;
        Ok(Self::new(node, policy, options))
    }

    /// For a node that has caught up, or for commands that concern neither keys nor roles.
    pub(crate) fn new(
        node: &'a dyn AdminNode,
        policy: &'a AccessPolicy,
        options: ChangeOptions,
    ) -> Self {
        Self { node, policy, options, before: None, outcome: AccessOutcome::default() }
    }

    /// Checks and commits what `plan` returns. If another change comes first, it asks `plan` again.
    pub(crate) async fn commit(
        &mut self,
        plan: &dyn Fn(&MetaState) -> plan::Plan,
    ) -> Result<(), AccessError> {
        for _ in 0..limits::STORED_WRITE_STEPS_MAX {
            let commands = plan(&self.node.meta())?;
            match self.commit_once(commands).await {
                Err(AccessError::Outdated(_)) => {}
                result => return result,
            }
        }
        let why = message!(
            "access_changes_busy",
            "too many concurrent changes of this user or role; retry"
        );
        Err(ApiError::Unavailable { why }.into())
    }

    /// Checks the commands, and commits them in order up to the first refusal.
    pub(crate) async fn commit_once(
        &mut self,
        commands: Vec<MetaCommand>,
    ) -> Result<(), AccessError> {
        let (node, ChangeOptions { is_dry_run, anyway }) = (self.node, self.options);
        checks::check(node, &commands, anyway)?;
        let replaced = ReplacedValues::by(&node.meta(), &commands);
        let clients = effects::cut_offs(node, self.policy, &commands).await;
        // Other changes may have come during that wait.
        replaced.check_current(&node.meta(), &commands)?;
        checks::check(node, &commands, anyway)?;
        let demotion = Demotion::by(&node.meta(), &commands);
        let warning = demotion.as_ref().and_then(Demotion::warning);
        if !is_dry_run {
            if self.before.is_none() && commands.iter().any(Restrictions::may_change_with) {
                self.before = Some(Restrictions::of(&node.meta()));
            }
            self.outcome.affected += propose(node, commands).await?;
            // Two changes of different values can each remove the other's last administrator. The
            // later one sees that only here.
            let lockout = demotion.filter(|_| !anyway).and_then(|it| it.lockout_in(&node.meta()));
            if let Some(error) = lockout {
                let undo = replaced.reversal(&node.meta());
                propose(node, undo).await?;
                return Err(error);
            }
        }
        self.outcome.warnings.extend(warning);

        self.outcome.cut_offs.extend(clients.lines(is_dry_run));
        Ok(())
    }

    /// The effects of the steps that were committed. `notes` precede their warnings.
    pub(crate) fn finish(mut self, notes: Vec<Message>) -> AccessOutcome {
        let warnings = &mut self.outcome.warnings;
        warnings.splice(..0, notes);
        if let Some(before) = &self.before {
            let after = Restrictions::of(&self.node.meta());
            warnings.extend(after.changes(before, self.policy.requires_keys));
        }
        effects::shorten(warnings);
        self.outcome
    }
}

/// Commits commands in order, and returns the number of this node's connections that they have affected.
/// The registry stays closed when they remove its last key.
pub(super) async fn propose(
    node: &dyn AdminNode,
    commands: Vec<MetaCommand>,
) -> Result<u64, AccessError> {
    let mut affected = 0;
    for command in commands {
        let record = record_before(&node.meta(), &command);
        if let Some(record) = record {
            propose_one(node, record).await?;
        }
        affected += propose_one(node, command).await?;
    }
    Ok(affected)
}

fn record_before(meta: &MetaState, command: &MetaCommand) -> Option<MetaCommand> {
    let MetaCommand::Remove { data_info_id: id, .. } = command else {
        return None;
    };
    closed::missing_record(meta).filter(|_| AccessKey::is_key_id(id) && closed::is_closed(meta))
}

async fn propose_one(node: &dyn AdminNode, command: MetaCommand) -> Result<u64, AccessError> {
    match split_refusal(node.propose(command).await)? {
        Ok(outcome) => Ok(outcome.affected),
        Err(it @ MetaRefusal::NotNewer { .. }) => Err(AccessError::Outdated(it.to_message())),
        Err(refusal) => Err(AccessError::Refused(refusal.to_message())),
    }
}
