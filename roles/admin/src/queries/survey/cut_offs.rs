//! Finds the clients of all nodes that a change of the access keys would cut off.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_base::http::params::canonical;
use rollcall_base::text::printable::printable;
use rollcall_core::access::cut_offs::LeaseClientId;
use rollcall_core::access::cut_offs::{AccessLoss, ClientAccess, KeyPlan, key_names};
use rollcall_core::access::{KeyChange, Revocation};
use rollcall_core::limits;
use rollcall_core::persistent::unlisted_by;
use rollcall_core::query::{
    ConfiguratorRow, Query, RegistrationRow, Selection, SharedPublisher, SubscriberRow,
};
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::KeyEdits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{DataInfoId, Name};
use serde::{Deserialize, Serialize};

use super::{SurveyResults, this_node};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::Survey;
use crate::queries::gather::for_each;
use crate::queries::keys::current_guard;
use crate::queries::peers::{ask_all, peer_queries};

peer_queries! {
    CutOffsQuery(edits: KeyEdits) -> json(CutOffs) = Console(Survey::CutOffs(edits));
}

/// The clients that a change cuts off.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct CutOffs {
    /// Their number, without the clients of leases.
    count: u64,
    /// Several nodes may serve the leases of one client.
    lease_clients: BTreeSet<LeaseClientId>,
    /// Those with the most harmful losses.
    named: BTreeSet<CutOff>,
    /// The nodes whose clients are unknown.
    unchecked: Vec<Name>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct CutOff {
    loss: AccessLoss,
    loss_count: u64,
    client: String,
    keys: Vec<Name>,
    app: Name,
    node: Name,
    lease_client: Option<LeaseClientId>,
}

impl CutOffs {
    /// Asks all session nodes, and the data nodes for their leases. With `requires_keys`, having no key allows nothing.
    pub(crate) async fn find(node: &dyn AdminNode, edits: KeyEdits, requires_keys: bool) -> Self {
        let others =
            ask_all(node, |it| it.roles.session || it.roles.data, CutOffsQuery(edits.clone()));
        let own = local_cut_offs(node, &edits).await.ok();
        let results = SurveyResults::new(node, own, others.await);
        let mut all = Self { unchecked: results.unresponsive, ..Self::default() };
        for (name, of_node) in results.by_node {
            all.count = all.count.saturating_add(of_node.count);
            all.lease_clients.extend(of_node.lease_clients);
            for client in of_node.named {
                all.name(CutOff { node: name.clone(), ..client });
            }
        }
        all.add_persistent(&node.meta(), edits, requires_keys);
        all
    }

    /// A summary and one line for each named client. `verb` is "cuts off" or "would cut off".
    pub(crate) fn lines(&self, is_foreseen: bool) -> Vec<Message> {
        let count = self.count.saturating_add(self.lease_clients.len() as u64);
        let shown = self.named.len() as u64;
        let mut lines = Vec::new();
        if count > 0 {
            let clients = match count {
                1 => message!("one_client", "1 client"),
                _ => message!("clients", "{count} clients", count),
            };
            let line = match is_foreseen {
                true => message!("cut_off_foreseen", "the change would cut off {clients}", clients),
                false => message!("cut_off_done", "the change cuts off {clients}", clients),
            };
            lines.push(match shown < count {
                true => {
                    message!("cut_off_named", "{line}, of which {shown} are named", line, shown)
                }
                false => line,
            });
        }
        lines.extend(self.named.iter().map(CutOff::line));
        if !self.unchecked.is_empty() {
            let names = self
                .unchecked
                .iter()
                .map(|it| if it.is_empty() { this_node() } else { it.to_message() });
            lines.push(message!(
                "cut_off_unchecked",
                "the clients of {nodes} were not checked (no response in time), and may be cut off",
                nodes = Message::enumerate(names)
            ));
        }
        lines
    }

    fn name(&mut self, mut client: CutOff) {
        let id = client.lease_client;
        let earlier = self.named.extract_if(.., |it| id.is_some() && it.lease_client == id).next();
        if let Some(earlier) = earlier {
            let loss_count = earlier.loss_count.saturating_add(client.loss_count);
            client = CutOff { loss_count, ..client.min(earlier) };
        }
        self.named.insert(client);
        if self.named.len() > limits::CUT_OFFS_NAMED_MAX {
            self.named.pop_last();
        }
    }

    fn add(&mut self, mut client: ClientAccess, change: &KeyChange) {
        client.check_secret(change);
        let Some(loss) = client.loss else {
            return;
        };
        match client.lease_client {
            Some(id) => _ = self.lease_clients.insert(id),
            None => self.count += 1,
        }
        self.name(CutOff {
            loss,
            loss_count: client.loss_count,
            client: canonical(client.address).to_string(),
            keys: key_names(&change.before, &client.principals),
            app: client.app.unwrap_or_default(),
            node: Name::new(),
            lease_client: client.lease_client,
        });
    }

    fn add_persistent(&mut self, meta: &MetaState, edits: KeyEdits, requires_keys: bool) {
        let plan = KeyPlan::new(edits);
        let change = plan.prepare(&current_guard(meta, requires_keys));
        for (stored, author) in unlisted_by(change, meta) {
            self.count = self.count.saturating_add(1);
            self.name(CutOff {
                loss: AccessLoss::Publisher(stored.service.id()),
                loss_count: 1,
                client: format!(
                    "persistent instance {}:{}",
                    stored.instance.ip, stored.instance.port
                ),
                keys: key_names(
                    &change.before,
                    author.principal.iter().chain(author.login.as_deref()),
                ),
                app: Name::new(),
                node: Name::new(),
                lease_client: None,
            });
        }
    }
}

impl CutOff {
    fn line(&self) -> Message {
        let keys = self
            .keys
            .iter()
            .map(|name| message!("client_key", "key {name}", name = printable(name)));
        let given = |name: &Name| Some(printable(name)).filter(|it| !it.is_empty());
        let app = given(&self.app).map(|name| message!("client_app", "app {name}", name));
        let node = given(&self.node).map(|name| message!("node", "node {name}", name));
        let facts = Message::enumerate(keys.chain(app).chain(node));
        let loss = match &self.loss {
            AccessLoss::Publisher(id) => message!(
                "loses_registration",
                "loses its registration of {service}",
                service = printable(&service_name(id))
            ),
            AccessLoss::Subscription(id) => message!(
                "loses_subscription",
                "loses its subscription to {service}",
                service = printable(&service_name(id))
            ),
            AccessLoss::Listen(entry) => message!(
                "loses_entry",
                "loses access to the config entry {entry}",
                entry = printable(&entry.to_string())
            ),
            AccessLoss::Secret => {
                message!("loses_secret", "cannot authenticate again with its secret")
            }
        };
        let line = message!(
            "cut_off",
            "{client} ({facts}) {loss}",
            facts,
            loss,
            client = printable(&self.client)
        );
        match self.loss_count {
            0 | 1 => line,
            count => message!("cut_off_more", "{line}, and {count} more", line, count = count - 1),
        }
    }
}

/// Omits the default namespace and group.
fn service_name(id: &DataInfoId) -> String {
    let is_default = *id == DataInfoId::new(id.data_id(), "", "");
    if is_default { id.data_id().to_owned() } else { id.to_string() }
}

/// Checks this node's clients.
pub(super) async fn local_cut_offs(
    node: &dyn AdminNode,
    edits: &KeyEdits,
) -> Result<CutOffs, QueryError> {
    let until = node.monotonic() + limits::CUT_OFFS_TIMEOUT;
    let plan = Arc::new(KeyPlan::new(edits.clone()));
    let mut found = CutOffs::default();
    // Bounded by the Bolt connections of this node.
    let mut bolt = BTreeMap::<SocketAddr, ClientAccess>::new();
    for kind in [Query::ConnectionAccess, Query::PollAccess, Query::LeaseAccess] {
        let query = |after| kind(Arc::clone(&plan), after);
        for_each(node, until, query, async |client: ClientAccess| {
            if client.bolt.is_some() {
                bolt.insert(canonical(client.address), client);
            } else if let Some(change) = plan.prepared() {
                found.add(client, change);
            }
            Ok(())
        })
        .await?;
    }
    if let Some(change) = plan.prepared().filter(|_| !bolt.is_empty()) {
        check_bolt(node, until, change, &mut bolt).await?;
        bolt.into_values().for_each(|client| found.add(client, change));
    }
    Ok(found)
}

/// Records the losses of Bolt connections.
async fn check_bolt(
    node: &dyn AdminNode,
    until: Instant,
    change: &KeyChange,
    clients: &mut BTreeMap<SocketAddr, ClientAccess>,
) -> Result<(), QueryError> {
    let principals =
        clients.values().filter_map(|it| Some((it.bolt?, it.principals.clone()))).collect();
    let revocation = Revocation { change: change.clone(), principals, spared: BTreeSet::new() };
    let query = |after| Query::Publishers { selection: Selection::All, after };
    for_each(node, until, query, async |row: SharedPublisher| {
        let (id, address): (_, SocketAddr) =
            (row.publisher.holder.connect_id, row.publisher.address.into());
        if let Some(client) = clients.get_mut(&canonical(address))
            && client.bolt == Some(id)
            && revocation.ends_publisher(id, &row.publisher.register_id, &row.data_info_id)
        {
            client.add(AccessLoss::Publisher(row.data_info_id));
        }
        Ok(())
    })
    .await?;
    let mut check = |row: RegistrationRow, is_value: bool| {
        if let Some(client) = clients.get_mut(&canonical(row.address))
            && let Some(id) = client.bolt
            && !revocation.allows_subscriber(id, &row.data_info_id, is_value)
        {
            client.add(AccessLoss::Subscription(row.data_info_id));
        }
        Ok::<(), QueryError>(())
    };
    let query = |after| Query::Subscribers { selection: Selection::All, after };
    for_each(node, until, query, async |row: SubscriberRow| check(row.registration, false)).await?;
    let query = |after| Query::Configurators { selection: Selection::All, after };
    for_each(node, until, query, async |row: ConfiguratorRow| check(row.registration, true)).await
}

#[cfg(test)]
mod tests {
    use rollcall_core::access::Guard;

    use super::*;

    #[test]
    fn providers_are_named_first_and_unchecked_nodes_last() {
        let change = KeyChange { before: Guard::default(), after: Guard::default() };
        let mut found = CutOffs { unchecked: vec!["n3".into()], ..CutOffs::default() };
        let shop = DataInfoId::new("shop", "", "");
        for port in 1..=30 {
            let address = SocketAddr::from(([10, 0, 0, 7], port));
            let mut client = ClientAccess::new(address, Some("pay".into()), Vec::new());
            client.add(AccessLoss::Subscription(shop.clone()));
            if port == 30 {
                client.add(AccessLoss::Publisher(shop.clone()));
            }
            found.add(client, &change);
        }

        let lines = found.lines(false);

        assert_eq!(lines[0], "the change cuts off 30 clients, of which 20 are named");
        assert_eq!(
            lines[1],
            "10.0.0.7:30 (key anonymous, app pay) loses its registration of shop, and 1 more"
        );
        assert!(lines[21].starts_with("the clients of n3 were not checked"));
    }
}
