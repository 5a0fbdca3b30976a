//! The handlers for signing in to the console and signing out.

use hyper::header::SET_COOKIE;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::{HttpResponse, RequestHead};
use rollcall_meta_core::auth::{AccessKey, AdminRole};

use super::{AdminServer, menu};
use crate::api::ApiCall;
use crate::auth::access;
use crate::auth::form_origin::FormOrigin;
use crate::auth::route_policy::RoutePolicy;
use crate::auth::tickets::{Tickets, check_form, with_bearer};
use crate::console::{self, ConsoleUser, PageContext};

const INVALID_SECRET: &str = "invalid token or access key";

impl AdminServer {
    /// The request with its ticket's secret as a bearer token, if it has a valid ticket.
    pub(super) fn signed_in(&self, head: &RequestHead) -> Option<RequestHead> {
        self.tickets.redeem(head, &self.access, &self.node.meta(), self.node.wall_ms())
    }

    /// Collects the inputs for rendering a console page.
    pub(super) fn page_context<'a>(&'a self, call: &'a ApiCall) -> PageContext<'a> {
        let user = ConsoleUser {
            menu: menu(call),
            is_signed_in: self.signed_in(&call.request.head).is_some(),
            may_operate: call.admin_role >= AdminRole::Operate,
            can_sign_in: self.access.token.is_some() || AccessKey::any_exists(&self.node.meta()),
        };
        let address = call.request.head.uri.path_and_query();
        PageContext {
            node: &*call.node,
            member: call.member.as_ref(),
            params: &call.params,
            page: address.map_or("", |address| address.as_str()),
            history: &self.history,
            user,
            configs: &call.configs,
            requires_keys: self.access.requires_keys,
            now_ms: self.node.wall_ms(),
        }
    }

    /// `/console/sign-in` with the form fields `secret` and `next`.
    pub(super) async fn sign_in(&self, call: &ApiCall) -> Result<HttpResponse, ApiError> {
        let (head, peer) = (&call.request.head, call.request.peer);
        let origin = FormOrigin::of(head, &self.access)?;
        let form = Params::from_form(&head.headers, &call.request.body)?;
        let retry = |error| {
            self.on_rejected(call.port, head, peer, &error);
            let context = PageContext { params: &form, ..self.page_context(call) };
            Ok(console::sign_in_again(&context, &error))
        };
        let secret = form.value("secret").unwrap_or_default();
        let preparation = access::prepare(&self.access, secret, peer, &self.node.meta());
        if let Some(preparation) = preparation {
            preparation.await;
        }
        let checked = access::check_secret(&self.access, secret, peer, &self.node.meta());
        let verified = match checked {
            Ok(Some(verified)) => verified,
            Ok(None) => {
                return retry(ApiError::Unauthorized { why: INVALID_SECRET });
            }
            Err(wait) => return retry(ApiError::TooManyAttempts { wait }),
        };
        let secret = verified.reveal();
        let (now_ms, is_tls) = (self.node.wall_ms(), call.request.is_tls);
        let cookie =
            self.tickets.issue(secret, &self.access, &self.node.meta(), now_ms, is_tls, origin);
        let Some(cookie) = cookie else {
            return retry(ApiError::Unauthorized { why: INVALID_SECRET });
        };
        if let Err(error) = self.check_may_view(call, secret) {
            return retry(error);
        }
        let mut response = console::redirect(form.value("next").unwrap_or_default());
        response.headers_mut().insert(SET_COOKIE, cookie);
        Ok(response)
    }

    /// Checks that the secret allows viewing the console. An access key may have no permission.
    fn check_may_view(&self, call: &ApiCall, secret: &str) -> Result<(), ApiError> {
        let (head, peer) = (&call.request.head, call.request.peer);
        let invalid = ApiError::Unauthorized { why: INVALID_SECRET };
        let head = with_bearer(head, secret).ok_or(invalid)?;
        access::check(&self.access, RoutePolicy::START_PAGE, &head, peer, &self.node.meta())
            .map(drop)
    }
}

/// `/console/sign-out`.
pub(super) async fn sign_out(
    admin: &AdminServer,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    check_form(&call.request.head, &admin.access)?;
    let mut response = console::redirect("");
    response.headers_mut().insert(SET_COOKIE, Tickets::clear_cookie());
    Ok(response)
}
