//! Commits a large admin command in pieces.

use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::cluster::{
    ClusterCommand, ClusterRefusal, CommandPiece, CommandPieces, CommandResult,
};
use rollcall_meta_core::consensus::{ConsensusEvent, NotCommitted, ProposalId};
use rollcall_meta_core::membership::Source;

use super::member::ClusterMember;

/// How often a command checks whether its turn has come.
const TURN_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// How often a piece is proposed while its outcome is unknown.
const PIECE_TRIES: usize = 3;

impl ClusterMember {
    /// Commits the pieces, and delivers the command's result as that of `proposal`.
    pub(super) async fn upload(
        self: Rc<Self>,
        source: Source,
        proposal: ProposalId,
        command: MetaCommand,
    ) {
        let running = &self.sources.uploads;
        let turn = async {
            while running.get() >= limits::UPLOADS_PER_NODE_MAX {
                rt::sleep(TURN_CHECK_INTERVAL).await;
            }
        };
        let mut outcome = Err(NotCommitted::Busy);
        if rt::timeout(limits::CONFIG_QUEUE_TIMEOUT, turn).await.is_some() {
            running.update(|count| count + 1);
            let pieces = CommandPiece::split(&command, self.me().incarnation, proposal.0);
            outcome = self.commit_pieces(pieces).await;
            running.update(|count| count - 1);
        }
        self.on_consensus(source, true, ConsensusEvent::ProposalResult(proposal, outcome));
    }

    async fn commit_pieces(
        self: &Rc<Self>,
        mut pieces: CommandPieces,
    ) -> Result<CommandResult, NotCommitted> {
        let mut outcome = Err(NotCommitted::Busy);
        pieces.size = self.sources.commit_bytes_max();
        while let Some(piece) = pieces.next() {
            for _ in 0..PIECE_TRIES {
                outcome = self.propose(ClusterCommand::Piece(piece.clone())).await.outcome;
                // A repetition of the last piece would not get the command's result.
                if piece.is_last() || outcome != Err(NotCommitted::Unknown) {
                    break;
                }
                rt::sleep(limits::LEASE_RENEW_INTERVAL).await;
            }
            pieces.size = self.sources.commit_bytes_max();
            if outcome.clone()? == Err(ClusterRefusal::Incomplete) {
                return Err(NotCommitted::Busy);
            }
        }
        outcome
    }
}
