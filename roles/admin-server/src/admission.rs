//! Checks the credential of a request again while the request lasts.
//!
//! A request is admitted by its head. Its client can then take a long time to send the body, or to read the response.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;

use hyper::body::Body as _;
use rollcall_admin::auth::access::{self, AdminGrant};
use rollcall_admin::auth::route_policy::RoutePolicy;
use rollcall_admin::auth::tickets::with_bearer;
use rollcall_base::http::access::bearer;
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::{HttpBody, HttpResponse, Interrupted, RequestHead, Urgency};
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;

use super::AdminServer;

const ENDED: ApiError = ApiError::Unauthorized {
    why: message!("credential_ended", "the sign-in or the credential of this request has ended"),
};

/// How a request with a credential was admitted.
pub(super) struct Admission {
    route: RoutePolicy,
    /// Its bearer token is marked as verified, so checking it again is no guess and needs no password hash.
    head: RequestHead,
    peer: SocketAddr,
    is_signed_in: bool,
    credential_name: Box<str>,
}

impl Admission {
    /// Returns `None` if the request does not depend on a credential.
    pub(super) fn new(
        admin: &AdminServer,
        route: RoutePolicy,
        grant: &AdminGrant,
        (head, peer): (&RequestHead, SocketAddr),
        is_signed_in: bool,
    ) -> Option<Self> {
        if route.urgency == Urgency::Vital || grant.credential_name().is_empty() {
            return None;
        }
        let verified = bearer(&head.headers).filter(|_| !is_signed_in).and_then(|given| {
            let secret = access::check_secret(&admin.access, given, peer, &admin.node.meta());
            with_bearer(head, secret.ok()??.reveal())
        });
        let head = verified.unwrap_or_else(|| head.clone());
        Some(Self {
            route,
            head,
            peer,
            is_signed_in,
            credential_name: grant.credential_name().into(),
        })
    }

    /// What the request may do at this moment.
    pub(super) fn renew(&self, admin: &AdminServer) -> Result<AdminGrant, ApiError> {
        let signed_in = match self.is_signed_in {
            true => Some(admin.signed_in(&self.head, self.peer)?.ok_or(ENDED)?),
            false => None,
        };
        let head = signed_in.as_ref().map_or(&self.head, |it| &it.head);
        let grant = access::check(&admin.access, self.route, head, self.peer, &admin.node.meta())?;
        if grant.credential_name() == &*self.credential_name { Ok(grant) } else { Err(ENDED) }
    }

    /// Makes a response that is sent in pieces end with the credential.
    pub(super) async fn guard(
        self,
        admin: Rc<AdminServer>,
        response: HttpResponse,
    ) -> HttpResponse {
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let (head, mut body) = response.into_parts();
        let guarded = HttpBody::produced(move |mut sink| async move {
            while let Some(frame) = poll_fn(|it| Pin::new(&mut body).poll_frame(it)).await {
                self.renew(&admin).map_err(|error| Interrupted(error.to_message()))?;
                sink.send(frame?.into_data().unwrap_or_default()).await;
                sink.flush().await;
            }
            Ok(())
        });
        match guarded.await {
            Ok(body) => HttpResponse::from_parts(head, body),
            Err(interrupted) => ApiError::from(interrupted).into_response(),
        }
    }
}
