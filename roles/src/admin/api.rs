//! The handlers of the admin API, one module per resource.

pub(super) mod backup;
pub(super) mod busiest;
pub(super) mod centers;
pub(super) mod clients;
pub(super) mod cluster;
pub(super) mod data;
pub(crate) mod digests;
pub(super) mod discovery;
pub(super) mod health;
pub(super) mod json;
pub(super) mod keys;
pub(super) mod links;
pub(super) mod load;
pub(super) mod meta;
pub(super) mod nacos;
pub(super) mod services;
pub(super) mod session;
pub(super) mod voters;

use std::rc::Rc;

use hyper::HeaderMap;
use rollcall_core::auth::{Key, Power};
use rollcall_core::meta::centers::Center;
use rollcall_core::model::names::DataInfoId;
use rollcall_io::http::Request;

use crate::admin::auth::access::lacking;
use crate::admin::params::Params;
use crate::admin::reply::Problem;
use discovery::Warnings;

/// An admitted request, as a handler receives it.
pub(super) struct Asked {
    pub(super) request: Request,
    /// The path segment that matched the route's `{…}`.
    pub(super) capture: String,
    /// The caller's admin role.
    pub(super) power: Power,
    pub(super) params: Params,
    pub(super) warnings: Rc<Warnings>,
}

impl Asked {
    fn headers(&self) -> &HeaderMap {
        &self.request.head.headers
    }

    /// Checks that the caller may set this value. Access keys and remote data centers are stored as
    /// values, and need the same role as `/api/access` and `/api/centers`.
    fn may_set(&self, id: &DataInfoId) -> Result<(), Problem> {
        let is_reserved = Key::is_stored_as(id) || Center::is_stored_as(id);
        if is_reserved && self.power < Power::Administer {
            Err(lacking(Power::Administer))
        } else {
            Ok(())
        }
    }

    /// Whether the caller may see registration ids. An id is enough to cancel a registration.
    fn sees_ids(&self) -> bool {
        self.power >= Power::Operate
    }
}
