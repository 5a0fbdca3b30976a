//! Binds a confirming form to the state that its page has shown.
//!
//! The form has a checksum of that state. The change is refused if the object is no longer the same.

use std::hash::{DefaultHasher, Hash, Hasher};

use maud::{Html, html};
use rollcall_admin::operations::settings::require_current;
use rollcall_base::http::reply::ApiError;
use rollcall_protocol::message;

use super::{PageContext, with_parameter};

const PARAMETER: &str = "shown";
const CHANGED: ApiError = ApiError::Conflict {
    why: message!(
        "changed_since_shown",
        "someone else has changed this since the page was shown, so nothing was done; look at it again"
    ),
};

/// The checksum of a state. It grants nothing, and must not depend on what the user may not read.
pub struct Shown(String);

impl Shown {
    pub(crate) fn of(state: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        state.hash(&mut hasher);
        Self(format!("{:016x}", hasher.finish()))
    }

    /// The address to which the form is sent.
    pub(crate) fn bind(&self, target: &str) -> String {
        with_parameter(target, PARAMETER, &self.0)
    }

    /// The same as a field of the form.
    pub(crate) fn field(&self) -> Html {
        html! { input type="hidden" name=(PARAMETER) value=(self.0); }
    }

    /// Checks the form of a request against the `current` state. One without a checksum has shown nothing.
    pub async fn check(
        context: &PageContext<'_>,
        current: impl AsyncFnOnce() -> Result<Self, ApiError>,
    ) -> Result<(), ApiError> {
        let Some(shown) = context.params.raw(PARAMETER) else {
            return Ok(());
        };
        require_current(context.node).await?;
        if current().await?.0 == shown { Ok(()) } else { Err(CHANGED) }
    }
}
