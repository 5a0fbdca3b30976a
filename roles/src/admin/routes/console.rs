//! The console's routes, which are the same on all ports. Its changes use the handlers of the admin
//! API.

use hyper::Method;
use rollcall_core::meta::Switch;
use rollcall_io::http::Urgency;

use super::{Change, Endpoint, Route, Turn, change, get, vital};
use crate::admin::endpoint::{Deed, File, Page};
use crate::admin::reply::Makes;

const fn page(path: &'static str, page: Page) -> Route {
    get(path, Makes::Anything, Endpoint::Console(page))
}

/// A page that needs no credentials and is served under overload, because signing in depends on it.
const fn open(path: &'static str, page: Page) -> Route {
    vital(path, Makes::Anything, Endpoint::Console(page))
}

const fn form(path: &'static str, endpoint: Endpoint) -> Route {
    Route {
        method: Method::POST,
        path,
        makes: Makes::Anything,
        urgency: Urgency::Vital,
        endpoint,
    }
}

/// The routes of an action: GET shows the confirmation page, and POST performs it.
const fn deed(deed: Deed, what: Change) -> [Route; 2] {
    let mut done = change(Method::POST, deed.path(), what);
    done.makes = Makes::Anything;
    [page(deed.path(), Page::Ask(deed)), done]
}

pub(super) static PAGES: &[Route] = &[
    vital("/", Makes::Anything, Endpoint::Root),
    page("/console", Page::Overview),
    page("/console/services", Page::Services),
    page("/console/service", Page::Service),
    page("/console/connections", Page::Connections),
    page("/console/operators", Page::Operators),
    open("/console/sign-in", Page::SignIn),
    form("/console/sign-in", Endpoint::SignIn),
    form("/console/sign-out", Endpoint::SignOut),
    open("/console/style.css", Page::File(File::Style)),
    open("/console/live.js", Page::File(File::Script)),
    open("/console/icon.svg", Page::File(File::Icon)),
];

pub(super) static DEEDS: &[Route] = ALL_DEEDS.as_flattened();

static ALL_DEEDS: [[Route; 2]; 6] = [
    deed(Deed::TakeOff, Change::Clients(Turn::Off)),
    deed(Deed::TakeOn, Change::Clients(Turn::On)),
    deed(Deed::StopPushing, Change::Turn(&[Switch::StopPush], true)),
    deed(Deed::PushAgain, Change::Turn(&[Switch::StopPush], false)),
    deed(Deed::PauseMoves, Change::Turn(&[Switch::SlotMoves], false)),
    deed(Deed::ResumeMoves, Change::Turn(&[Switch::SlotMoves], true)),
];
