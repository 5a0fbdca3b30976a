//! Responses to client requests, and their encoding with the protocol, codec and checksum mode of
//! the request.

use std::borrow::Cow;

use rollcall_cluster::stats::Stats;
use rollcall_protocol::bolt::{self, Head, Protocol, Status};
use rollcall_protocol::model::names::{Name, RegisterId};
use rollcall_protocol::sofa::{
    PushResult, RegisterResponse, register_response, result, sync_config_response,
};

use super::introduction::Introduction;
use super::refusal::RefusedRegistration;

/// The framing and id of a request, which its response must repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTo {
    /// The frame version, with its checksum flag.
    pub protocol: Protocol,
    /// The serializer id.
    pub codec: u8,
    pub request_id: u32,
    /// Whether the request is one-way, and so gets no response.
    pub one_way: bool,
}

impl ReplyTo {
    /// For a request that did not arrive over Bolt. Only its id is used.
    pub fn from_id(request_id: u32) -> Self {
        Self { protocol: Protocol::V1, codec: bolt::CODEC_HESSIAN, request_id, one_way: false }
    }
}

/// The kind of registration that a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegistrationKind {
    /// `PublisherRegister`.
    Publisher,
    /// `SubscriberRegister`.
    Subscriber,
    /// `ConfiguratorRegister`.
    Configurator,
}

impl RegistrationKind {
    /// The name as SOFARegistry's messages spell it.
    fn wire_name(self) -> &'static str {
        match self {
            Self::Publisher => "Publisher",
            Self::Subscriber => "Subscriber",
            Self::Configurator => "ConfiguratorRegister",
        }
    }

    fn success_message(self) -> &'static str {
        match self {
            Self::Publisher => "Publisher register success!",
            Self::Subscriber => "Subscriber register success!",
            Self::Configurator => "ConfiguratorRegister register success!",
        }
    }
}

/// The response to a client request.
#[derive(Debug, PartialEq, Eq)]
pub enum ClientResponse {
    /// The registration was accepted.
    Registered {
        kind: RegistrationKind,
        /// Echoed from the request.
        register_id: RegisterId,
        /// Echoed from the request.
        version: i64,
    },
    /// The registration was refused.
    Refused(Box<RefusedRegistration>),
    /// The owner has the batch of a gRPC client.
    BatchStored,
    /// The data centers whose lists the client may use.
    SyncConfig {
        /// The names that pushes carry, the local data center first.
        segments: Vec<Name>,
    },
    /// The response to the follower of another data center.
    Introduction(Box<Introduction>),
    /// A `CancelAddressRequest` was carried out.
    Cancelled,
    /// A `CancelAddressRequest` was rejected for this reason.
    CancelRejected(&'static str),
}

impl ClientResponse {
    /// An acceptance, which is counted in `stats`.
    pub(super) fn registered(
        kind: RegistrationKind,
        register_id: RegisterId,
        version: i64,
        stats: &mut Stats,
    ) -> Self {
        stats.responses_success += 1;
        Self::Registered { kind, register_id, version }
    }

    /// A refusal, which is counted in `stats`.
    pub(super) fn refused(refused: Box<RefusedRegistration>, stats: &mut Stats) -> Self {
        stats.responses_refused += 1;
        refused.refusal.count(stats);
        Self::Refused(refused)
    }

    /// The id that an accepted publisher's response echoes. It is scoped to the owner, and the front
    /// end must put the client's own id in its place.
    pub fn publisher_id_mut(&mut self) -> Option<&mut RegisterId> {
        match self {
            Self::Registered { kind: RegistrationKind::Publisher, register_id, .. } => {
                Some(register_id)
            }
            _ => None,
        }
    }

    /// Appends the response frame to `out`, unless the request was one-way.
    pub fn encode(&self, reply_to: ReplyTo, out: &mut Vec<u8>) {
        if reply_to.one_way {
            return;
        }
        match self {
            Self::Registered { kind, register_id, version } => {
                write(reply_to, register_response::CLASS, out, |out| {
                    register_response::write_success(
                        register_id,
                        *version,
                        kind.success_message(),
                        out,
                    )
                })
            }
            Self::Refused(refused) => {
                let is_permanent = refused.refusal.is_permanent();
                let (kind, refusal) = (refused.kind.wire_name(), &refused.refusal);
                let response = RegisterResponse {
                    success: is_permanent,
                    regist_id: None,
                    version: refused.version,
                    refused: is_permanent,
                    message: Some(Cow::Owned(format!("{kind} register failed! {refusal}"))),
                };
                write(reply_to, register_response::CLASS, out, |out| response.encode(out));
            }
            Self::SyncConfig { segments } => {
                write(reply_to, sync_config_response::CLASS, out, |out| {
                    let segments = segments.iter().map(|segment| &**segment);
                    sync_config_response::write_success(out, segments);
                })
            }
            Self::Introduction(it) => {
                write(reply_to, sync_config_response::CLASS, out, |out| it.encode(out))
            }
            Self::BatchStored => {}
            Self::Cancelled => write_result(reply_to, true, None, out),
            Self::CancelRejected(reason) => write_result(reply_to, false, Some(reason), out),
        }
    }
}

fn write_result(
    reply_to: ReplyTo,
    success: bool,
    message: Option<&'static str>,
    out: &mut Vec<u8>,
) {
    let message = message.map(Cow::Borrowed);
    let response = PushResult { success, message };
    write(reply_to, result::CLASS, out, |out| response.encode(out));
}

fn write(reply_to: ReplyTo, class: &str, out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    let head = Head {
        protocol: reply_to.protocol,
        kind: bolt::Kind::Response { status: Status::Success },
        codec: reply_to.codec,
        request_id: reply_to.request_id,
        class,
    };
    head.write(out, content);
}
