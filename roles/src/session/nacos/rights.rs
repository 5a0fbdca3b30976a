//! Who Nacos clients are, and whether they may do what they ask: a user is an access key, its password the secret, and the token that both give is shown
//! with each request.

use std::sync::Arc;

use hyper::StatusCode;
use rollcall_core::auth::{ANONYMOUS, Right};
use rollcall_core::model::names::{ConnectId, DataInfoId};
use rollcall_core::protocol::nacos::request::Asked;
use rollcall_core::protocol::nacos::response::Answer;
use rollcall_core::protocol::nacos::{Form, Service};
use rollcall_core::session::Refusal;
use rollcall_io::clock::Clock;
use rollcall_io::http::RequestHead;
use rollcall_io::tls::Shown;

use crate::admin::auth::access::bearer;
use crate::session::permissions::SharedKeys;

use super::http::Refused;
use super::{Connection, Nacos};

/// The number for what somebody may not do.
const FORBIDDEN: u16 = 403;
/// The parameter that says by whose key somebody comes. Only this side writes it.
const WHO: &str = "rollcall.who";

/// Whose token or certificate was shown with a request; empty if nobody's.
pub(super) fn shown_by(form: &Form) -> &str {
    form.value(WHO).unwrap_or_default()
}

impl Nacos {
    /// Those by which all clients of this core are judged.
    pub(crate) fn keys(&self) -> &SharedKeys {
        &self.keys
    }

    /// By whose key or certificate a client came.
    pub(crate) fn who(&self, id: ConnectId) -> Option<Box<str>> {
        self.find(id)?.who.borrow().clone()
    }

    /// Whether somebody may do this with a service; says why not.
    fn judge(&self, who: Option<&str>, right: Right, service: &Service) -> Result<(), String> {
        if self.keys.borrow().are_none() {
            return Ok(());
        }
        let id = service.data_info_id(&mut self.names.borrow_mut());
        self.judge_id(who, right, &id)
    }

    fn judge_id(&self, who: Option<&str>, right: Right, id: &DataInfoId) -> Result<(), String> {
        match self.keys.borrow().may(who, right, id) {
            true => Ok(()),
            false => Err(Refusal::Denied(who.unwrap_or(ANONYMOUS).into()).to_string()),
        }
    }

    /// Whether a client may have what it asks. It shows with each request by whose key it comes.
    pub(super) fn allow_call(&self, connection: &Connection, asked: &Asked) -> Result<(), Answer> {
        let keys = self.keys.borrow();
        if let Some(token) = &asked.token
            && let Some(name) = keys.bearer(token, Clock::now().wall_ms)
            && connection.who.borrow().as_deref() != Some(name)
        {
            connection.who.replace(Some(name.into()));
        }
        let Some((right, service)) = asked.request.needs() else {
            return Ok(());
        };
        let judged = self.judge(connection.who.borrow().as_deref(), right, service);
        judged.map_err(|message| {
            self.count_refused();
            let code = FORBIDDEN;
            Answer::Refused { code, message }
        })
    }

    /// A request with the name of whoever has shown a token with it, or a name and a password.
    pub(super) fn knowing(&self, form: Form, head: &RequestHead) -> Form {
        let keys = self.keys.borrow();
        if keys.are_none() {
            return form.with(WHO, "");
        }
        let in_head = |name| head.headers.get(name)?.to_str().ok();
        let token = form.value("accessToken").or_else(|| in_head("accessToken"));
        let now_ms = Clock::now().wall_ms;
        let by_token = token.and_then(|token| keys.bearer(token, now_ms));
        let (name, password) = (form.value("username"), form.value("password"));
        let by_password = name.filter(|name| {
            let token = password.and_then(|password| keys.log_in(name, password, now_ms));
            token.is_some()
        });
        let bearer = bearer(&head.headers).and_then(|shown| shown.split_once(':'));
        let by_secret = bearer.filter(|(name, secret)| keys.log_in(name, secret, now_ms).is_some());
        let by_secret = by_secret.map(|(name, _)| name);
        let shown = head.extensions.get::<Arc<Shown>>();
        let by_certificate = shown.map(|shown| &*shown.name);
        let who = by_token.or(by_password).or(by_secret).or(by_certificate);
        let who = who.unwrap_or_default().to_owned();
        form.with(WHO, &who)
    }

    pub(super) fn allow(
        &self,
        form: &Form,
        right: Right,
        service: &Service,
    ) -> Result<(), Refused> {
        let judged = self.judge(form.value(WHO), right, service);
        judged.map_err(|why| Refused(StatusCode::FORBIDDEN, why))
    }

    /// The same for a service that is named as all but Nacos clients name it.
    pub(super) fn allow_id(
        &self,
        form: &Form,
        right: Right,
        id: &DataInfoId,
    ) -> Result<(), Refused> {
        let judged = self.judge_id(form.value(WHO), right, id);
        judged.map_err(|why| Refused(StatusCode::FORBIDDEN, why))
    }

    /// What shows for a while that somebody knew a password.
    pub(super) fn log_in(&self, form: &Form) -> Result<String, Refused> {
        let keys = self.keys.borrow();
        if keys.are_none() {
            return Ok("no-rights-are-checked".to_owned());
        }
        let [name, password] =
            ["username", "password"].map(|it| form.value(it).unwrap_or_default());
        let token = keys.log_in(name, password, Clock::now().wall_ms);
        let wrong = "unknown user or wrong password; use an access key name as the user and its secret as the password";
        token.ok_or_else(|| Refused(StatusCode::FORBIDDEN, wrong.to_owned()))
    }
}
