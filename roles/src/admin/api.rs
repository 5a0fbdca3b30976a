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

/// A request that found its handler.
pub(super) struct Asked {
    pub(super) request: Request,
    /// What stood in the place of the pattern's `{…}`.
    pub(super) capture: String,
    /// What whoever asks may do.
    pub(super) power: Power,
    pub(super) params: Params,
    pub(super) warnings: Rc<Warnings>,
}

impl Asked {
    fn headers(&self) -> &HeaderMap {
        &self.request.head.headers
    }

    /// Whether whoever asks may set this value: some are what `/api/access` and `/api/centers` set.
    fn may_set(&self, id: &DataInfoId) -> Result<(), Problem> {
        let is_reserved = Key::is_stored_as(id) || Center::is_stored_as(id);
        if is_reserved && self.power < Power::Administer {
            Err(lacking(Power::Administer))
        } else {
            Ok(())
        }
    }

    /// Whether whoever asks is told by what ids registrations are known: who knows one can take it back.
    fn sees_ids(&self) -> bool {
        self.power >= Power::Operate
    }
}
