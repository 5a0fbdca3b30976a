//! Answers admin queries on a data core, from its engine and its front ends.

use rollcall_cluster::stats::Stats;
use rollcall_core::access::Protocol;
use rollcall_core::access::cut_offs::{ClientAccess, KeyPlan, key_names};
use rollcall_core::engine::answer_with_leases;
use rollcall_core::query::{ConnectionRow, PageCursor, Query, QueryResult, ResultPage};
use rollcall_core::session::queries::TransportInfo;
use rollcall_io::clock::Clock;
use rollcall_io::executor::mesh::MeshAddress;
use rollcall_protocol::model::names::{ConnectId, CoreId};

use super::CoreIo;

impl CoreIo {
    pub(super) fn answer(&mut self, query: &Query) -> QueryResult {
        if *query == Query::Stats {
            return QueryResult::Stats(Box::new(self.stats()));
        }
        if *query == Query::Centers {
            return QueryResult::Centers(self.frontends.federation.reports());
        }
        if *query == Query::Counts {
            // A search of the history counts first, so that it finds the latest changes.
            self.flush_history();
        }
        if let Query::ConnectionAccess(plan, after) = query {
            return QueryResult::Access(self.connection_access(plan, after.clone()));
        }
        if let Query::PollAccess(plan, after) = query {
            let apis = &self.frontends.apis;
            let change = plan.prepare(&apis.shared.auth.guard.borrow());
            let (rows, next) =
                apis.listeners.table().poll_access(&change.after, after.position().0);
            return QueryResult::Access(ResultPage { rows, next: next.map(PageCursor::at) });
        }
        if let Query::LeaseAccess(plan, after) = query {
            let change = plan.prepare(&self.frontends.apis.shared.auth.guard.borrow());
            return QueryResult::Access(self.handler.engine.data().lease_access(change, after));
        }
        if let Query::Listens(selection, after) = query {
            let table = self.frontends.apis.listeners.table();
            return QueryResult::Listens(table.statuses(selection, *after));
        }
        if let Query::Listeners(query) = query {
            return QueryResult::Listeners(self.frontends.apis.listeners.list(query));
        }
        self.answer_from_engine(query)
    }

    fn answer_from_engine(&mut self, query: &Query) -> QueryResult {
        let (frontends, handler) = (&mut self.frontends, &mut self.handler);
        if let Query::Busiest { name_filter } = query {
            let now = handler.engine.now().monotonic;
            return QueryResult::Busiest(handler.engine.data().busiest(now, name_filter));
        }
        handler.engine.data_mut().index_for(query);
        if let Some(answer) = handler.engine.data().answer(query) {
            return answer;
        }
        let net = std::cell::RefCell::new(&mut frontends.bolt);
        let facts = |connect_id: ConnectId| {
            let mut info = if connect_id.is_virtual() {
                frontends.apis.shared.gateway.connection_details(connect_id)
            } else {
                TransportInfo::default()
            };
            let of_sockets = match info.protocol {
                None => net.borrow_mut().traffic_of(connect_id),
                Some(Protocol::Dns) => frontends.dns.as_ref().map(|it| it.traffic()),
                Some(_) => frontends.apis.nacos.traffic_of(connect_id),
            };
            info.traffic = of_sockets.unwrap_or(info.traffic);
            info
        };
        handler.engine.handle_queued();
        let answer = answer_with_leases(&handler.engine, query, facts);
        match answer.expect("either the data role or the session role answers every query") {
            QueryResult::Counts(mut counts) => {
                handler.engine.data().count(&mut counts);
                counts.publishers += handler.engine.persistent().served_count();
                QueryResult::Counts(counts)
            }
            QueryResult::Connections(mut page) => {
                page.rows.iter_mut().for_each(|row| self.add_keys(row));
                QueryResult::Connections(page)
            }
            answer => answer,
        }
    }

    fn add_keys(&self, row: &mut ConnectionRow) {
        let apis = &self.frontends.apis;
        let guard = apis.shared.auth.guard.borrow();
        row.keys = match row.id {
            Some(id) if id.is_virtual() => apis.shared.logins.keys_of(id, &guard),
            Some(id) => key_names(&guard, &self.handler.permissions.principals_of(id, &guard)),
            None => Vec::new(),
        };
    }

    fn connection_access(&mut self, plan: &KeyPlan, after: PageCursor) -> ResultPage<ClientAccess> {
        let query = Query::Connections { address: None, after };
        let answer = self.handler.engine.session().query(&query, |_| TransportInfo::default());
        let Some(QueryResult::Connections(page)) = answer else {
            return ResultPage::last(Vec::new());
        };
        let apis = &self.frontends.apis;
        let change = plan.prepare(&apis.shared.auth.guard.borrow());
        let rows = page.rows.into_iter().filter_map(|row| {
            let (id, mut client) = (row.id?, ClientAccess::new(row.address, row.app, Vec::new()));
            if id.is_virtual() {
                apis.shared.logins.find_losses(id, &change.after, &mut client);
            } else {
                client.bolt = Some(id);
                client.principals = self.handler.permissions.principals_of(id, &change.after);
            }
            Some(client)
        });
        ResultPage { rows: rows.collect(), next: page.next }
    }

    fn stats(&mut self) -> Stats {
        let mut stats = self.handler.stats.clone();
        stats.add(self.handler.engine.session().refresh_stats());
        stats.add(self.handler.engine.data_mut().refresh_stats());
        stats.publishers += self.handler.engine.data().served_lease_count();
        stats.publishers += self.handler.engine.persistent().served_count();
        self.frontends.bolt.report_traffic(&mut stats);
        let apis = &self.frontends.apis;
        apis.nacos.add_traffic_stats(&mut stats);
        apis.report_http(&mut stats);
        apis.listeners.add_stats(&mut stats);
        apis.shared.gateway.table().count_connections(&mut stats);
        stats.memory_connections += apis.shared.gateway.table().memory_bytes() as u64;
        let requests = apis.shared.requests.borrow();
        stats.add_admission(requests.counts(), requests.waiting_count());
        stats.queue_waiting_bytes = requests.waiting_bytes() as u64;
        stats.memory_buffers += stats.queue_waiting_bytes;
        apis.shared.auth.request_counts.add_stats(&mut stats);
        stats.nacos_refused = apis.shared.auth.refused();
        if let Some(dns) = &self.frontends.dns {
            dns.add_stats(&mut stats);
        }
        if let Some(history) = self.history.as_ref().filter(|_| self.core.0 == 0) {
            stats.history_dropped = history.pool().dropped();
        }
        stats.cpu_ms = u64::try_from(Clock::thread_cpu_time().as_millis()).unwrap_or(u64::MAX);
        stats.center_services = self.frontends.federation.subscription_count() as u64;
        stats.centers_lost = self.frontends.federation.lost_count() as u64;
        stats.center_lists_refused = self.frontends.federation.dropped_lists();
        stats.mesh_batches = self.mesh.sent_batches();
        stats.queue_outbox = (0..self.cores)
            .map(|core| self.mesh.queued(MeshAddress::Core(CoreId(core))) as u64)
            .sum();
        stats
    }
}
