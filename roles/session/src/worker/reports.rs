//! Logs the conditions that the data shard reports, and sends the core's health to the control
//! executor.

use rollcall_base::messages::ToControl;
use rollcall_core::data::DataReport;

use super::CoreIo;

impl CoreIo {
    /// Logs changes of the journal and of the restart grace period, and updates the core's health.
    pub(super) fn update_health(&mut self) {
        let core = self.core.0;
        for report in self.handler.engine.output.reports.drain(..) {
            match report {
                DataReport::JournalDegraded(reason) => {
                    tracing::error!(target: "rollcall::driver", core, reason = reason.as_str(), "journal degraded; pushes continue without it")
                }
                DataReport::JournalRecovered => {
                    tracing::info!(target: "rollcall::driver", core, "journal recovered")
                }
                DataReport::RestartGraceExtended { missing, awaited } => {
                    tracing::warn!(
                        target: "rollcall::driver",
                        core,
                        missing,
                        awaited,
                        "most publishers have not reconnected since the restart; extending the grace period"
                    )
                }
                DataReport::RestartGraceEnded { removed, awaited } => {
                    tracing::info!(target: "rollcall::driver", core, removed, awaited, "restart grace period ended")
                }
            }
        }
        let degraded_reason = self.handler.engine.data().degraded_reason();
        self.send_to_control(ToControl::Health(self.core, degraded_reason));
    }
}
