//! Builds a core's engine from the node's configuration and the core's journal.

use std::sync::Arc;
use std::time::Duration;

use rollcall_base::data::recovery::{CLUSTER, Journals, RecoveryError};
use rollcall_base::log::change_trace::ChangeTracer;
use rollcall_cluster::admission::connections::Admission;
use rollcall_cluster::stats::Stats;
use rollcall_core::data::Data;
use rollcall_core::data::journal::{Durability, Journal, JournalOptions};
use rollcall_core::engine::{Engine, EngineOptions};
use rollcall_core::limits;
use rollcall_core::persistent::ListingOptions;
use rollcall_core::session::{Session, SessionIdentity, SessionOptions};
use rollcall_io::clock::Clock;
use rollcall_meta_core::MetaState;
use rollcall_protocol::model::names::{CoreId, Interner, Name};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;
use rollcall_session::admission::SharedAdmission;
use rollcall_session::bolt::ClientHandler;
use rollcall_session::bolt::cancel::CancelPolicy;
use rollcall_session::connections::MakeListeners;

/// The configuration of the engines of all cores.
#[derive(Clone)]
pub(crate) struct EngineSetup {
    pub(crate) session_options: SessionOptions,
    /// The journals of previous runs.
    pub(crate) journals: Journals,
    /// How long recovered publishers wait for their client to reconnect.
    pub(crate) return_grace: Duration,
    /// How long publishers are retained when a list would lose most of them.
    pub(crate) protect: Duration,
    /// Whether the configuration has a Nacos port, even if this node's roles leave it closed.
    pub(crate) has_nacos: bool,
    /// The admin settings from the previous run.
    pub(crate) admin_state: Arc<MetaState>,
    pub(crate) listing: ListingOptions,
    /// The admin settings file was lost.
    pub(crate) settings_lost: bool,
    /// The node's zone.
    pub(crate) zone: Name,
    /// The addresses that may take clients offline over Bolt.
    pub(crate) cancel_policy: CancelPolicy,
    /// Creates the listeners for connection events.
    pub(crate) listeners: MakeListeners,
}

impl EngineSetup {
    /// Replays a core's journal and builds its engine. Blocks.
    pub(crate) fn recover(
        &self,
        placement: SessionIdentity,
        seed: Seed,
        requests: SharedAdmission,
        connections: Arc<Admission>,
    ) -> Result<ClientHandler, RecoveryError> {
        let me = placement.me;
        let mut names = Interner::new(seed);
        let mut stats = Stats::default();
        let data = self.recover_data(&placement, seed, &mut names, &mut stats)?;
        let data = data.with_admission(connections);
        stats.operators_lost = u64::from(self.settings_lost && me.core == CoreId(0));
        let cores = placement.cores;
        let session = Session::with_options(placement, seed, self.session_options.clone());
        let session = session.with_settings(MetaState::clone(&self.admin_state));
        let options = EngineOptions { me, cores, seed };
        let mut engine =
            Engine::new(options, Clock::now(), session, data, ChangeTracer::new(me.core));
        engine.persistent().load(self.listing.clone());
        let listeners = (self.listeners)(me.core);
        let zone = Name::clone(&self.zone);
        let cancel_policy = self.cancel_policy.clone();
        Ok(ClientHandler::new(engine, names, stats, listeners, zone, cancel_policy, requests))
    }

    fn recover_data(
        &self,
        placement: &SessionIdentity,
        seed: Seed,
        names: &mut Interner,
        stats: &mut Stats,
    ) -> Result<Data, RecoveryError> {
        let journals = &self.journals;
        let durability = journals.durability();
        if durability == Durability::Off {
            let data = Data::new(seed, DatumVersion::UNKNOWN, Journal::off());
            return Ok(self.configure(data));
        }
        let is_mine = |hash| placement.home_of_hash(hash) == placement.me.core;
        let recovered = journals.recover(placement.me.core, seed, names, &is_mine)?;
        stats.journal_damages = recovered.damages;
        stats.journal_gaps = u64::from(recovered.previous_run.has_gap);
        let journal_options = JournalOptions {
            durability,
            cluster: CLUSTER,
            shard: placement.me.core.0,
            shards: placement.cores,
            boot_id: journals.boot_id(),
        };
        let floor = recovered.replayed.highest;
        let journal = Journal::new(journal_options, recovered.previous_run, floor);
        let journal = journal.with_push_wait(push_wait());
        let mut data = self.configure(Data::new(seed, floor, journal));
        let services = recovered.replayed.services;
        let now = Clock::monotonic();
        data.recover(now, self.return_grace, services);
        data.recover_lease_dates(Clock::now(), recovered.replayed.lease_dates);
        if self.session_options.is_cluster_node {
            data.recover_removals(now, seed, recovered.replayed.removed);
        }
        Ok(data)
    }

    /// Applies the configured protection and limits to a shard.
    fn configure(&self, mut data: Data) -> Data {
        if self.has_nacos {
            data.keep_versions_punctual();
        }
        let memory = Arc::clone(&self.session_options.memory);
        data.with_protection(self.protect)
            .with_session_grace(self.session_options.grace_period)
            .with_graces_paused(self.admin_state.is_expiry_paused())
            .with_limits(self.session_options.list_bytes_max, memory)
    }
}

/// How long pushes wait for a journal write. Crash tests lengthen it with
/// `ROLLCALL_TEST_PUSH_WAIT_MS`, because a crash after a late write may lose what was pushed, and a
/// busy test host makes writes late. Only debug builds read the variable.
fn push_wait() -> Duration {
    let text = cfg!(debug_assertions).then(|| std::env::var("ROLLCALL_TEST_PUSH_WAIT_MS"));
    let ms = text.and_then(|text| text.ok()?.parse::<u32>().ok());
    ms.map_or(limits::JOURNAL_WRITE_MAX, |ms| Duration::from_millis(ms.into()))
}

/// What one core, or all of them, restored from the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Recovered {
    /// They have the lists of the previous incarnation, possibly without its last changes.
    pub(super) has_previous_data: bool,
    pub(super) publishers: u64,
}
