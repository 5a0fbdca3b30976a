//! Reads and writes the entries of the AI registry. [`AiView`] checks the permissions.

use rollcall_base::audit::Event;
use rollcall_base::http::time::utc;
use rollcall_base::messages::control::{ConfigClient, RemoveConfigs};
use rollcall_core::access::Caller;
use rollcall_core::ai_registry::{AiError, AiView, Release, ReleaseStep, Removal};
use rollcall_core::config_store::ConfigOutcome;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::Rights;
use rollcall_meta_core::config_store::{ConfigCommand, KeptAttributes};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::transfer_memory::TransferKind;

use super::{ClientConfigs, ReservedBytes, audit_line};

/// The view has checked the permission for the name, which stands for all its entries.
fn checked(caller: &Caller) -> ConfigClient {
    ConfigClient { caller: caller.clone(), rights: Rights::all_configs() }
}

fn contended() -> AiError {
    Refusal::new(RefusalKind::Busy, "another change of this name is in progress; retry").into()
}

impl ClientConfigs {
    pub(crate) fn view_ai<T>(
        &self,
        caller: &Caller,
        namespace: &str,
        read: impl FnOnce(&AiView<'_>) -> T,
    ) -> T {
        let rights = self.client(caller).rights;
        read(&AiView::new(&self.configs(), namespace, &rights, caller.user()))
    }

    /// Records that a caller has got a description.
    pub(crate) fn audit_ai_read(&self, caller: &Caller, namespace: &str, name: &str) {
        audit_line(Event::Read, caller, &format_args!("{namespace}/ai/{name}"))
            .log_once((namespace, name));
    }

    /// Waits until this core has every change that any node has acknowledged.
    pub(crate) async fn catch_up(&self, caller: &Caller) -> Result<(), Refusal> {
        let is_cluster = self.gateway.table().cluster().is_cluster;
        if is_cluster { self.control.catch_up(caller.peer.ip()).await } else { Ok(()) }
    }

    /// Returns the id of the server or the agent.
    pub(crate) async fn release(
        &self,
        caller: &Caller,
        namespace: &str,
        release: &Release,
    ) -> Result<String, AiError> {
        self.view_ai(caller, namespace, |view| release.authorize(view))?;
        self.catch_up(caller).await?;
        let until = Clock::monotonic() + limits::AI_RELEASE_TIMEOUT;
        loop {
            let now_ms = Clock::now().wall_ms;
            let date =
                format!("{}Z", utc(now_ms).get(.."2027-01-05T03:37:36".len()).unwrap_or_default());
            let step = self.view_ai(caller, namespace, |view| release.next(view, now_ms, &date))?;
            let is_late = Clock::monotonic() >= until;
            match step {
                ReleaseStep::Done(id) => return Ok(id),
                ReleaseStep::Wait if is_late => return Err(contended()),
                ReleaseStep::Wait => rt::sleep(limits::AI_RELEASE_INTERVAL).await,
                ReleaseStep::Store(_) if is_late => return Err(contended()),
                ReleaseStep::Store(command) => drop(self.write_ai(caller, command).await?),
                ReleaseStep::List(command, id) => match self.write_ai(caller, command).await? {
                    ConfigOutcome::Written => {
                        let repair = |view: &AiView<'_>| release.repair(view, &id, now_ms);
                        if let Some(command) = self.view_ai(caller, namespace, repair)? {
                            self.write_ai(caller, command).await?;
                        }
                        return Ok(id);
                    }
                    ConfigOutcome::Conflict if is_late => return Err(contended()),
                    ConfigOutcome::Conflict => self.catch_up(caller).await?,
                },
            }
        }
    }

    /// Carries out the removal that `plan` returns for the current entries.
    pub(crate) async fn remove_ai(
        &self,
        caller: &Caller,
        namespace: &str,
        plan: impl Fn(&AiView<'_>) -> Result<Removal, AiError>,
    ) -> Result<Removal, AiError> {
        let until = Clock::monotonic() + limits::AI_RELEASE_TIMEOUT;
        loop {
            self.catch_up(caller).await?;
            let removal = self.view_ai(caller, namespace, &plan)?;
            if !removal.entries.is_empty() {
                let request = RemoveConfigs(Box::new(checked(caller)), removal.entries.clone());
                self.control.write_config(request).await??;
            }
            match self.write_ai(caller, removal.unlist.clone()).await? {
                ConfigOutcome::Written => return Ok(removal),
                ConfigOutcome::Conflict if Clock::monotonic() >= until => return Err(contended()),
                ConfigOutcome::Conflict => {}
            }
        }
    }

    async fn write_ai(
        &self,
        caller: &Caller,
        command: ConfigCommand,
    ) -> Result<ConfigOutcome, Refusal> {
        command.check_sizes()?;
        let bytes = command.encoded_bytes_max();
        let _reserved = ReservedBytes::new(&self.write_bytes, bytes)?;
        let memory = self.reserve(TransferKind::Write, limits::TRANSFER_COPIES * bytes).await?;
        self.write_config(checked(caller), command, KeptAttributes::default(), memory).await
    }
}
