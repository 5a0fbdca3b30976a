//! What the fleet keeps in the Raft log: persistent instances, an override and a config entry. Each is
//! committed as soon as there is a leader.

use rollcall_core::persistent::{
    Author, PersistentEditor, PersistentUpdate, PersistentWrite, WriteStep,
};
use rollcall_meta_core::cluster::ClusterId;
use rollcall_meta_core::{MetaCommand, overrides, time_scale};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::nacos::ref_time::TimeScale;
use rollcall_protocol::nacos::{Instance, PersistentInstance};

use super::guests::{FLEET_KEY, principal};
use super::releases::Releases;
use super::{OVERRIDDEN, SDKS, Sdk, service};
use crate::world::checks::exemption_tally::Exemption;
use crate::world::nodes::SimWorld;

#[derive(Default)]
pub(super) struct SettingsWriter {
    /// The cluster and the generation that the writes went to.
    log: Option<(ClusterId, u32)>,
    /// The contents up to this one may have been lost with a log.
    pub(super) lost_config: u64,
    /// Counts the changes of the config entry. It is the content of those that publish one.
    config: u64,
    pub(super) releases: Releases,
    pub(super) config_changed_at: Instant,
    written_config: u64,
    written_override: Option<bool>,
}

impl SettingsWriter {
    /// The content that an application must have after the last change.
    pub(super) fn expected_config(&self, app: usize) -> u64 {
        if self.written_config == self.config { self.releases.expected(app) } else { self.config }
    }

    pub(super) fn change_config(&mut self, now: Instant) {
        (self.config, self.config_changed_at) = (self.config + 1, now);
    }
}

impl SimWorld {
    pub(super) fn write_settings(&mut self) {
        let log = (self.meta.cluster, self.meta.state().generation());
        if self.fleet.settings.log != Some(log) {
            self.begin_log(log);
        }
        if self.meta.leader.is_none() {
            return;
        }
        for app in (0..SDKS.len()).filter(|&it| SDKS[it] == Sdk::Persistent) {
            if !self.fleet.apps[app].provider.is_written {
                self.store_instance(app);
            }
        }
        let is_offline = self.fleet.apps[OVERRIDDEN].provider.is_offline;
        if self.fleet.settings.written_override.replace(is_offline) != Some(is_offline) {
            self.store_override(is_offline);
        }
        let settings = &mut self.fleet.settings;
        if std::mem::replace(&mut settings.written_config, settings.config) != settings.config {
            for command in
                settings.releases.next_commands(settings.config, &self.scenario, self.now.wall_ms)
            {
                self.commit_setting(command);
            }
        }
    }

    /// The operator writes everything again after the meta nodes have lost data.
    fn begin_log(&mut self, log: (ClusterId, u32)) {
        let settings = &mut self.fleet.settings;
        let has_lost_log = settings.log.replace(log).is_some();
        settings.lost_config = settings.written_config;
        settings.releases.restart();
        (settings.written_config, settings.written_override) = (0, None);

        for app in (0..SDKS.len()).filter(|&it| has_lost_log && SDKS[it] == Sdk::Persistent) {
            self.fleet.apps[app].provider.is_written = false;
            self.excuse(app, Exemption::SettingLost);
        }
        let command = time_scale::command(self.meta.state().settings(), TimeScale::Milliseconds);
        self.commit_setting(command);
        self.store_keys();
        self.store_probed_instances();
    }

    /// Who registers the persistent instances.
    pub(super) fn author(&self) -> Author {
        Author {
            principal: self.scenario.has_keys.then(|| principal(FLEET_KEY)),
            ..Author::default()
        }
    }

    fn store_instance(&mut self, app: usize) {
        let author = self.author();
        let provider = &mut self.fleet.apps[app].provider;
        let instance = Instance { ephemeral: false, ..provider.instance() };
        let persistent = PersistentInstance { service: service(provider.service), instance };
        let change = match provider.is_wanted() {
            true => PersistentUpdate::Register(persistent),
            false => PersistentUpdate::Deregister(persistent),
        };
        let write = PersistentWrite { author, address: Author::ADDRESS.ip(), change };
        let step = PersistentEditor::default().step(&write, self.meta.state().settings());
        let step = step.expect("it is allowed");
        provider.is_written = !matches!(step, WriteStep::Prepare(_));
        if let WriteStep::Prepare(command) | WriteStep::Finish(command) = step {
            self.commit_setting(command);
        }
    }

    fn store_override(&mut self, is_offline: bool) {
        let version = self.next_number().cast_signed();
        let provider = &self.fleet.apps[OVERRIDDEN].provider;
        let address = provider.address().parse().expect("an address");
        let data_info_id = overrides::id(&self.fleet.services[provider.service], &address);
        let scope = if self.scenario.has_keys { "all" } else { "keyless" };
        let value = format!(
            r#"{{"entries":[{{"scope":"{scope}","author":"operator","edits":{{"enabled":false}}}}]}}"#
        );
        self.commit_setting(match is_offline {
            true => MetaCommand::Put { data_info_id, version, value: value.into() },
            false => MetaCommand::Remove { data_info_id, version },
        });
    }
}
