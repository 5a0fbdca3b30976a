//! The console's routes, which are the same on all ports. Its changes use the handlers of the admin
//! API.

use hyper::Method;
use maud::Html;
use rollcall_admin::api::clients::PersistentChange::{Disable, Enable};
use rollcall_admin::api::instances::OverrideAction;
use rollcall_admin::api::{self, ApiCall, clients, switches};
use rollcall_admin::auth::route_policy::ConfigUse::{
    Propose, Read, Restore, Show, ShowDrafts, Write,
};
use rollcall_admin::auth::route_policy::MemberRule::{
    AnyKey, AnyPermission, Configs, Publishers, RoleOnly, Services, Subscribers,
};
use rollcall_admin::node::AdminNode;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{ApiError, Produces};
use rollcall_cluster::history::Cause::Operator;
use rollcall_console as console;
use rollcall_console::access::changes::{self, AccessAction};
use rollcall_console::access::{roles, users};
use rollcall_console::actions::ConsoleAction::{
    self, DisableClients, EnableClients, PauseMoves, ResumeMoves, ResumePushing, StopPushing,
};
use rollcall_console::config_store::draft_page::{self, DraftAction};
use rollcall_console::config_store::{
    self, ai, copy, deletion, drafts, editor, export, gray, import, listeners, namespace,
    namespace_list, proposal, purge, versions,
};
use rollcall_console::shown::Shown;
use rollcall_console::{
    Frame, PageContext, actions, chosen_namespace, connections, instances, language_switch,
    operators, password, paths, services, timeline,
};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::Switch;
use rollcall_meta_core::auth::AdminRole::Administer;

use super::{PartialRoute, Route, administer, declare, get, operate, post_query, vital};
use crate::handler::{Constant, IntoResult, rendering, with};
use crate::{AdminServer, own_password, sign_in};

pub(super) fn routes() -> Vec<Route> {
    let of_services = [
        page("/console/services", Frame::SERVICES, services::page),
        get("/console/service", rendering(console::service_page)),
        page(
            paths::INSTANCE,
            Frame::SERVICES.titled_by_key("common.edit_instance"),
            instances::edit_page,
        ),
        page(
            paths::OFFLINE,
            Frame::SERVICES.titled_by_key("common.confirm"),
            instances::offline_page,
        ),
    ];
    // A starting node serves the pages too.
    let pages = [
        (AnyPermission, vec![get("/console", rendering(console::start_page))]),
        (Services, of_services.into()),
        (Subscribers, vec![page("/console/history", Frame::HISTORY, timeline::page)]),
        (Configs, config_pages()),
        (AnyKey, own_account()),
        (RoleOnly, pages()),
    ];
    let pages =
        pages.map(|(rule, it)| (rule, it.into_iter().map(PartialRoute::while_starting).collect()));
    let others = [
        (Publishers, instance_forms()),
        (Configs, config_forms()),
        (Configs, transfers()),
        (RoleOnly, forms()),
        (RoleOnly, access()),
        (RoleOnly, purges()),
        (RoleOnly, namespace_changes()),
        (AnyKey, own_password()),
    ];
    let complete = |(rule, routes): (_, Vec<PartialRoute>)| {
        declare(rule, routes.into_iter().map(|it| it.produces(Produces::Anything)))
    };
    pages.into_iter().chain(others).flat_map(complete).collect()
}

/// The routes that concern only the user's own key.
fn own_account() -> Vec<PartialRoute> {
    vec![vital("/console/sign-out", sign_in::sign_out).method(Method::POST)]
}

fn config_pages() -> Vec<PartialRoute> {
    vec![
        page(paths::CONFIGS, Frame::CONFIGS, config_store::list).configs(Show),
        page(paths::CONFIG, Frame::CONFIGS, config_store::show).configs(Show),
        page(paths::CONFIG_EDIT, Frame::CONFIGS, editor::page).configs(Show),
        page(paths::CONFIG_DELETE, Frame::CONFIGS, config_store::confirm_deletion).configs(Show),
        page(paths::CONFIG_HISTORY, Frame::CONFIGS, versions::list_page).configs(Show),
        page(paths::CONFIG_VERSION, Frame::CONFIGS, versions::version_page).configs(Show),
        page(paths::CONFIG_LISTENERS, Frame::CONFIGS, listeners::page).configs(Show),
        page(paths::CONFIG_ROLLBACK, Frame::CONFIGS, versions::confirm_rollback).configs(Show),
        page(paths::CONFIG_GRAY, Frame::CONFIGS, gray::page).configs(Show),
        page(paths::CONFIG_GRAY_PROMOTE, Frame::CONFIGS, gray::confirm_promotion).configs(Show),
        page(paths::CONFIG_GRAY_STOP, Frame::CONFIGS, gray::confirm_stop).configs(Show),
        page(paths::CONFIGS_AI, Frame::CONFIGS, ai::page).configs(Show),
        page(paths::CONFIGS_DRAFTS, Frame::CONFIGS, drafts::page).configs(Show),
        page(paths::CONFIG_DRAFT, Frame::CONFIGS, draft_page::page).configs(ShowDrafts),
    ]
}

/// The pages of the cluster, and what everybody may load.
fn pages() -> Vec<PartialRoute> {
    vec![
        page("/console/connections", Frame::CONNECTIONS, connections::page),
        page("/console/operators", Frame::ADMIN, operators::page),
        confirmation(DisableClients),
        confirmation(EnableClients),
        confirmation(StopPushing),
        confirmation(ResumePushing),
        confirmation(PauseMoves),
        confirmation(ResumeMoves),
        // Signing in depends on the following routes, so they need no credentials.
        vital("/", console::redirect_to_overview),
        vital("/console/sign-in", rendering(console::sign_in_page)),
        vital("/console/sign-in", AdminServer::sign_in).method(Method::POST),
        vital("/console/signed-in", rendering(console::signed_in)),
        vital(language_switch::PATH, language_switch::choose),
        vital("/console/style.css", console::style),
        vital("/console/live.js", console::script),
        vital("/console/icon.svg", console::icon),
    ]
}

fn instance_forms() -> Vec<PartialRoute> {
    vec![
        operate(paths::INSTANCE, rendering(instances::change)),
        operate(paths::LIFT, with(api::instances::change, OverrideAction::Lift)),
    ]
}

fn config_forms() -> Vec<PartialRoute> {
    let on_draft = |path, action| {
        administer(path, async move |server: &AdminServer, call: &ApiCall| {
            draft_page::submit(&server.page_context(call), call, action).await
        })
    };
    vec![
        post_query(paths::CONFIG_REVIEW, rendering(editor::review))
            .requires(Administer)
            .configs(Write),
        administer(paths::CONFIG_EDIT, rendering(editor::save)).configs(Write),
        administer(paths::CONFIG_DELETE, rendering(config_store::delete)).configs(Write),
        administer(paths::CONFIG_ROLLBACK, rendering(versions::roll_back)).configs(Write),
        administer(paths::CONFIG_GRAY_WIDEN, rendering(gray::widen)).configs(Write),
        administer(paths::CONFIG_GRAY_PROMOTE, rendering(gray::promote)).configs(Write),
        administer(paths::CONFIG_GRAY_STOP, rendering(gray::stop)).configs(Write),
        post_query(paths::CONFIG_DRAFT_REVIEW, rendering(proposal::review))
            .requires(Administer)
            .configs(Propose),
        administer(paths::CONFIG_DRAFT_PROPOSE, rendering(proposal::submit)).configs(Propose),
        on_draft(paths::CONFIG_DRAFT_APPROVE, DraftAction::Approve).configs(Write),
        on_draft(paths::CONFIG_DRAFT_REJECT, DraftAction::Reject).configs(Write),
        on_draft(paths::CONFIG_DRAFT_WITHDRAW, DraftAction::Withdraw).configs(Propose),
    ]
}

/// The routes to which the pages of the cluster submit their changes.
fn forms() -> Vec<PartialRoute> {
    vec![
        confirmed(DisableClients, async |node, call| {
            clients::persistent(node, call, Disable).await
        })
        .removes(Operator),
        confirmed(EnableClients, async |node, call| clients::persistent(node, call, Enable).await),
        switch(StopPushing, &[Switch::StopPush], true),
        switch(ResumePushing, &[Switch::StopPush], false),
        switch(PauseMoves, &[Switch::SlotMoves], false),
        switch(ResumeMoves, &[Switch::SlotMoves], true),
    ]
}

fn purges() -> Vec<PartialRoute> {
    vec![
        page(paths::CONFIG_PURGE, Frame::CONFIGS, purge::confirm)
            .requires(Administer)
            .configs(Restore),
        administer(paths::CONFIG_PURGE, rendering(purge::perform)).configs(Restore),
    ]
}

fn namespace_changes() -> Vec<PartialRoute> {
    vec![
        page(paths::NAMESPACE, Frame::CONFIGS, namespace::page).requires(Administer).configs(Show),
        administer(paths::NAMESPACE, rendering(namespace::rename)).configs(Write),
        page(paths::NAMESPACE_DELETE, Frame::CONFIGS, namespace::confirm_deletion)
            .requires(Administer)
            .configs(Show),
        administer(paths::NAMESPACE_DELETE, rendering(namespace::delete)).configs(Write),
    ]
}

/// Users and roles.
fn access() -> Vec<PartialRoute> {
    let pages = [
        page(paths::USERS, Frame::USERS, users::list),
        page(paths::USER, Frame::USERS, users::show),
        page(paths::ROLES, Frame::USERS, roles::list),
        page(paths::ROLE, Frame::USERS, roles::show),
    ];
    let confirmations = AccessAction::NARROWING.map(|action| {
        get(action.path(), async move |server: &AdminServer, call: &ApiCall| {
            changes::confirmation(&server.page_context(call), call, action).await
        })
    });
    let forms = AccessAction::NARROWING.into_iter().chain(AccessAction::ADDING).map(|action| {
        administer(action.path(), async move |server: &AdminServer, call: &ApiCall| {
            changes::submit(&server.page_context(call), call, action).await
        })
    });
    let pages = pages.into_iter().chain(confirmations).map(|it| it.requires(Administer));
    pages.chain(forms.map(PartialRoute::with_secrets)).collect()
}

fn own_password() -> Vec<PartialRoute> {
    vec![
        get(paths::PASSWORD, rendering(password::page)),
        administer(paths::PASSWORD, own_password::change).with_secrets(),
    ]
}

/// Imports, exports, copies, deletions and namespaces.
fn transfers() -> Vec<PartialRoute> {
    vec![
        page(paths::CONFIGS_IMPORT, Frame::CONFIGS, import::page).configs(Show),
        post_query(paths::CONFIGS_IMPORT_PREVIEW, rendering(import::preview))
            .requires(Administer)
            .configs(Write),
        administer(paths::CONFIGS_IMPORT, rendering(import::store)).configs(Write),
        post_query(paths::CONFIGS_COPY_PREVIEW, rendering(copy::preview))
            .requires(Administer)
            .configs(Write),
        administer(paths::CONFIGS_COPY, rendering(copy::store)).configs(Write),
        post_query(paths::CONFIGS_DELETE_PREVIEW, rendering(deletion::preview))
            .requires(Administer)
            .configs(Write),
        administer(paths::CONFIGS_DELETE, rendering(deletion::perform)).configs(Write),
        page(paths::CONFIGS_EXPORT, Frame::CONFIGS, export::page).configs(Show),
        get(paths::CONFIGS_DOWNLOAD, rendering(export::download))
            .requires(Administer)
            .configs(Read),
        page(paths::NAMESPACES, Frame::CONFIGS, namespace_list::page).configs(Show),
        administer(paths::NAMESPACES, rendering(namespace_list::create)).configs(Write),
    ]
}

/// A GET route that shows the result of `content` in a frame.
fn page<R: IntoResult<Html>>(
    path: &'static str,
    frame: Frame<'static>,
    content: impl AsyncFn(&PageContext<'_>) -> R + Constant,
) -> PartialRoute {
    get(path, async move |server: &AdminServer, call: &ApiCall| {
        let context = server.page_context(call);
        if let Some(redirect) = chosen_namespace::restore(&context, &call.request.head.headers) {
            return Ok(redirect);
        }
        let page = content(&context).await.into_result().map(|it| frame.render(&context, &it));
        page.map(|page| chosen_namespace::remember(&context, page))
    })
}

/// The page that asks whether to perform an action.
fn confirmation(action: ConsoleAction) -> PartialRoute {
    page(action.path(), Frame::ADMIN.titled_by_key("common.confirm"), async move |context| {
        actions::confirmation(context, action).await
    })
}

/// The route that performs an action, if the state is the one that its confirmation has shown.
fn confirmed(
    action: ConsoleAction,
    perform: impl AsyncFn(&dyn AdminNode, &ApiCall) -> Result<HttpResponse, ApiError> + Constant,
) -> PartialRoute {
    operate(action.path(), async move |server: &AdminServer, call: &ApiCall| {
        let form =
            &Params::from_form(&call.request.head.headers, &call.request.body).unwrap_or_default();
        let context = &PageContext { params: form, ..server.page_context(call) };
        Shown::check(context, async || Ok(actions::shown(context, action).await)).await?;
        perform(&*call.node, call).await
    })
}

fn switch(action: ConsoleAction, which: &'static [Switch], on: bool) -> PartialRoute {
    confirmed(action, async move |node, _| switches::set(node, which, on).await)
}
