//! The publishers and subscribers in the client views of Nacos.
//!
//! A field has its names of both version 2 and version 3.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rollcall_base::http::params::canonical;
use rollcall_core::limits;
use rollcall_core::query::{ConnectionRow, PublisherRow, Query, RegistrationRow, Selection};
use rollcall_protocol::model::names::{DEFAULT_INSTANCE_ID, DataInfoId, Name};
use rollcall_protocol::nacos::Instance;
use rollcall_protocol::support::transfer_memory::TransferReservation;
use serde_json::{Value, json};

use super::NacosView;
use crate::api::rows::RowResponse;
use crate::node::QueryError;
use crate::queries::gather;

/// What a registration does not record about its connection.
struct ClientName {
    id: Name,
    agent: Option<Name>,
}

/// The gRPC clients of this node by address, at most one for each connection.
pub(super) struct ClientNames {
    by_address: BTreeMap<SocketAddr, ClientName>,
    _reserved: TransferReservation,
}

impl ClientNames {
    /// Looks up the clients that may hold the selected registrations.
    pub(super) async fn of(out: &RowResponse, selection: &Selection) -> Result<Self, QueryError> {
        let address = match selection {
            Selection::Connections(all) if all.len() == 1 => all.first().copied(),
            _ => None,
        };
        let query = |after| Query::Connections { address, after };
        let mut names = BTreeMap::new();
        gather::for_each(&*out.node, out.until, query, async |row: ConnectionRow| {
            if let Some(id) = row.client_info.connection {
                let agent = row.client_info.client_version;
                names.insert(canonical(row.address), ClientName { id, agent });
            }
            Ok(())
        })
        .await?;
        Ok(Self {
            _reserved: gather::reserve_rows(&*out.node, names.len() * limits::LISTING_ROW_BYTES)?,
            by_address: names,
        })
    }

    /// The id of a client of another protocol has the timestamp 0. Lookups ignore the timestamp.
    fn id(&self, address: SocketAddr) -> String {
        match self.by_address.get(&address) {
            Some(name) => name.id.to_string(),
            None => format!("0_{}_{}", address.ip(), address.port()),
        }
    }

    pub(super) fn publisher(&self, view: NacosView, row: &PublisherRow) -> Value {
        let registration = &row.registration;
        let instance = row.boxes.first().and_then(|text| Instance::parse(text));
        let Some(Instance { ip, port, cluster, .. }) = instance else {
            // A publisher of another protocol, whose data is not a Nacos instance.
            return service(&registration.data_info_id);
        };
        let client = json!({
            "clientId": self.id(canonical(registration.address)),
            "ip": ip,
            "port": port,
            "cluster": cluster,
            "clusterName": cluster,
        });
        if view == NacosView::PublishersOf {
            return client;
        }
        let mut published = service(&registration.data_info_id);
        published["registeredInstance"] = json!({ "ip": ip, "port": port, "cluster": cluster });
        published["publisherInfo"] = client;
        published
    }

    pub(super) fn subscriber(&self, view: NacosView, row: &RegistrationRow) -> Value {
        let address = canonical(row.address);
        let agent = self.by_address.get(&address).and_then(|it| it.agent.as_deref());
        let mut client = json!({
            "clientId": self.id(address),
            "ip": address.ip(),
            "port": address.port(),
            "appName": row.app.as_deref().unwrap_or("-"),
            "agent": agent.unwrap_or_default(),
            "address": address,
        });
        if view == NacosView::SubscribersOf {
            return client;
        }
        let mut subscribed = service(&row.data_info_id);
        (client["app"], client["addr"]) = (client["appName"].clone(), json!(address));
        subscribed["subscriberInfo"] = client;
        subscribed
    }
}

/// The Nacos name of a service.
fn service(id: &DataInfoId) -> Value {
    let namespace = match id.instance_id() {
        DEFAULT_INSTANCE_ID => "public",
        namespace => namespace,
    };
    json!({
        "namespace": namespace,
        "namespaceId": namespace,
        "group": id.group(),
        "groupName": id.group(),
        "serviceName": id.data_id(),
    })
}
