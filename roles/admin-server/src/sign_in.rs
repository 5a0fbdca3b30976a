//! The handlers for signing in to the console and signing out.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderValue, SET_COOKIE};
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::form_origin::FormOrigin;
use rollcall_admin::auth::login::Login;
use rollcall_admin::auth::route_policy::RoutePolicy;
use rollcall_admin::auth::tickets::{Account, SignIn, Ticket, Tickets, check_form, with_bearer};
use rollcall_admin::auth::{access, audit, user_header};
use rollcall_admin::operations::settings;
use rollcall_base::audit::{Event, Outcome};
use rollcall_base::config::MaskedString;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_console as console;
use rollcall_console::language::Language;
use rollcall_console::{ConsoleUser, PageContext, chosen_namespace};
use rollcall_io::http::{HttpRequest, HttpResponse, RequestHead, Urgency};
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{AccessKey, AdminRole};
use rollcall_meta_core::cluster_settings::sign_outs::SignOuts;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

use super::{AdminServer, menu};

const INVALID_SECRET: Message = message!("wrong_credentials", "wrong name or password");
/// The name under which password managers have stored what they send as `secret`.
const PLACEHOLDER_NAME: &str = "operator";

impl AdminServer {
    /// The sign-in that a trusted proxy or a ticket gives a request.
    pub(super) fn signed_in(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Option<SignIn>, ApiError> {
        if let Some(header) = user_header::find(&self.access, head, peer) {
            return user_header::sign_in(&*self.node, &self.access, head, header).map(Some);
        }
        Ok(self.tickets.redeem(head, &self.access, &self.node.meta(), self.node.wall_ms()))
    }

    pub(super) fn account(&self, request: &HttpRequest) -> Option<Account> {
        Some(self.signed_in(&request.head, request.peer).ok()??.account)
    }

    /// Who has sent a request that lacks a permission. Any other refusal has no authenticated user.
    pub(super) fn denied_user(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
        error: &ApiError,
    ) -> Option<String> {
        matches!(error, ApiError::Forbidden { .. }).then_some(())?;
        let signed_in = self.signed_in(head, peer).ok()?;
        self.user_of(signed_in.as_ref().map_or(head, |it| &it.head), peer)
    }

    fn user_of(&self, head: &RequestHead, peer: SocketAddr) -> Option<String> {
        let grant = access::check(&self.access, RoutePolicy::VITAL, head, peer, &self.node.meta());
        Some(grant.ok()?.user().to_owned())
    }

    /// The response to a rejected request for the console.
    pub(super) fn console_rejection(
        &self,
        error: &ApiError,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> HttpResponse {
        Language::of_request(&head.headers).during(|| match self.signed_in(head, peer) {
            Ok(signed_in) => {
                console::rejection(error, head, signed_in.map(|it| it.account).as_ref())
            }
            // The sign-in page cannot help a proxy's user.
            Err(_) => match user_header::refused_name(&self.access, head, error) {
                Some(name) => console::unknown_user(error, head, &name),
                None => console::failed_request(error, head),
            },
        })
    }

    /// Collects the inputs for rendering a console page.
    pub(super) fn page_context<'a>(&'a self, call: &'a ApiCall) -> PageContext<'a> {
        let user = ConsoleUser {
            menu: menu(call),
            is_signed_in: call.account.is_some(),
            may_operate: call.admin_role >= AdminRole::Operate,
            may_administer: call.admin_role == AdminRole::Administer,
            can_sign_in: self.access.token.is_some() || AccessKey::any_exists(&self.node.meta()),
        };
        let address = call.request.head.uri.path_and_query();
        PageContext {
            node: &*call.node,
            member: call.member.as_ref(),
            params: &call.params,
            page: address.map_or("", |address| address.as_str()),
            is_form_result: call.request.head.method == Method::POST,
            history: &self.history,
            user,
            account: call.account.as_ref(),
            user_tag: self.user_tag(call),
            credential: &call.credential,
            configs: &call.configs,
            requires_keys: self.access.requires_keys,
            now_ms: self.node.wall_ms(),
        }
    }

    fn user_tag(&self, call: &ApiCall) -> Option<u64> {
        let name = Some(&*call.credential).filter(|it| !it.is_empty())?;
        let key = call.member.as_ref().and_then(|_| AccessKey::find(&self.node.meta(), name));
        Some(self.tickets.user_tag(name, key.as_ref()))
    }

    /// `/console/sign-in` with the form fields `username`, `password` and `next`. In place of the first two,
    /// `secret` has the admin token or `NAME:SECRET`.
    pub(super) async fn sign_in(&self, call: &ApiCall) -> Result<HttpResponse, ApiError> {
        let (head, peer) = (&call.request.head, call.request.peer);
        let origin = FormOrigin::of(head, &self.access)?;
        let form = Params::from_form(&head.headers, &call.request.body)?;
        let log = |user: &str, outcome| {
            let line = audit::line(Event::SignIn, user, peer, head.uri.path(), &"console", outcome);
            line.log_once(self.node.wall_ms());
        };
        let retry = |error| {
            // What was typed as a name may be a password.
            let name = form.raw("username").map(str::trim);
            let user = name.filter(|it| AccessKey::find(&self.node.meta(), it).is_some());
            log(user.unwrap_or_default(), Outcome::Refused);
            self.on_rejected(call.port, head, peer, &error);
            let context = PageContext { params: &form, ..self.page_context(call) };
            Ok(console::sign_in_again(&context, &error))
        };
        let verified = match self.check_sign_in(&form, peer).await {
            Ok(Some(verified)) => verified,
            Ok(None) => return retry(ApiError::Unauthorized { why: INVALID_SECRET }),
            Err(wait) => return retry(ApiError::TooManyAttempts { wait }),
        };
        let secret = verified.reveal();
        let Some(cookie) = self.ticket(secret, call, origin) else {
            return retry(ApiError::Unauthorized { why: INVALID_SECRET });
        };
        if let Err(error) = self.check_may_view(call, secret) {
            return retry(error);
        }
        let user = with_bearer(head, secret).and_then(|head| self.user_of(&head, peer));
        log(&user.unwrap_or_default(), Outcome::Allowed);
        let mut response = console::redirect(form.value("next").unwrap_or_default());
        response.headers_mut().insert(SET_COOKIE, cookie);
        Ok(response)
    }

    /// Returns the credential that the form proves. The error is how long the address must wait.
    async fn check_sign_in(
        &self,
        form: &Params,
        peer: SocketAddr,
    ) -> Result<Option<MaskedString>, Duration> {
        let field = |name| form.raw(name).unwrap_or_default();
        let (name, password) = (field("username").trim(), field("password"));
        let secret = match form.value("secret") {
            Some(secret) => secret,
            None if name.is_empty() => password.trim(),
            // The response must not depend on whether a user has the placeholder as its name.
            None => match (Login { name, password, peer }).check(&*self.node, &self.access).await {
                Ok(None) if name == PLACEHOLDER_NAME => password.trim(),
                checked => return checked,
            },
        };
        let preparation = access::prepare(&self.access, secret, peer, &self.node.meta());
        if let Some(preparation) = preparation {
            preparation.await;
        }
        access::check_secret(&self.access, secret, peer, &self.node.meta())
    }

    /// The cookie for a verified credential.
    pub(super) fn ticket(
        &self,
        secret: &str,
        call: &ApiCall,
        origin: FormOrigin<'_>,
    ) -> Option<HeaderValue> {
        let (now_ms, is_tls) = (self.node.wall_ms(), call.request.is_tls);
        self.tickets.issue(secret, &self.access, &self.node.meta(), now_ms, is_tls, origin)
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

/// A copy of a request without its `Authorization` header, if the route is one on which signing in depends. Those
/// need no credentials, and the token of a gateway must not count as a guess.
pub(super) fn without_authorization(
    head: &RequestHead,
    route_path: &str,
    urgency: Urgency,
) -> Option<RequestHead> {
    let is_for_sign_in = urgency == Urgency::Vital && console::is_console_path(route_path);
    (is_for_sign_in && head.headers.contains_key(AUTHORIZATION)).then(|| {
        let mut head = head.clone();
        head.headers.remove(AUTHORIZATION);
        head
    })
}

/// `/console/sign-out`. If it fails, the browser keeps its ticket, so that the user can try again.
pub(super) async fn sign_out(
    admin: &AdminServer,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let (node, head) = (&*admin.node, &call.request.head);
    check_form(head, &admin.access)?;
    let now_ms = node.wall_ms();
    let tickets =
        Vec::from_iter(admin.tickets.valid(&head.headers, &admin.access, &node.meta(), now_ms));
    for Ticket { key_name, expires_ms, .. } in tickets {
        let end =
            |state: &MetaState| Ok(Ok(SignOuts::command(state, &key_name, expires_ms, now_ms)));
        let ended =
            settings::change(node, end).await.unwrap_or_else(|error| Err(error.to_message()));
        ended.map_err(|cause| ApiError::Unavailable {
            why: message!(
                "sign_out_failed",
                "the sign-out is not confirmed, so you may still be signed in; try again: {cause}",
                cause
            ),
        })?;
    }
    let mut response = console::redirect("");
    response.headers_mut().insert(SET_COOKIE, Tickets::clear_cookie());
    chosen_namespace::forget(&mut response);
    Ok(response)
}
