//! The handlers for signing in to the console and signing out.

use std::time::Instant;

use hyper::Method;
use hyper::header::SET_COOKIE;
use rollcall_core::auth::{Key, Power};
use rollcall_io::http::{RequestHead, Response};

use super::Admin;
use crate::admin::api::Asked;
use crate::admin::auth::sign_in::{Tickets, is_of_our_page, with_bearer};
use crate::admin::console::{self, Visit, Visitor};
use crate::admin::params::Params;
use crate::admin::reply::Problem;
use crate::admin::{Role, routes};

const WRONG: &str = "invalid token or access key";

impl Admin {
    /// The request with its ticket's secret as a bearer token, if it has a valid ticket.
    pub(super) fn signed_in(&self, head: &RequestHead) -> Option<RequestHead> {
        self.tickets
            .redeem(head, &self.access, &self.node.meta(), self.node.wall_ms())
    }

    /// Collects the inputs for rendering a console page.
    pub(super) fn visit<'a>(&'a self, asked: &'a Asked) -> Visit<'a> {
        let visitor = Visitor {
            is_signed_in: self.signed_in(&asked.request.head).is_some(),
            operates: asked.power >= Power::Operate,
            can_sign_in: self.access.token.is_some() || Key::is_any(&self.node.meta()),
        };
        let address = asked.request.head.uri.path_and_query();
        Visit {
            node: &*self.node,
            params: &asked.params,
            page: address.map_or("", |address| address.as_str()),
            chronicle: &self.chronicle,
            visitor,
            now_ms: self.node.wall_ms(),
        }
    }

    /// `/console/sign-in` with the form fields `secret` and `next`.
    pub(super) fn sign_in(&self, role: Role, asked: &Asked) -> Result<Response, Problem> {
        let (head, peer) = (&asked.request.head, asked.request.peer);
        check_page(head)?;
        let form = Params::of_form(&head.headers, &asked.request.body)?;
        let again = |problem| {
            self.audit.refused(role, head, peer, &problem);
            let visit = Visit {
                params: &form,
                ..self.visit(asked)
            };
            Ok(console::sign_in_again(&visit, &problem))
        };
        let now = Instant::now();
        if let Some(wait) = self.guesses.borrow().wait(peer.ip(), now) {
            return again(Problem::TooOften { wait });
        }
        let shown = form.value("secret").unwrap_or_default();
        let (now_ms, is_sealed) = (self.node.wall_ms(), asked.request.is_sealed);
        let cookie = self
            .tickets
            .issue(shown, &self.access, &self.node.meta(), now_ms, is_sealed);
        let Some(cookie) = cookie else {
            self.guesses.borrow_mut().was_wrong(peer.ip(), shown, now);
            return again(Problem::Unauthorized { why: WRONG });
        };
        if let Err(problem) = self.may_look(role, asked, shown) {
            return again(problem);
        }
        let mut response = console::redirect(form.value("next").unwrap_or_default());
        response.headers_mut().insert(SET_COOKIE, cookie);
        Ok(response)
    }

    /// Checks that the secret allows viewing the console. An access key may allow only publishing.
    fn may_look(&self, role: Role, asked: &Asked, shown: &str) -> Result<(), Problem> {
        let (head, peer) = (&asked.request.head, asked.request.peer);
        let wrong = Problem::Unauthorized { why: WRONG };
        let head = with_bearer(head, shown).ok_or(wrong)?;
        let overview = routes::find(role, &Method::GET, console::ROOT)?.route;
        let checked = self.access.check(overview, &head, peer, &self.node.meta());
        checked.map(drop)
    }
}

/// `/console/sign-out`.
pub(super) fn sign_out(asked: &Asked) -> Result<Response, Problem> {
    check_page(&asked.request.head)?;
    let mut response = console::redirect("");
    response.headers_mut().insert(SET_COOKIE, Tickets::end());
    Ok(response)
}

fn check_page(head: &RequestHead) -> Result<(), Problem> {
    if is_of_our_page(head) {
        Ok(())
    } else {
        Err(Problem::Forbidden {
            why: "cross-origin form rejected; submit it from the console of this node",
        })
    }
}
