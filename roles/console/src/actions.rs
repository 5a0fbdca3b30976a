//! The console's admin actions. Each has a confirmation page, and then uses the same handler as the
//! admin API.

use std::net::IpAddr;

use hyper::StatusCode;
use maud::{Markup, html};
use rollcall_admin::peer_query::ConnectionFilter;
use rollcall_admin::queries::survey::connections::local_connections;
use rollcall_admin::queries::survey::{ConnectionsQuery, survey_cluster};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{ApiError, ChangeResult, ChangedService};
use rollcall_io::http::HttpResponse;

use super::texts::{message, sentence, text};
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
) -> Result<Markup, ApiError> {
    let given = |name| context.value(name).unwrap_or_default();
    let (ips, app) = (given("ips"), given("app"));
    if action.is_about_clients() && ips.is_empty() {
        return Err(ApiError::missing("ips"));
    }
    let affected = match (action.is_about_clients(), ips.parse()) {
        (true, Ok(ip)) => Some(connected(context, ip, app).await),
        _ => None,
    };
    Ok(html! {
        section.ask {
            h1 { (action.title()) }
            @if action.is_about_clients() {
                p.subject {
                    @if app.is_empty() { b { (ips) } }
                    @else { (sentence!("admin_action.app_at", app = html! { b { (app) } }, addresses = html! { b { (ips) } })) }
                    @if let Some(affected) = affected { span.soft { (sentence!("admin_action.connected", count = figures::count(affected))) } }
                }
            }
            p { (action.explanation()) }
            @if context.user.may_operate {
                form method="post" action=(action.path()) {
                    @if !ips.is_empty() { input type="hidden" name="ips" value=(ips); }
                    @if !app.is_empty() { input type="hidden" name="app" value=(app); }
                    button.grave[action.is_disruptive()] { (action.button_label()) }
                    a.button.quiet href="/console/operators" { (text("common.cancel")) }
                }
            } @else { (parts::read_only_notice(context)) }
        }
    })
}

/// Counts the connections that the action would affect.
async fn connected(context: &PageContext<'_>, ip: IpAddr, app: &str) -> u64 {
    let filter = ConnectionFilter::at(ip, app);
    let survey = ConnectionsQuery(filter.clone());
    let results =
        survey_cluster(context.node, survey, local_connections(context.node, &filter)).await;
    let counts = results.by_node.iter().map(|(_, connected)| connected.count);
    counts.fold(0, u64::saturating_add)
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
            &html! { p { (message(why)) } },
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
