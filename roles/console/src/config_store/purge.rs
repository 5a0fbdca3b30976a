//! The page on which an administrator deletes the contents of an entry's versions.

use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::config_store::{purge, versions};
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::ConfigKey;

use super::{entry_heading, entry_link};
use crate::shown::Shown;
use crate::texts::text;
use crate::{PageContext, paths, redirect};

/// `GET /console/config/purge?namespace=&group=&dataId=`. The form purges no later version than these.
pub async fn confirm(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let key = versions::key_in(context.configs, context.params).await?;
    let target = format!(
        "{}&version={}",
        entry_link(paths::CONFIG_PURGE, &key),
        versions::last_id(context.configs)
    );
    let target = state(context, &key).await?.bind(&target);
    Ok(html! { section.ask {
        (entry_heading(context, &key, text("purge.title")))
        p { (text("purge.effects")) }
        form method="post" action=(target) {
            button.grave { (text("purge.confirm")) }
            a.button.quiet href=(entry_link(paths::CONFIG, &key)) { (text("common.cancel")) }
        }
    } })
}

/// `POST /console/config/purge`, with the parameters of the admin API.
pub async fn perform(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let current =
        async || state(context, &versions::key_in(context.configs, context.params).await?).await;
    Shown::check(context, current).await?;
    let (key, _) = purge::perform(context.configs, &call.params).await?;
    Ok(redirect(&(entry_link(paths::CONFIG, &key) + "&done=true")))
}

async fn state(context: &PageContext<'_>, key: &ConfigKey) -> Result<Shown, ApiError> {
    Ok(Shown::of(versions::latest(context.configs, key, 1).await?.versions.first().map(|it| it.id)))
}
