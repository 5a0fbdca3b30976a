//! The Rollcall nodes that an import writes to. A request fails over to the next node.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use rollcall_base::admin_api::access::KeyDescription;
use rollcall_base::admin_api::backup::StoredValueList;
use rollcall_base::admin_api::change::ChangeResponse;
use rollcall_base::admin_client::{AdminClient, FailoverNodes, escaped};
use rollcall_core::limits;
use rollcall_protocol::model::names::DataInfoId;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::Fallible;
use super::lock::locked;
use super::response::decode;

/// Writes a JSON body in a form that fits in a request of the admin API.
pub type BodyEncoder = fn(&Value) -> String;

pub(super) struct ImportTarget {
    nodes: Mutex<FailoverNodes<AdminClient>>,
    encode: BodyEncoder,
}

impl ImportTarget {
    pub(super) fn new(clients: Vec<AdminClient>, encode: BodyEncoder) -> Self {
        Self { nodes: Mutex::new(FailoverNodes::new(clients)), encode }
    }

    pub(super) fn request<T>(
        &self,
        timeout: Duration,
        send: impl Fn(&AdminClient) -> Fallible<T>,
    ) -> Fallible<T> {
        let mut nodes = locked(&self.nodes).clone();
        let first = nodes.current().to_owned();
        nodes.set_timeout(timeout);
        let result = nodes.request(send);
        // Another thread may have switched to another node meanwhile.
        let mut shared = locked(&self.nodes);
        if shared.current() == first {
            *shared = nodes;
        }
        result
    }

    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> Fallible<T> {
        decode(&self.get_json(path)?)
    }

    fn get_json(&self, path: &str) -> Fallible<Value> {
        self.request(limits::IMPORT_SHORT_TIMEOUT, |node| node.request_json("GET", path, ""))
    }

    /// Like [`Self::get`], for something that may not exist.
    pub(super) fn find<T: DeserializeOwned>(&self, path: &str) -> Fallible<Option<T>> {
        decode(&self.find_json(path)?.unwrap_or_default())
    }

    fn find_json(&self, path: &str) -> Fallible<Option<Value>> {
        self.request(limits::IMPORT_SHORT_TIMEOUT, |node| match node.send("GET", path, "")? {
            response if response.status == 404 => Ok(None),
            response => node.parse(&response.accept(node, path)?),
        })
    }

    /// Returns the data of the response. Its warnings only describe what the import is meant to do.
    pub(super) fn post(&self, path: &str, body: &Value) -> Fallible<Value> {
        let body = if body.is_null() { String::new() } else { (self.encode)(body) };
        self.request(limits::IMPORT_LONG_TIMEOUT, |node| {
            let response: Value = node.request_json("POST", path, &body)?;
            match decode(&response) {
                Ok(ChangeResponse::<Value> { success: true, data, .. }) => {
                    Ok(data.unwrap_or_default())
                }
                _ => Err(node.unexpected("the change is not confirmed")),
            }
        })
    }

    /// All access keys.
    pub(super) fn keys(&self) -> Fallible<Vec<KeyDescription>> {
        self.get("/api/access")
    }

    /// All stored values.
    pub(super) fn values(&self) -> Fallible<BTreeMap<DataInfoId, String>> {
        self.request(limits::IMPORT_LONG_TIMEOUT, |node| {
            let backup: Value =
                node.request_json("GET", "/api/operators?configs=false&plain=true", "")?;
            let StoredValueList { values } =
                decode(&backup).map_err(|_| node.unexpected("missing field `values`"))?;
            Ok(values.into_iter().map(|it| (it.id(), it.data)).collect())
        })
    }

    /// Stores values, and removes those that are `None`.
    pub(super) fn store(&self, values: &[(&DataInfoId, Option<&str>)]) -> Fallible {
        let (mut stored, mut removed) = (Vec::new(), Vec::new());
        for (id, data) in values {
            match data {
                Some(data) => stored.push(json!({"dataId": id.data_id(), "instanceId": id.instance_id(), "group": id.group(), "data": data})),
                None => removed.push([id.data_id(), id.instance_id(), id.group()]),
            }
        }
        self.post("/api/operators", &json!({"values": stored, "removedValues": removed})).map(drop)
    }
}

/// The parameters that name a service.
pub(super) fn service_query(id: &DataInfoId) -> String {
    query(&[("service", id.data_id()), ("instanceId", id.instance_id()), ("group", id.group())])
}

pub(super) fn query(pairs: &[(&str, &str)]) -> String {
    Vec::from_iter(pairs.iter().map(|(name, value)| format!("{name}={}", escaped(value)))).join("&")
}
