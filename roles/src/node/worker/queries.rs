//! Answers admin queries on a data core: one per turn, after the output to clients is flushed.

use rollcall_core::model::names::ConnectId;
use rollcall_core::query::{Answer, Query};
use rollcall_core::session::questions::Facts;
use rollcall_core::stats::Stats;
use rollcall_io::clock::Clock;

use crate::runtime::messages::ToControl;

use super::{Driver, place};

impl Driver {
    /// Answers one query, if one waits. Clients have priority over queries.
    pub(super) fn answer_one(&mut self) -> bool {
        let Some((ticket, query)) = self.questions.next() else {
            return false;
        };
        let answer = self.answer(&query);
        self.tell_control(ToControl::Answered(ticket, answer));
        self.transport.mesh.flush();
        true
    }

    fn answer(&mut self, query: &Query) -> Answer {
        if *query == Query::Stats {
            return Answer::Stats(Box::new(self.stats()));
        }
        let (frontends, roles) = (&mut self.frontends, &mut self.roles);
        if let Query::Busiest { named } = query {
            let now = roles.engine.now().monotonic;
            return Answer::Busiest(roles.engine.data().busiest(now, named));
        }
        if let Some(answer) = roles.engine.data().answer(query) {
            return answer;
        }
        let net = std::cell::RefCell::new(&mut frontends.bolt);
        let facts = |connect_id: ConnectId| {
            if connect_id.is_foreign() {
                return frontends.apis.gateway.facts(connect_id);
            }
            let facts = net.borrow_mut().facts(connect_id);
            facts.map_or_else(Facts::default, |facts| Facts {
                received_bytes: facts.bytes_in,
                sent_bytes: facts.bytes_out,
                ..Facts::default()
            })
        };
        let answer = roles.engine.session().answer(query, facts);
        match answer.expect("a question is for the data role or for the session role") {
            Answer::Counts(mut counts) => {
                roles.engine.data().count(&mut counts);
                Answer::Counts(counts)
            }
            answer => answer,
        }
    }

    fn stats(&mut self) -> Stats {
        let mut stats = self.roles.stats.clone();
        stats.add(self.roles.engine.session().gauge());
        stats.add(self.roles.engine.data_mut().gauge());
        self.frontends.bolt.tell_traffic(&mut stats);
        self.frontends.apis.nacos.tell_traffic(&mut stats);
        stats.nacos_refused = self.frontends.apis.gateway.refused();
        if let Some(dns) = &self.frontends.dns {
            dns.tell_counts(&mut stats);
        }
        stats.cpu_ms = u64::try_from(Clock::on_cpu().as_millis()).unwrap_or(u64::MAX);
        stats.center_services = self.frontends.centers.follows() as u64;
        stats.centers_lost = self.frontends.centers.lost_count() as u64;
        stats.queue_outbox = (0..self.transport.mesh.cores())
            .map(|core| self.transport.mesh.owed(place(core)) as u64)
            .sum();
        stats
    }
}
