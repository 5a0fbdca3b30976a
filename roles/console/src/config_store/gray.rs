//! The pages of gray releases. The editor starts one, and changes its content.

use std::sync::Arc;

use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::config_store::ListedEntry;
use rollcall_admin::config_store::gray::{
    REPOLL_WAIT, Replaces, outdated_warning, required_name_in, status_of,
};
use rollcall_base::admin_api::config_store::GrayStatus;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{
    BETA, ConfigEntry, ConfigKey, GrayRule, InvalidPercent, PERCENTAGE,
};
use rollcall_protocol::message::ToMessage;

use super::comparison::compare;
use super::editor::parse_form;
use super::versions::approval_text;
use super::{PROTOCOL, content, entry_heading, entry_link, fact_list, permission_notice};
use crate::namespaces::Namespace;
use crate::shown::Shown;
use crate::texts::{sentence, text, translated};
use crate::{PageContext, figures, link, parts, paths, redirect};

/// The section on the page of an entry, if it has gray versions.
pub(super) async fn section(context: &PageContext<'_>, key: &ConfigKey) -> Option<Html> {
    context.configs.gray_versions(key).first()?;
    let status = status_of(context.configs, key).await.ok()?;
    Some(html! {
        h2 { (text("gray.releases")) }
        (notices(&status, |_| true))
        div.wide { table #gray {
            thead { tr {
                th scope="col" { (text("common.version")) } th scope="col" { (text("gray.audience")) }
                th.number scope="col" { (text("common.removal_listeners")) } th scope="col" { (text("gray.published")) }
            } }
            tbody {
                @for version in &status.versions { tr {
                    th scope="row" { a href=(gray_link(paths::CONFIG_GRAY, key, &version.name)) { (label(&version.name)) } }
                    td.entry { (audience(&version.name, &version.rule)) }
                    td.number { (figures::count(version.listeners as u64)) }
                    td.soft { (figures::ago(context.now_ms, version.modified_ms)) }
                } }
                tr {
                    th scope="row" { (text("gray.ordinary")) } td { (text("gray.other_clients")) }
                    td.number { (figures::count(status.ordinary_listeners as u64)) } td {}
                }
            }
        } }
    })
}

/// The first gray versions of all entries, for the list of entries.
pub(super) fn in_progress(context: &PageContext<'_>) -> Html {
    let shown = context.configs.all_gray_versions();
    html! { @if !shown.is_empty() { details #gray {
        summary { (text("gray.in_progress")) }
        ul { @for gray in shown.iter().take(limits::CONSOLE_ROWS_MAX) {
            @let key = gray.key();
            li {
                span.soft { (Namespace::OfConfig.show(context, key.namespace())) "/" (key.group()) "/" }
                a href=(gray_link(paths::CONFIG_GRAY, key, gray.gray_name())) { (key.data_id()) }
                " " (badge(&description(gray.gray())))
            }
        } }
        @if shown.len() > limits::CONSOLE_ROWS_MAX { p.soft { (sentence!("gray.list_all")) } }
    } } }
}

/// Names a gray version. The ordinary version gets no badge.
pub(super) fn badge(gray_name: &str) -> Html {
    html! { @if !gray_name.is_empty() { span.badge.plain { (label(gray_name)) } } }
}

/// How pages show the name of a gray version, if they do not have its rule.
pub(super) fn label(gray_name: &str) -> &str {
    if gray_name == PERCENTAGE { text("gray.percentage") } else { gray_name }
}

/// The name of a gray version, or its share of the clients.
pub(super) fn description(rule: Option<&GrayRule>) -> String {
    match rule {
        // A percentage has no character that markup escapes.
        Some(it) if it.percent().is_some() => audience(PERCENTAGE, it.expression()).into_string(),
        _ => rule.map_or("", GrayRule::name).to_owned(),
    }
}

/// A sentence about a gray version: the one with the value `share` for a percentage, or else the one with `name`.
pub(super) fn about(
    rule: Option<&GrayRule>,
    name_key: &'static str,
    share_key: &'static str,
) -> Html {
    match rule {
        Some(it) if it.percent().is_some() => sentence!(share_key, share = it.expression()),
        _ => sentence!(name_key, name = rule.map_or("", GrayRule::name)),
    }
}

pub(super) fn audience(name: &str, rule: &str) -> Html {
    match name {
        BETA => sentence!("gray.for_addresses", addresses = rule.replace(',', ", ")),
        PERCENTAGE => sentence!("gray.for_share", share = rule),
        _ => sentence!("gray.for_tag", tag = rule),
    }
}

fn notices(status: &GrayStatus, is_shown: impl Fn(&str) -> bool) -> Html {
    let versions = status.versions.iter().filter(|it| is_shown(&it.name));
    html! {
        (parts::unresponsive_notice(&status.unanswered))
        @for warning in versions.flat_map(|it| &it.warnings) { p.notice role="alert" { (sentence!("common.warning_warning", warning = translated(warning))) } }
    }
}

/// The gray version that the parameters name.
fn requested(context: &PageContext<'_>) -> Result<ListedEntry, ApiError> {
    let key = context.configs.key_in(context.params)?;
    context.configs.find(&key, &required_name_in(context.params)?)
}

/// Tells a release from a later one with the same name, and from itself before any change.
fn state(context: &PageContext<'_>, gray: &ListedEntry) -> Shown {
    let (rule, md5) = (gray.gray().map(GrayRule::expression), gray.readable().map(|it| it.md5()));
    Shown::of((gray.modified_ms(), rule, md5, context.configs.has(gray.key(), "")))
}

/// Checks that a form is for the release with this name as it is now.
async fn check_shown(
    context: &PageContext<'_>,
    key: &ConfigKey,
    name: &str,
) -> Result<(), ApiError> {
    Shown::check(context, async || Ok(state(context, &context.configs.find(key, name)?))).await
}

/// How a promotion would change the ordinary version.
async fn differences(
    context: &PageContext<'_>,
    ordinary: Option<Arc<ConfigEntry>>,
    gray: &ConfigEntry,
) -> Html {
    let promoted = gray.promoted(ordinary.as_deref(), gray.modified_ms());
    compare(context, ordinary, Some(Arc::new(promoted))).await.markup
}

/// `/console/config/gray?namespace=&group=&dataId=&gray=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let gray = requested(context)?;
    let (key, name) = (gray.key(), gray.gray_name());
    if context.value("done").is_some() {
        rt::sleep(REPOLL_WAIT).await;
    }
    let status = status_of(context.configs, key).await?;
    let listeners = status.versions.iter().find(|it| it.name == name).map_or(0, |it| it.listeners);
    let total =
        status.versions.iter().map(|it| it.listeners).sum::<usize>() + status.ordinary_listeners;
    let (may_read, may_write) = (context.configs.may_read(key), context.configs.may_write(key));
    let comparison = match gray.readable() {
        Some(gray) => differences(context, context.configs.read(key, "").ok(), gray).await,
        None => permission_notice(context, Permission::ReadConfig),
    };
    Ok(html! {
        (entry_heading(context, key, about(gray.gray(), "gray.title", "gray.title_share")))
        @if context.value("done").is_some() { (parts::done_notice(0)) }
        (notices(&status, |it| it == name))
        @if name != PERCENTAGE { p.description { (audience(name, gray.gray().map_or("", |it| it.expression()))) } }
        (fact_list(&[
            (text("common.removal_listeners"), &sentence!("gray.listener_share", count = listeners, total = total).into_string()),
            (text("common.size"), &figures::bytes(gray.bytes() as u64)),
            (text("gray.published"), &figures::ago(context.now_ms, gray.modified_ms())),
            ("MD5", gray.readable().map_or("", |it| it.md5())),
        ]))
        @if let Some(approval) = gray.readable().and_then(|it| it.approval()) { p.description { (approval_text(approval)) } }
        p.buttons {
            @if may_write && may_read {
                a.button href=(gray_link(paths::CONFIG_GRAY_PROMOTE, key, name)) { (text("gray.ask_promote")) }
                a.button.quiet href=(gray_link(paths::CONFIG_EDIT, key, name)) { (text("common.edit")) }
            }
            a.button.quiet href=(entry_link(paths::CONFIG_LISTENERS, key)) { (text("common.listeners")) }
            @if may_write { a.button.quiet href=(gray_link(paths::CONFIG_GRAY_STOP, key, name)) { (text("gray.ask_stop")) } }
        }
        @if may_write { (widening_form(context, &gray)) }
        h2 { (text("gray.differences")) }
        (comparison)
        @if let Some(gray) = gray.readable() { details { summary { (text("common.whole_content")) } (content(context, gray, false)) } }
        @if !may_write { (permission_notice(context, Permission::WriteConfig)) }
    })
}

fn widening_form(context: &PageContext<'_>, gray: &ListedEntry) -> Html {
    let target = state(context, gray).bind(&entry_link(paths::CONFIG_GRAY_WIDEN, gray.key()));
    let percent = gray.gray().and_then(GrayRule::percent).map(u8::from);
    html! { @if gray.gray_name() == BETA { form.search method="post" action=(target) {
        label { span { (text("gray.further_addresses")) } input name="betaIps" required placeholder="10.0.0.8, 10.0.0.9"; }
        button { (text("gray.widen")) }
    } } @else if let Some(percent @ ..100) = percent { form.search method="post" action=(target) {
        label { span { (text("gray.higher_percentage")) } input type="number" name="grayPercent" min=(percent + 1) max="100" required; }
        button { (text("gray.raise")) }
        p.soft { (text("gray.stay_selected")) }
    } } }
}

/// `GET /console/config/gray/promote?namespace=&group=&dataId=&gray=`.
pub async fn confirm_promotion(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let gray = requested(context)?;
    let (key, name) = (gray.key(), gray.gray_name());
    let heading = entry_heading(
        context,
        key,
        about(gray.gray(), "gray.promote_title", "gray.promote_title_share"),
    );
    let Some(readable) = gray.readable() else {
        return Ok(html! { (heading) (permission_notice(context, Permission::ReadConfig)) });
    };
    let ordinary = context.configs.read(key, "").ok();
    let warning = outdated_warning(context.configs, readable, ordinary.as_deref()).await;
    let missed = super::missed_notice(context, &readable.promoted(None, context.now_ms));
    // The promotion covers only what this page shows.
    let target = format!(
        "{}&ifMd5={}&replacesMd5={}",
        gray_link(paths::CONFIG_GRAY_PROMOTE, key, name),
        readable.md5(),
        ordinary.as_ref().map_or("", |it| it.md5())
    );
    let comparison = differences(context, ordinary, readable).await;
    Ok(html! {
        (heading)
        @if let Some(warning) = &warning { p.notice role="alert" { (sentence!("common.warning_warning", warning = translated(warning))) } }
        (missed)
        p { (text("gray.promote_effects")) }
        (comparison)
        (confirmation(context, &gray, &target, html! { button.grave[warning.is_some()] { (text("gray.promote")) } }))
    })
}

/// `GET /console/config/gray/stop?namespace=&group=&dataId=&gray=`.
pub async fn confirm_stop(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let gray = requested(context)?;
    let (key, name) = (gray.key(), gray.gray_name());
    let condition = gray.readable().map(|it| format!("&ifMd5={}", it.md5()));
    let target = gray_link(paths::CONFIG_GRAY_STOP, key, name) + &condition.unwrap_or_default();
    let has_ordinary = context.configs.has(key, "");
    Ok(html! {
        (entry_heading(context, key, about(gray.gray(), "gray.stop_title", "gray.stop_title_share")))
        p.description { (audience(name, gray.gray().map_or("", GrayRule::expression))) }
        p {
            @if has_ordinary { (text("gray.stop_effects")) }
            @else { (text("gray.stop_effects_without_ordinary")) }
            " " (text("gray.restore_advice"))
        }
        (confirmation(context, &gray, &target, html! { button.grave { (text("gray.stop")) } }))
    })
}

fn confirmation(context: &PageContext<'_>, gray: &ListedEntry, target: &str, button: Html) -> Html {
    let (key, name) = (gray.key(), gray.gray_name());
    html! { @if context.configs.may_write(key) {
        form.buttons method="post" action=(state(context, gray).bind(target)) {
            (button)
            a.button.quiet href=(gray_link(paths::CONFIG_GRAY, key, name)) { (text("common.cancel")) }
        }
    } @else { (permission_notice(context, Permission::WriteConfig)) } }
}

/// `POST /console/config/gray/widen?namespace=&group=&dataId=`, with the form field `betaIps` or `grayPercent`.
pub async fn widen(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let configs = context.configs;
    let (key, form) = (configs.key_in(&call.params)?, parse_form(&call.request)?);
    let editor = configs.editor(PROTOCOL);
    let name = if let Some(percent) = form.raw("grayPercent") {
        let invalid = |error: InvalidPercent| ApiError::Invalid { why: error.to_message() };
        check_shown(context, &key, PERCENTAGE).await?;
        editor.raise_percent(&key, percent.parse().map_err(invalid)?).await?;
        PERCENTAGE
    } else {
        check_shown(context, &key, BETA).await?;
        editor.widen_beta(&key, form.raw("betaIps").unwrap_or_default()).await?;
        BETA
    };
    Ok(redirect(&(gray_link(paths::CONFIG_GRAY, &key, name) + "&done=true")))
}

/// `POST /console/config/gray/promote`, with the parameters of the admin API.
pub async fn promote(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let configs = context.configs;
    let (key, name) = (configs.key_in(&call.params)?, required_name_in(&call.params)?);
    let (md5, replaces) = (call.params.raw("ifMd5"), Replaces::from_params(&call.params)?);
    check_shown(context, &key, &name).await?;
    configs.editor(PROTOCOL).promote_gray(&key, &name, md5, replaces).await?;
    Ok(redirect(&(entry_link(paths::CONFIG, &key) + "&done=true")))
}

/// `POST /console/config/gray/stop?namespace=&group=&dataId=&gray=`.
pub async fn stop(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let configs = context.configs;
    let (key, name) = (configs.key_in(&call.params)?, required_name_in(&call.params)?);
    check_shown(context, &key, &name).await?;
    configs.editor(PROTOCOL).stop_gray(&key, &name, call.params.raw("ifMd5")).await?;
    Ok(redirect(&match configs.find(&key, "") {
        Ok(_) => entry_link(paths::CONFIG, &key) + "&done=true",
        Err(_) => link(paths::CONFIGS, &[("done", "true")]),
    }))
}

pub(super) fn gray_link(path: &str, key: &ConfigKey, name: &str) -> String {
    let [namespace, group, data_id] = [key.namespace(), key.group(), key.data_id()];
    link(path, &[("namespace", namespace), ("group", group), ("dataId", data_id), ("gray", name)])
}
