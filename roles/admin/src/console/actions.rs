//! The console's admin actions. Each has a confirmation page, and then uses the same handler as the
//! admin API.

use std::net::IpAddr;

use hyper::StatusCode;
use maud::{Markup, html};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{ApiError, ChangeResult, ChangedService};
use rollcall_io::http::HttpResponse;

use super::{PageContext, RenderedPage, figures, instances, message_page, parts, redirect};
use crate::peer_query::ConnectionFilter;
use crate::queries::survey::connections::local_connections;
use crate::queries::survey::{ConnectionsQuery, survey_cluster};

/// An admin action that the console offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsoleAction {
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
    pub(crate) fn path(self) -> &'static str {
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
        match self {
            Self::DisableClients => "Disable clients?",
            Self::EnableClients => "Enable clients?",
            Self::StopPushing => "Stop pushes?",
            Self::ResumePushing => "Resume pushes?",
            Self::PauseMoves => "Pause rebalancing?",
            Self::ResumeMoves => "Resume rebalancing?",
        }
    }

    fn explanation(self) -> &'static str {
        match self {
            Self::DisableClients => {
                "Their providers are removed immediately, on all nodes, and they get empty lists. New providers are ignored until you enable the clients again."
            }
            Self::EnableClients => {
                "This lifts a restriction: the clients reconnect, and may publish and subscribe again."
            }
            Self::StopPushing => {
                "Subscribers receive no updates, so failed providers stay in their lists. Registrations are still accepted."
            }
            Self::ResumePushing => {
                "Subscribers receive the current list of every service that changed while pushes were stopped."
            }
            Self::PauseMoves => {
                "Slots stay on their current nodes as long as they have at least two replicas."
            }
            Self::ResumeMoves => "Slots move between nodes until they are balanced.",
        }
    }

    fn button_label(self) -> &'static str {
        match self {
            Self::DisableClients => "Disable clients",
            Self::EnableClients => "Enable clients",
            Self::StopPushing => "Stop pushes",
            Self::ResumePushing => "Resume pushes",
            Self::PauseMoves => "Pause rebalancing",
            Self::ResumeMoves => "Resume rebalancing",
        }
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
pub(crate) async fn confirmation(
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
                    @if !app.is_empty() { b { (app) } " at " }
                    b { (ips) }
                    @if let Some(affected) = affected { span.soft { ", " (figures::count(affected)) " connected" } }
                }
            }
            p { (action.explanation()) }
            @if context.user.may_operate {
                form method="post" action=(action.path()) {
                    @if !ips.is_empty() { input type="hidden" name="ips" value=(ips); }
                    @if !app.is_empty() { input type="hidden" name="app" value=(app); }
                    button.grave[action.is_disruptive()] { (action.button_label()) }
                    a.button.quiet href="/console/operators" { "Cancel" }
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
pub(crate) fn result_page(
    outcome: Result<HttpResponse, ApiError>,
    params: &Params,
) -> HttpResponse {
    let response = match outcome {
        Ok(page) if page.extensions().get::<RenderedPage>().is_some() => return page,
        Ok(response) => response,
        Err(error) => return super::error_page(&error),
    };
    match response.extensions().get::<ChangeResult>() {
        Some(ChangeResult::Refused(why)) => {
            message_page(StatusCode::CONFLICT, "Change rejected", &html! { p { (why) } })
        }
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
