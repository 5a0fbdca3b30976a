//! Logs the conditions that the data shard reports, and sends the core's health to the control
//! executor.

use rollcall_core::data::Report;

use crate::runtime::messages::ToControl;

use super::Driver;

impl Driver {
    /// Logs changes of the journal and of the restart grace period, and updates the core's health.
    pub(super) fn report(&mut self) {
        let core = self.core.0;
        if !self.frontends.centers.take_news() && self.roles.engine.output.reports.is_empty() {
            return;
        }
        for report in self.roles.engine.output.reports.drain(..) {
            match report {
                Report::JournalDegraded(reason) => {
                    tracing::error!(target: "rollcall::driver", core, reason, "journal degraded; pushes continue without it")
                }
                Report::JournalRecovered => {
                    tracing::info!(target: "rollcall::driver", core, "journal recovered")
                }
                Report::ReturnExtended { missing, awaited } => {
                    tracing::warn!(
                        target: "rollcall::driver",
                        core,
                        missing,
                        awaited,
                        "most publishers have not reconnected since the restart; extending the grace period"
                    )
                }
                Report::ReturnOver { removed, awaited } => {
                    tracing::info!(target: "rollcall::driver", core, removed, awaited, "restart grace period ended")
                }
            }
        }
        let troubles = [
            self.roles.engine.data().trouble(),
            self.frontends.centers.trouble(),
        ];
        let troubles: Vec<_> = troubles.into_iter().flatten().collect();
        let trouble = (!troubles.is_empty()).then(|| troubles.join("; "));
        self.tell_control(ToControl::Trouble(self.core, trouble));
    }
}
