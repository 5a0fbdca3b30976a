//! Builds a core's engine from the node's configuration and the core's journal.

use std::sync::Arc;
use std::time::Duration;

use rollcall_core::data::Data;
use rollcall_core::data::journal::{Durability, Journal, Life};
use rollcall_core::engine::{Engine, EngineOptions};
use rollcall_core::meta::MetaState;
use rollcall_core::model::names::{CoreId, Interner, Name};
use rollcall_core::model::version::DatumVersion;
use rollcall_core::session::{Place, Rules, Session};
use rollcall_core::stats::Stats;
use rollcall_core::support::tables::Seed;
use rollcall_io::clock::Clock;

use crate::data::recovery::{CLUSTER, Journals, RecoveryError};
use crate::runtime::change_trace::Trail;
use crate::session::bolt::Roles;
use crate::session::bolt::cancel::MayCancel;
use crate::session::connections::MakeListeners;

/// The configuration of the engines of all cores.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) rules: Rules,
    /// The largest size of one service's list in a push.
    pub(crate) list_bytes_max: usize,
    /// The journals of previous runs.
    pub(crate) journals: Journals,
    /// How long recovered publishers wait for their client to reconnect.
    pub(crate) return_grace: Duration,
    /// How long publishers are retained when a list would lose most of them.
    pub(crate) protect: Duration,
    /// The admin settings from the previous run.
    pub(crate) operators: Arc<MetaState>,
    /// The admin settings file was lost.
    pub(crate) operators_lost: bool,
    /// The node's zone.
    pub(crate) zone: Name,
    /// The addresses that may take clients offline over Bolt.
    pub(crate) may_cancel: MayCancel,
    /// Creates the listeners for connection events.
    pub(crate) listeners: MakeListeners,
}

impl Setup {
    /// Replays a core's journal and builds its engine. Blocks.
    pub(crate) fn recover(&self, place: Place, seed: Seed) -> Result<Roles, RecoveryError> {
        let me = place.me;
        let mut names = Interner::new(seed);
        let mut stats = Stats::default();
        let data = self.recover_data(&place, seed, &mut names, &mut stats)?;
        stats.operators_lost = u64::from(self.operators_lost && me.core == CoreId(0));
        let cores = place.cores;
        let session = Session::with_rules(place, seed, self.rules.clone());
        let session = session.with_operators(MetaState::clone(&self.operators));
        let options = EngineOptions { me, cores, seed };
        let engine = Engine::new(options, Clock::now(), session, data, Trail::new(me.core));
        let listeners = (self.listeners)(me.core);
        let zone = Name::clone(&self.zone);
        let may_cancel = self.may_cancel.clone();
        Ok(Roles::new(
            engine, names, stats, listeners, zone, may_cancel,
        ))
    }

    fn recover_data(
        &self,
        place: &Place,
        seed: Seed,
        names: &mut Interner,
        stats: &mut Stats,
    ) -> Result<Data, RecoveryError> {
        let journals = &self.journals;
        let durability = journals.durability();
        if durability == Durability::Off {
            let data = Data::new(seed, DatumVersion::NOTHING_KNOWN, Journal::off());
            return Ok(self.bounded(data));
        }
        let is_mine = |hash| place.home_at(hash) == place.me.core;
        let recovered = journals.recover(place.me.core, seed, names, &is_mine)?;
        stats.journal_damages = recovered.damages;
        stats.journal_gaps = u64::from(recovered.former.has_gap);
        let life = Life {
            durability,
            cluster: CLUSTER,
            shard: place.me.core.0,
            shards: place.cores,
            boot_id: journals.boot_id(),
        };
        let floor = recovered.replayed.highest;
        let journal = Journal::new(life, recovered.former, floor);
        let mut data = self.bounded(Data::new(seed, floor, journal));
        let services = recovered.replayed.services;
        let now = Clock::monotonic();
        data.recover(now, self.return_grace, services);
        Ok(data)
    }

    /// Applies the configured protection and limits to a shard.
    fn bounded(&self, data: Data) -> Data {
        let memory = Arc::clone(&self.rules.memory);
        data.protecting(self.protect)
            .holding_graces(self.operators.holds_graces())
            .within(self.list_bytes_max, memory)
    }
}
