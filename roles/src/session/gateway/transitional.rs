//! The functions that front ends use until they pass callers and grants.

use hyper::StatusCode;
use rollcall_core::auth::Permission;
use rollcall_core::gateway::{Caller, Grant, Guard, Protocol, Refusal};
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::Form;
use rollcall_io::http::RequestHead;

use crate::session::permissions::SharedGuard;

use super::Gateway;
use super::http_error::HttpError;

pub(crate) const PRINCIPAL_PARAMETER: &str = "rollcall.who";

pub(crate) fn principal_of(form: &Form) -> &str {
    form.value(PRINCIPAL_PARAMETER).unwrap_or_default()
}

pub(crate) trait Authorized {
    type Outcome;
    fn authorize(&self, guard: &Guard, permission: Permission, id: &DataInfoId) -> Self::Outcome;
}

impl Authorized for Caller {
    type Outcome = Result<Grant, Refusal>;
    fn authorize(&self, guard: &Guard, permission: Permission, id: &DataInfoId) -> Self::Outcome {
        guard.authorize(self, permission, id)
    }
}

impl Authorized for Form {
    type Outcome = Result<(), HttpError>;
    fn authorize(&self, guard: &Guard, permission: Permission, id: &DataInfoId) -> Self::Outcome {
        let is_allowed = guard
            .keys()
            .allows(Some(principal_of(self)), permission, id);
        let denied = || HttpError(StatusCode::FORBIDDEN, "permission denied".to_owned());
        is_allowed.then_some(()).ok_or_else(denied)
    }
}

pub(crate) trait ToGrant {
    fn to_grant(&self, gateway: &Gateway) -> Grant;
}

impl ToGrant for Grant {
    fn to_grant(&self, _: &Gateway) -> Grant {
        self.clone()
    }
}

impl ToGrant for DataInfoId {
    fn to_grant(&self, gateway: &Gateway) -> Grant {
        gateway.grant_unowned(self)
    }
}

impl Gateway {
    pub(crate) fn keys(&self) -> &SharedGuard {
        &self.guard
    }

    pub(crate) fn check_permission(
        &self,
        principal: Option<&str>,
        permission: Permission,
        id: &DataInfoId,
    ) -> Result<(), String> {
        let is_allowed = self.guard.borrow().keys().allows(principal, permission, id);
        is_allowed
            .then_some(())
            .ok_or_else(|| "permission denied".to_owned())
    }

    pub(crate) fn authenticate(&self, form: Form, head: &RequestHead) -> Form {
        let caller = self.authenticate_http(Protocol::V1, head, ([0, 0, 0, 0], 0).into(), &form);
        let principal = caller.ok().and_then(|it| it.principal);
        form.with(
            PRINCIPAL_PARAMETER,
            principal.as_ref().map_or("", |it| &it.name),
        )
    }

    pub(crate) fn count_refused(&self) {
        self.refused_count.update(|count| count + 1);
    }
}
