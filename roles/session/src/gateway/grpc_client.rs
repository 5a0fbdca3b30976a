//! What only a gRPC connection has: its send queue, its credentials and its setup.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::config::redaction::redact_echo;
use rollcall_cluster::admission::connections::AppPermit;
use rollcall_core::access::{ConnectionIdentity, Credential, Guard, Principal, Protocol};
use rollcall_core::limits;
use rollcall_core::query::ClientInfo;
use rollcall_core::sdk_answers;
use rollcall_core::virtual_connections::{CallResult, Reply};
use rollcall_io::clock::Clock;
use rollcall_io::grpc::GrpcSendQueue;
use rollcall_meta_core::config_store::GrayClient;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::{ConnectId, DataInfoId};
use rollcall_protocol::nacos::failure::{CallType, Failure};
use rollcall_protocol::nacos::push_order::PushOrder;
use rollcall_protocol::nacos::ref_time::UNKNOWN_REF_TIME;
use rollcall_protocol::nacos::request::NacosRequestError;
use rollcall_protocol::nacos::response::NacosResponse;
use rollcall_protocol::nacos::sdk::Sdk;
use rollcall_protocol::nacos::{InstanceFilter, service_info, unsupported};
use rollcall_protocol::refusal::Refusal;

use super::{Gateway, Outlet};

/// A Nacos gRPC client.
pub struct GrpcClient {
    /// It can change at the setup.
    id: Cell<ConnectId>,
    pub(crate) peer: SocketAddr,
    local: SocketAddr,
    pub(crate) opened_at: Instant,
    /// Whether a trusted proxy has named `peer`.
    pub(crate) is_forwarded: Cell<bool>,
    pub(crate) outbox: Rc<GrpcSendQueue>,
    pub(crate) push_order: RefCell<PushOrder>,
    /// The keys and the certificate that it has authenticated with.
    pub(crate) identity: RefCell<ConnectionIdentity>,
    pub(crate) login: RefCell<ConnectionLogin>,
    pub(crate) has_operator_certificate: Cell<bool>,
    /// The version and labels that it has announced.
    pub(crate) client_info: RefCell<ClientInfo>,
    pub(crate) sdk: Cell<Sdk>,
    /// What the rules of gray releases see of it.
    pub(crate) gray: RefCell<GrayClient>,
    /// Counts it against the limit of its application.
    pub(crate) app_permit: RefCell<Option<AppPermit>>,
    /// Whether a call has been refused for lack of a setup.
    pub(crate) is_told_to_reconnect: Cell<bool>,
    /// A hash of the last MCP server and version that it has not found.
    pub(crate) missed_server: Cell<Option<u64>>,
}

/// What a gRPC connection has last presented. An idle client sends no credentials, so its token is
/// checked again whenever the keys change.
#[derive(Default)]
pub(crate) struct ConnectionLogin {
    /// The token, and when it arrived in Unix milliseconds.
    pub(crate) token: Option<(Box<str>, u64)>,
    /// The key of a provisional login.
    pub(crate) provisional: Option<Arc<Principal>>,
    /// Counts the changes, because each one visits all registrations of the connection.
    pub(crate) change_count: usize,
}

/// The stream of a unary call that has no response yet.
pub(crate) struct GrpcStream {
    pub(crate) client: Rc<GrpcClient>,
    pub(crate) number: u32,
    pub(crate) call_type: CallType,
    pub(crate) request_id: String,
}

/// A call that the table answers.
pub(crate) struct GrpcCall(pub(crate) GrpcStream, pub(crate) ResponseKind);

/// The type of a call's response.
pub(crate) enum ResponseKind {
    Published {
        operation: &'static str,
        is_batch: bool,
    },
    Subscribed,
    /// Clients need a list of this service even if none is available.
    Unsubscribed(DataInfoId, InstanceFilter),
    Queried,
}

impl GrpcClient {
    pub(crate) fn id(&self) -> ConnectId {
        self.id.get()
    }
}

impl ConnectionLogin {
    /// Whether the previous call has presented this credential.
    pub(crate) fn is_last_token(&self, credential: Credential<'_>) -> bool {
        let last = self.token.as_ref();
        matches!(credential, Credential::Token(token) if last.is_some_and(|(it, _)| **it == *token))
    }

    /// The holder that the last token stands for, if `principal` has no key, or an earlier secret of that one.
    pub(crate) fn gained_key(
        &self,
        guard: &Guard,
        principal: Option<&Principal>,
    ) -> Option<Principal> {
        let key = principal.filter(|it| !it.is_certificate());
        let is_newest = key.is_some_and(|it| guard.has_newest_secret(it));
        let (token, at_ms) = self.token.as_ref().filter(|_| !is_newest)?;
        // A token cannot be guessed, so this needs no throttle.
        let holder = guard.verify(Credential::Token(token), *at_ms)?.principal?;
        let is_gain = match guard.key_name(key) {
            Some(name) => *name == *holder.name && guard.has_newest_secret(&holder),
            None => !guard.has_ended(&holder),
        };
        is_gain.then_some(holder)
    }

    /// Whether the client may get further with its next token.
    pub(crate) fn is_stale(&self, guard: &Guard, principal: Option<&Principal>) -> bool {
        // A key with an imported hash may have the password of a provisional login.
        let is_unmatched = |login: &Principal| {
            guard.keys().find(&login.name).is_some() && guard.key_name(Some(login)).is_none()
        };
        self.token.is_some()
            && guard.key_name(principal).is_none()
            && self.provisional.as_deref().is_none_or(is_unmatched)
    }
}

impl GrpcCall {
    pub(super) fn respond(self, gateway: &Gateway, result: CallResult) {
        let Self(stream, kind) = self;
        if let Ok(Reply::Redated(service, ref_time)) = result {
            let is_query = stream.call_type == CallType::Query;
            return stream
                .respond(gateway, Ok(NacosResponse::Redated { is_query, service, ref_time }));
        }
        let list = result.map(|reply| reply.into_list());
        let response = match kind {
            ResponseKind::Published { operation, is_batch } => {
                list.map(|_| NacosResponse::Published { operation, is_batch })
            }
            ResponseKind::Subscribed => list.map(NacosResponse::Subscribed),
            ResponseKind::Unsubscribed(service, filter) => {
                let empty =
                    |_| service_info::encode_empty(&service, &filter, UNKNOWN_REF_TIME).into();
                Ok(NacosResponse::Subscribed(list.unwrap_or_else(empty)))
            }
            ResponseKind::Queried => list.map(NacosResponse::Queried),
        };
        stream.respond(gateway, response);
    }
}

impl GrpcStream {
    pub(crate) fn respond(self, gateway: &Gateway, response: Result<NacosResponse, Refusal>) {
        match response {
            Ok(response) => self
                .client
                .outbox
                .respond(self.number, response.encode(&self.request_id, self.client.sdk.get())),
            Err(refusal) => {
                let failure =
                    sdk_answers::refused(self.client.sdk.get(), self.call_type, refusal.kind);
                self.fail(gateway, failure, &refusal);
            }
        }
    }

    /// Counts and logs a refusal, and sends it as this failure.
    pub(crate) fn fail(self, gateway: &Gateway, failure: Failure, refusal: &Refusal) {
        gateway.auth.refuse(Protocol::NacosGrpc, self.client.peer, refusal);
        let message = redact_echo(&refusal.message);
        let response = failure.encode(self.call_type, &self.request_id, &message);
        self.client.outbox.respond(self.number, response);
    }

    /// Fails a call that is malformed or of an unsupported type.
    pub(crate) fn fail_undecoded(self, gateway: &Gateway, error: NacosRequestError) {
        let NacosRequestError::UnknownType(request_type) = &error else {
            let failure = sdk_answers::undecodable(self.client.sdk.get(), &error);
            return self.fail(gateway, failure, &error.into());
        };
        let message = redact_echo(&error.to_string());
        let response = unsupported::response(request_type, &self.request_id, &message);
        gateway.auth.refuse(Protocol::NacosGrpc, self.client.peer, &error.into());
        self.client.outbox.respond(self.number, response);
    }
}

impl Gateway {
    pub(crate) fn open_grpc(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Rc<GrpcSendQueue>,
    ) -> Rc<GrpcClient> {
        self.update(|table| {
            let client = Rc::new(GrpcClient {
                id: Cell::new(table.open_grpc(peer, local)),
                local,
                peer,
                is_forwarded: Cell::default(),
                outbox,
                push_order: RefCell::default(),
                identity: RefCell::default(),
                login: RefCell::default(),
                has_operator_certificate: Cell::default(),
                client_info: RefCell::default(),
                sdk: Cell::default(),
                gray: RefCell::new(GrayClient::new(peer.ip(), "", "")),
                app_permit: RefCell::default(),
                is_told_to_reconnect: Cell::default(),
                missed_server: Cell::default(),
                opened_at: Clock::monotonic(),
            });
            table.host.insert(client.id(), Outlet::Grpc(Rc::clone(&client)));
            table.close_if_refused(client.id());
            client
        })
    }

    /// Records the SDK that a client has named in its first setup request.
    pub(crate) fn set_sdk(&self, id: ConnectId, sdk: Sdk) {
        let Some(client) = self.grpc_client(id) else {
            return;
        };
        client.sdk.set(sdk);
        self.update(|table| {
            client.id.set(table.set_sdk(id, sdk, client.local));
            table.host.insert(client.id(), Outlet::Grpc(client));
        });
    }

    pub(crate) fn grpc_client(&self, id: ConnectId) -> Option<Rc<GrpcClient>> {
        self.table.borrow().host.grpc(id).cloned()
    }

    /// Closes the connections of the clients that have stopped reading.
    pub(crate) fn close_stalled(&self) {
        for client in self.table.borrow().host.grpc_clients() {
            if client.outbox.stalled_for() > limits::WRITE_STALL_MAX {
                client.outbox.close(SocketEndedBy::Us(CloseReason::Stalled));
            }
        }
    }
}
