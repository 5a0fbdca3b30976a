//! The routes for cluster-wide searches and for nodes that come and go, which are the same on all
//! ports.

use hyper::Method;
use rollcall_base::http::reply::Produces;

use super::{Route, change, get, vital};
use crate::endpoint::{AdminChange, Endpoint, Listing};

const fn search(path: &'static str, listing: Listing) -> Route {
    get(path, Produces::Json, Endpoint::Search(listing))
}

pub(super) static ROUTES: &[Route] = &[
    search("/api/services", Listing::Services),
    search("/api/registrations", Listing::Registrations),
    search("/api/clients", Listing::Clients),
    get("/api/history", Produces::Json, Endpoint::History),
    get("/api/subscribers", Produces::Json, Endpoint::Subscribers),
    vital("/readyz/replicated", Produces::Anything, Endpoint::Replicated),
    change(Method::POST, "/api/cluster/forget", AdminChange::ForgetNode),
];
