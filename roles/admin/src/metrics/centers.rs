//! The metrics of the data centers that this node follows. They name no service.

use std::collections::BTreeMap;

use rollcall_base::admin_api::settings::CenterState;
use rollcall_core::query::centers::CenterReport;

use super::{Exposition, seconds};
use crate::queries::survey::centers::state;

/// The metrics for the reports of all cores.
pub fn exposition(reports: &[CenterReport]) -> String {
    let mut by_center = BTreeMap::<_, Vec<_>>::new();
    for report in reports {
        let name = report.name.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        by_center.entry(format!("center=\"{name}\"")).or_default().push(report);
    }
    let mut text = Exposition::default();
    let help = "Lists that this node follows in another data center, by state.";
    text.family("center_lists", help, "gauge");
    for (center, cores) in &by_center {
        let sum = |count: fn(&CenterReport) -> u64| cores.iter().map(|it| count(it)).sum::<u64>();
        let counts = [
            ("current", sum(|it| it.current)),
            ("refused", sum(|it| it.refused)),
            ("stale", sum(|it| it.stale)),
        ];
        for (state, count) in counts {
            text.sample("center_lists", &format!("{center},state=\"{state}\""), count);
        }
    }
    let help =
        "How long this node has lacked current lists of another data center, by cause, or 0.";
    text.family("center_problem_seconds", help, "gauge");
    for (center, cores) in &by_center {
        for cause in [CenterState::Disconnected, CenterState::Refused, CenterState::Stale] {
            let affected = cores.iter().filter(|it| state(it) == cause);
            let age_ms = affected.filter_map(|it| Some(it.problem.as_ref()?.age_ms)).max();
            let age = seconds(age_ms.unwrap_or_default().saturating_mul(1_000_000));
            let labels = format!("{center},cause=\"{}\"", cause.as_str());
            text.sample("center_problem_seconds", &labels, age);
        }
    }
    text.0
}
