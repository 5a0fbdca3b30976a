//! The handlers of the admin API, one module per resource.

mod address_lists;
pub mod backup;
pub(super) mod busiest;
pub(super) mod centers;
mod chunked;
pub(super) mod clients;
pub(super) mod cluster;
pub(super) mod config_store;
pub(super) mod data;
pub(super) mod discovery;
mod format;
pub(super) mod health;
pub(super) mod history;
pub(super) mod instances;
pub(super) mod json;
pub(super) mod keys;
pub(super) mod links;
pub(super) mod load;
pub(super) mod meta;
pub(super) mod nacos;
pub(super) mod nodes;
mod openness;
mod patterns;
pub mod peer_queries;
mod rows;
pub(super) mod search;
pub(super) mod session;
pub(super) mod session_nodes;
pub(super) mod support;
pub(super) mod switches;
pub(super) mod time_scale;
mod voter_list;
pub(super) mod voters;

use std::rc::Rc;

use hyper::HeaderMap;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::HttpRequest;
use rollcall_meta_core::auth::{AdminRole, closed, is_access_id};
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::config_store::ConfigAuthor;
use rollcall_protocol::model::names::{DataInfoId, Name};

use crate::Role;
use crate::auth::access::permission_denied;
use crate::auth::config_store_rights::ConfigRights;
use crate::auth::member::Member;
use crate::auth::route_policy::RoutePolicy;
use crate::auth::tickets::Account;
use crate::config_store::ConfigEditor;
use crate::node::AdminNode;
use discovery::DiscoveryWarnings;

/// An admitted request, as a handler receives it.
pub(super) struct ApiCall {
    pub(super) request: HttpRequest,
    /// The node, as far as the caller may see it.
    pub(super) node: Rc<dyn AdminNode>,
    /// The admin port that received the request.
    pub(super) port: Role,
    pub(super) access: Rc<AccessPolicy>,
    /// The path segment that matched the route's `{…}`.
    pub(super) capture: String,
    /// The caller's admin role.
    pub(super) admin_role: AdminRole,
    /// Who sent a change, for the history. Empty for other requests.
    pub(super) caller: String,
    /// The name of the caller's key or other credential.
    pub(super) credential: Name,
    /// Who is signed in, for a request of the console.
    pub(super) account: Option<Account>,
    pub(super) configs: ConfigRights,
    /// The permissions of the caller's key, if it has one.
    pub(super) member: Option<Member>,
    pub(super) params: Params,
    pub(super) warnings: Rc<DiscoveryWarnings>,
}

impl ApiCall {
    /// Changes config entries in the caller's name.
    pub(super) fn config_editor<'a>(
        &'a self,
        node: &'a dyn AdminNode,
        protocol: &str,
    ) -> ConfigEditor<'a> {
        ConfigEditor { node, rights: &self.configs, author: self.author(protocol) }
    }

    /// Whether the caller may open a page with this policy.
    pub(super) fn may_open(&self, page: RoutePolicy) -> bool {
        let free = if self.configs.lists_all { AdminRole::Read } else { AdminRole::Nothing };
        self.admin_role.max(free) >= page.required_role
            || self.member.as_ref().is_some_and(|it| page.members.admits(it))
    }

    fn author(&self, protocol: &str) -> ConfigAuthor {
        ConfigAuthor {
            name: self.credential.clone(),
            address: Some(self.request.peer.ip().to_canonical()),
            protocol: protocol.into(),
        }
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
