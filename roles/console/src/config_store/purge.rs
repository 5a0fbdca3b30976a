//! The page on which an administrator deletes the contents of an entry's versions.

use maud::{Markup, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::config_store::{ScopedConfigs, purge, versions};
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::HttpResponse;

use super::{entry_heading, entry_link};
use crate::texts::text;
use crate::{PageContext, paths, redirect};

/// `GET /console/config/purge?namespace=&group=&dataId=`. The form purges no later version than these.
pub async fn confirm(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let key = versions::key_in(context.configs, context.params).await?;
    Ok(html! { section.ask {
        (entry_heading(context, &key, text("purge.title")))
        p { (text("purge.effects")) }
        form method="post" action={ (entry_link(paths::CONFIG_PURGE, &key)) "&version=" (versions::last_id(context.configs)) } {
            button.grave { (text("purge.confirm")) }
            a.button.quiet href=(entry_link(paths::CONFIG, &key)) { (text("common.cancel")) }
        }
    } })
}

/// `POST /console/config/purge`, with the parameters of the admin API.
pub async fn perform(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let (key, _) = purge::perform(configs, &call.params).await?;
    Ok(redirect(&(entry_link(paths::CONFIG, &key) + "&done=true")))
}
