//! The routes of the API for configuration entries, which are the same on all ports.

use hyper::Method;
use rollcall_base::http::reply::Produces;

use super::{Route, change, get};
use crate::endpoint::{AdminChange, ConfigAction, ConfigRead, Endpoint};

const fn read(path: &'static str, what: ConfigRead) -> Route {
    get(path, Produces::Json, Endpoint::Config(what))
}

const fn write(path: &'static str, action: ConfigAction) -> Route {
    change(Method::POST, path, AdminChange::Config(action))
}

pub(super) static ROUTES: &[Route] = &[
    read("/api/configs", ConfigRead::List),
    read("/api/configs/export", ConfigRead::Export),
    read("/api/config", ConfigRead::Entry),
    read("/api/config/history", ConfigRead::History),
    read("/api/config/version", ConfigRead::Version),
    read("/api/config/listeners", ConfigRead::Listeners),
    write("/api/config/set", ConfigAction::Set),
    write("/api/config/delete", ConfigAction::Delete),
    write("/api/config/rollback", ConfigAction::Rollback),
    write("/api/configs/import", ConfigAction::Import),
];
