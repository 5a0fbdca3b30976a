//! The console's admin actions. Each has a confirmation page, and then uses the same handler as the
//! admin API.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hyper::StatusCode;
use maud::{Html, html};
use rollcall_admin::peer_query::ConnectionFilter;
use rollcall_admin::queries::survey::connections::local_connections;
use rollcall_admin::queries::survey::{ConnectionsQuery, survey_cluster};
use rollcall_base::config::redaction::redact_echo;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{ApiError, ChangeResult, ChangedService};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::RegistrationSide;
use rollcall_protocol::model::names::Name;

use super::shown::Shown;
use super::texts::{sentence, text, translated};
use super::{PageContext, RenderedPage, figures, instances, message_page, parts, redirect};

/// An admin action that the console offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleAction {
    /// Ignores the clients' registrations until they are enabled again.
    DisableClients,
    EnableClients,
    StopPushing,
    ResumePushing,
    /// Pauses rebalancing.
    PauseMoves,
    ResumeMoves,
}

impl ConsoleAction {
    /// The path of both the confirmation page (GET) and the action (POST).
    pub fn path(self) -> &'static str {
        match self {
            Self::DisableClients => "/console/clients/off",
            Self::EnableClients => "/console/clients/on",
            Self::StopPushing => "/console/pushing/stop",
            Self::ResumePushing => "/console/pushing/resume",
            Self::PauseMoves => "/console/moves/pause",
            Self::ResumeMoves => "/console/moves/resume",
        }
    }

    fn title(self) -> &'static str {
        text(match self {
            Self::DisableClients => "admin_action.ask_disable",
            Self::EnableClients => "admin_action.ask_enable",
            Self::StopPushing => "admin_action.ask_stop_pushes",
            Self::ResumePushing => "admin_action.ask_resume_pushes",
            Self::PauseMoves => "admin_action.ask_pause_moves",
            Self::ResumeMoves => "admin_action.ask_resume_moves",
        })
    }

    fn explanation(self) -> &'static str {
        text(match self {
            Self::DisableClients => "admin_action.disable_effect",
            Self::EnableClients => "admin_action.enable_effect",
            Self::StopPushing => "admin_action.stop_pushes_effect",
            Self::ResumePushing => "admin_action.resume_pushes_effect",
            Self::PauseMoves => "admin_action.pause_moves_effect",
            Self::ResumeMoves => "admin_action.resume_moves_effect",
        })
    }

    fn button_label(self) -> &'static str {
        text(match self {
            Self::DisableClients => "admin_action.disable",
            Self::EnableClients => "admin_action.enable",
            Self::StopPushing => "admin_action.stop_pushes",
            Self::ResumePushing => "admin_action.resume_pushes",
            Self::PauseMoves => "admin_action.pause_moves",
            Self::ResumeMoves => "admin_action.resume_moves",
        })
    }

    /// Whether the action disrupts clients.
    fn is_disruptive(self) -> bool {
        matches!(self, Self::DisableClients | Self::StopPushing)
    }

    fn is_about_clients(self) -> bool {
        matches!(self, Self::DisableClients | Self::EnableClients)
    }
}

/// Renders the confirmation page.
pub async fn confirmation(
    context: &PageContext<'_>,
    action: ConsoleAction,
) -> Result<Html, ApiError> {
    let given = |name| context.value(name).unwrap_or_default();
    let (ips, app) = (given("ips"), given("app"));
    if action.is_about_clients() && ips.is_empty() {
        return Err(ApiError::missing("ips"));
    }
    let (state, connected) = observe(context, action).await;
    Ok(html! {
        section.ask {
            h1 { (action.title()) }
            @if action.is_about_clients() {
                p.subject {
                    @if app.is_empty() { b { (ips) } }
                    @else { (sentence!("admin_action.app_at", app = html! { b { (app) } }, addresses = html! { b { (ips) } })) }
                    @if let Some(it) = &connected { span.soft { (sentence!("admin_action.connected", count = figures::count(it.count))) } }
                }
                @if let Some(it) = connected.filter(|it| app.is_empty() && !it.apps.is_empty()) {
                    p { (sentence!("admin_action.apps", apps = Vec::from_iter(it.apps).join(", "))) }
                }
            }
            p { (action.explanation()) }
            @if context.user.may_operate {
                form method="post" action=(action.path()) {
                    (state.field())
                    @if !ips.is_empty() { input type="hidden" name="ips" value=(ips); }
                    @if !app.is_empty() { input type="hidden" name="app" value=(app); }
                    button.grave[action.is_disruptive()] { (action.button_label()) }
                    a.button.quiet href="/console/operators" { (text("common.cancel")) }
                }
            } @else { (parts::read_only_notice(context)) }
        }
    })
}

/// The connections that an action would affect.
#[derive(Default)]
struct Connected {
    count: u64,
    apps: BTreeSet<Name>,
}

/// The state that a confirmation shows. It lacks the number of connections, which may change all the time.
pub async fn shown(context: &PageContext<'_>, action: ConsoleAction) -> Shown {
    observe(context, action).await.0
}

async fn observe(context: &PageContext<'_>, action: ConsoleAction) -> (Shown, Option<Connected>) {
    let [ips, app] = ["ips", "app"].map(|name| context.value(name).unwrap_or_default());
    let connected = match ips.parse() {
        Ok(ip) if action.is_about_clients() => Some(connected(context, ip, app).await),
        _ => None,
    };
    let settings = context.node.meta();
    let state = match action {
        ConsoleAction::StopPushing | ConsoleAction::ResumePushing => {
            Shown::of(settings.is_push_stopped())
        }
        ConsoleAction::PauseMoves | ConsoleAction::ResumeMoves => {
            Shown::of(settings.is_rebalancing_paused())
        }
        ConsoleAction::DisableClients | ConsoleAction::EnableClients => {
            let sides = [RegistrationSide::Publisher, RegistrationSide::Subscriber];
            let addresses = ips.split([',', ';']).filter_map(|it| it.trim().parse().ok());
            let off = addresses.map(|ip| sides.map(|side| settings.is_client_off(side, ip, app)));
            let apps = connected.as_ref().filter(|_| action.is_disruptive()).map(|it| &it.apps);
            Shown::of((Vec::from_iter(off), apps))
        }
    };
    (state, connected)
}

async fn connected(context: &PageContext<'_>, ip: IpAddr, app: &str) -> Connected {
    let filter = ConnectionFilter::at(ip, app);
    let survey = ConnectionsQuery(filter.clone());
    let results =
        survey_cluster(context.node, survey, local_connections(context.node, &filter)).await;
    let mut all = Connected::default();
    for (_, found) in results.by_node {
        all.count = all.count.saturating_add(found.count);
        all.apps.extend(found.first.rows.into_values().filter_map(|it| it.app));
    }
    all
}

/// Converts the outcome of an admin change into a redirect or an error page, unless it is a page.
pub fn result_page(outcome: Result<HttpResponse, ApiError>, params: &Params) -> HttpResponse {
    let response = match outcome {
        Ok(page) if page.extensions().get::<RenderedPage>().is_some() => return page,
        Ok(response) => response,
        Err(error) => return super::error_page(&error),
    };
    match response.extensions().get::<ChangeResult>() {
        Some(ChangeResult::Refused(why)) => message_page(
            StatusCode::CONFLICT,
            text("admin_action.rejected"),
            &html! { p { (redact_echo(&translated(why))) } },
        ),
        Some(ChangeResult::Applied(affected)) => {
            redirect(&format!("/console/operators?met={affected}"))
        }
        None => match response.extensions().get() {
            Some(ChangedService(id)) => {
                redirect(&format!("{}&done=true", instances::list_link(id, params)))
            }
            None => redirect("/console/operators?met=0"),
        },
    }
}
