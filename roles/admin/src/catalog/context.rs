//! What one request may see, and how much time and memory its answer may take.

use std::cell::RefCell;

use bytes::Bytes;
use rollcall_base::messages::catalog::{CatalogBody, CatalogRequest};
use rollcall_core::limits;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::listing_memory::{ListingMemoryError, ListingReservation};
use serde::Serialize;
use serde_json::Value;

use crate::config_store::clients::ClientEditor;
use crate::node::AdminNode;
use crate::queries::scan::Pacer;

/// The JSON of a response.
pub(super) type Pieces = Vec<Bytes>;

/// JSON values that are separated by commas, and whose memory is reserved.
#[derive(Default)]
pub(super) struct Rows(Vec<u8>);

/// The state of one request.
pub(super) struct Context<'a> {
    pub(super) node: &'a dyn AdminNode,
    pub(super) request: &'a CatalogRequest,
    pub(super) client: ClientEditor,
    pub(super) pacer: Pacer<'a>,
    memory: RefCell<ListingReservation>,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        node: &'a dyn AdminNode,
        request: &'a CatalogRequest,
        client: ClientEditor,
    ) -> Self {
        Self {
            node,
            request,
            client,
            pacer: Pacer::new(node),
            memory: RefCell::new(node.facts().listings.begin()),
        }
    }

    /// The caller, as the audit log names it.
    pub(super) fn author(&self) -> String {
        let caller = &self.request.caller;
        let who = match &caller.principal {
            Some(principal) => format!("key {}", principal.name),
            None if caller.is_operator => "operator".to_owned(),
            None => "anonymous".to_owned(),
        };
        format!("{who} over {}", caller.protocol.as_str())
    }

    /// Whether the caller may see everything that the admin API shows.
    pub(super) fn sees_all(&self) -> bool {
        self.client.configs.lists_all
    }

    /// Whether the caller may see the name, the settings and the counts of a service.
    pub(super) fn sees_service(&self, id: &DataInfoId) -> bool {
        let CatalogRequest { caller, guard, .. } = self.request;
        guard.is_open() || guard.is_visible(caller, id)
    }

    /// Whether the caller may see the addresses of its instances and subscribers.
    pub(super) fn sees_addresses(&self, id: &DataInfoId) -> bool {
        let CatalogRequest { caller, guard, .. } = self.request;
        self.sees_all() || guard.allows(caller.principal.as_ref(), Permission::Subscribe, id)
    }

    /// Refuses the request unless `is_allowed`, which the permission to subscribe implies.
    pub(super) fn require(&self, is_allowed: bool, id: &DataInfoId) -> Result<(), Refusal> {
        let CatalogRequest { caller, guard, .. } = self.request;
        if is_allowed {
            return Ok(());
        }
        guard.authorize(caller, Permission::Subscribe, id).map(drop)
    }

    /// See [`Pacer::pace`].
    pub(super) async fn pace(&self) -> Result<(), Refusal> {
        self.pacer.pace().await
    }

    /// Encodes values for [`Self::list`].
    pub(super) async fn rows<T: Serialize>(
        &self,
        values: impl IntoIterator<Item = T>,
    ) -> Result<Rows, Refusal> {
        let mut json = Vec::new();
        for value in values {
            let start = json.len();
            json.extend((start > 0).then_some(b','));
            write(&mut json, &value);
            self.reserve(json.len() - start)?;
            self.pace().await?;
        }
        json.shrink_to_fit();
        Ok(Rows(json))
    }

    /// A response that is one value.
    pub(super) fn value(&self, value: &impl Serialize) -> Result<Pieces, Refusal> {
        let mut json = Vec::new();
        write(&mut json, value);
        self.reserve(json.len())?;
        Ok(vec![json.into()])
    }

    /// A response that is an array.
    pub(super) async fn list(
        &self,
        rows: impl IntoIterator<Item = Rows>,
    ) -> Result<Pieces, Refusal> {
        self.join("[", rows, "]").await
    }

    /// A response that is the object `fields`, with an array under `name` as its last field.
    pub(super) async fn object(
        &self,
        fields: &Value,
        name: &str,
        rows: impl IntoIterator<Item = Rows>,
    ) -> Result<Pieces, Refusal> {
        let mut head = fields.to_string();
        head.pop();
        self.join(&format!("{head},\"{name}\":["), rows, "]}").await
    }

    /// Joins rows between two texts.
    pub(super) async fn join(
        &self,
        head: &str,
        rows: impl IntoIterator<Item = Rows>,
        tail: &str,
    ) -> Result<Pieces, Refusal> {
        let (mut pieces, mut piece) = (Vec::new(), Vec::from(head));
        let filled = rows.into_iter().filter(|rows| !rows.0.is_empty());
        for (index, Rows(json)) in filled.enumerate() {
            piece.extend((index > 0).then_some(b','));
            for part in json.chunks(limits::HTTP_CHUNK_BYTES) {
                piece.extend_from_slice(part);
                if piece.len() >= limits::HTTP_CHUNK_BYTES {
                    pieces.push(Bytes::copy_from_slice(&piece));
                    piece.clear();
                    self.pace().await?;
                }
            }
        }
        piece.extend_from_slice(tail.as_bytes());
        pieces.push(piece.into());
        Ok(pieces)
    }

    pub(super) fn finish(self, pieces: Pieces) -> CatalogBody {
        self.memory.into_inner().finish(self.node.monotonic(), pieces)
    }

    fn reserve(&self, bytes: usize) -> Result<(), Refusal> {
        let reserved = self.memory.borrow_mut().add(self.pacer.recent_time(), bytes);
        reserved.map_err(|error| {
            let kind = match error {
                ListingMemoryError::TooLarge(_) => RefusalKind::TooLarge,
                ListingMemoryError::Busy | ListingMemoryError::Revoked => RefusalKind::Busy,
            };
            Refusal::new(kind, error.to_string())
        })
    }
}

fn write(json: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(json, value).expect("strings, numbers and lists always serialize");
}
