//! The handlers of the admin API, one module per resource.

mod address_lists;
pub mod backup;
pub mod busiest;
pub mod centers;
mod chunked;
pub mod clients;
pub mod cluster;
pub mod config_store;
pub mod data;
pub mod discovery;
mod format;
pub mod health;
pub mod history;
pub mod instances;
pub mod json;
pub mod keys;
pub mod links;
pub mod load;
pub mod meta;
pub mod nacos;
pub mod nodes;
mod openness;
mod patterns;
pub mod peer_queries;
mod rows;
pub mod search;
pub mod session;
pub mod session_nodes;
pub mod support;
pub mod switches;
pub mod time_scale;
mod voter_list;
pub mod voters;

use std::cell::Cell;
use std::rc::Rc;

use hyper::HeaderMap;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::HttpRequest;
use rollcall_meta_core::auth::{AdminRole, closed, is_access_id};
use rollcall_meta_core::centers::Center;
use rollcall_protocol::model::names::{DataInfoId, Name};

use crate::Role;
use crate::auth::access::permission_denied;
use crate::auth::member::Member;
use crate::auth::route_policy::RoutePolicy;
use crate::auth::tickets::Account;
use crate::config_store::ScopedConfigs;
use crate::node::AdminNode;
use discovery::DiscoveryWarnings;

/// An admitted request, as a handler receives it.
pub struct ApiCall {
    pub request: HttpRequest,
    /// The node, as far as the caller may see it.
    pub node: Rc<dyn AdminNode>,
    /// The admin port that received the request.
    pub port: Role,
    pub access: Rc<AccessPolicy>,
    /// The path segment that matched the route's `{…}`.
    pub capture: String,
    /// The caller's admin role.
    pub admin_role: AdminRole,
    /// Who sent a change, for the history. Empty for other requests.
    pub caller: String,
    /// The name of the caller's key or other credential.
    pub credential: Name,
    /// Who is signed in, for a request of the console.
    pub account: Option<Account>,
    pub configs: ScopedConfigs,
    /// The permissions of the caller's key, if it has one.
    pub member: Option<Member>,
    pub params: Params,
    pub warnings: Rc<DiscoveryWarnings>,
    /// Set by `take_dry_run`.
    pub is_dry_run: Cell<bool>,
}

impl ApiCall {
    /// Whether the caller may open a page with this policy.
    pub fn may_open(&self, page: RoutePolicy) -> bool {
        let free = if self.configs.lists_all { AdminRole::Read } else { AdminRole::Nothing };
        self.admin_role.max(free) >= page.required_role
            || self.member.as_ref().is_some_and(|it| page.members.admits(it))
    }

    /// The parameter `dryRun`. The audit log believes it only if the handler has asked for it here.
    fn take_dry_run(&self) -> Result<bool, ApiError> {
        self.is_dry_run.set(self.params.boolean("dryRun")?.unwrap_or_default());
        Ok(self.is_dry_run.get())
    }

    fn headers(&self) -> &HeaderMap {
        &self.request.head.headers
    }

    /// Checks that the caller may set this value. Access keys, the record that keeps the registry closed
    /// and remote data centers are stored as values, and need the same role as `/api/access` and `/api/centers`.
    fn check_may_set(&self, id: &DataInfoId) -> Result<(), ApiError> {
        let is_reserved =
            is_access_id(id) || *id == closed::record_id() || Center::is_center_id(id);
        if is_reserved && self.admin_role < AdminRole::Administer {
            Err(permission_denied(AdminRole::Administer))
        } else {
            Ok(())
        }
    }

    /// Whether the caller may see registration ids. An id is enough to cancel a registration.
    fn may_see_ids(&self) -> bool {
        self.admin_role >= AdminRole::Operate
    }
}
