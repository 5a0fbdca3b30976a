//! The topics that one client uses in a ramp, one after another.

use std::ops::Range;

use crate::load::plan::Plan;
use crate::load::workload::RampOperation;

/// A client subscribes to this many services again and again, so that the server's state does not grow.
const SUBSCRIPTIONS_PER_CLIENT: usize = 8;

pub(in crate::load) enum RampTopics {
    /// Those that it provides or subscribes to.
    Own(Vec<usize>),
    /// All services or all config entries. Each client begins at another offset.
    All { range: Range<usize>, offset: usize },
}

impl RampTopics {
    /// Returns `None` for a client that takes no part.
    pub(in crate::load) fn of(plan: &Plan, client: usize) -> Option<Self> {
        let (workload, role) = (&plan.workload, &plan.clients[client]);
        let operation = workload
            .operation
            .filter(|it| it.exists_in(role.protocol) && client < workload.clients)?;
        let range = if operation.is_config() {
            workload.services..plan.topics()
        } else {
            0..workload.services
        };
        let offset = client * range.len().div_ceil(workload.clients);
        let topics = match operation {
            RampOperation::Query | RampOperation::ConfigRead => Self::All { range, offset },
            RampOperation::Subscribe => Self::Own(
                (0..SUBSCRIPTIONS_PER_CLIENT.min(range.len()))
                    .map(|it| (offset + it) % range.len())
                    .collect(),
            ),
            RampOperation::Register | RampOperation::ConfigWrite | RampOperation::Heartbeat => {
                let provided = role.provides.iter().map(|&(topic, _)| topic);
                Self::Own(provided.filter(|it| range.contains(it)).collect())
            }
        };
        (topics.count() > 0).then_some(topics)
    }

    pub(in crate::load) fn count(&self) -> usize {
        match self {
            Self::Own(topics) => topics.len(),
            Self::All { range, .. } => range.len(),
        }
    }

    pub(in crate::load) fn at(&self, turn: usize) -> usize {
        match self {
            Self::Own(topics) => topics[turn % topics.len()],
            Self::All { range, offset } => range.start + (offset + turn) % range.len(),
        }
    }
}
