//! The console's admin actions. Each has a confirmation page, and then uses the same handler as the
//! admin API.

use std::net::IpAddr;

use hyper::StatusCode;
use maud::{Markup, html};
use rollcall_io::http::Response;

use super::{Visit, figures, page_alone, parts, redirect};
use crate::admin::endpoint::Deed;
use crate::admin::peer_query::{Survey, Wanted};
use crate::admin::reply::{Came, Problem};
use crate::admin::survey::connections::here;
use crate::admin::survey::everywhere;

impl Deed {
    fn question(self) -> &'static str {
        match self {
            Self::TakeOff => "Disable clients?",
            Self::TakeOn => "Enable clients?",
            Self::StopPushing => "Stop pushes?",
            Self::PushAgain => "Resume pushes?",
            Self::PauseMoves => "Pause rebalancing?",
            Self::ResumeMoves => "Resume rebalancing?",
        }
    }

    fn means(self) -> &'static str {
        match self {
            Self::TakeOff => {
                "Their registrations are removed immediately, on all nodes. New registrations are ignored until you enable the clients again."
            }
            Self::TakeOn => "The clients reconnect and register again.",
            Self::StopPushing => {
                "Subscribers receive no updates, so failed providers stay in their lists. Registrations are still accepted."
            }
            Self::PushAgain => {
                "Subscribers receive the current list of every service that changed while pushes were stopped."
            }
            Self::PauseMoves => {
                "Slots stay on their current nodes as long as they have at least two replicas."
            }
            Self::ResumeMoves => "Slots move between nodes until they are balanced.",
        }
    }

    fn answer(self) -> &'static str {
        match self {
            Self::TakeOff => "Disable clients",
            Self::TakeOn => "Enable clients",
            Self::StopPushing => "Stop pushes",
            Self::PushAgain => "Resume pushes",
            Self::PauseMoves => "Pause rebalancing",
            Self::ResumeMoves => "Resume rebalancing",
        }
    }

    /// Whether the action disrupts clients.
    fn is_grave(self) -> bool {
        matches!(self, Self::TakeOff | Self::StopPushing)
    }

    fn is_about_clients(self) -> bool {
        matches!(self, Self::TakeOff | Self::TakeOn)
    }
}

/// Renders the confirmation page.
pub(in crate::admin) async fn ask(visit: &Visit<'_>, deed: Deed) -> Result<Markup, Problem> {
    let given = |name| visit.value(name).unwrap_or_default();
    let (ips, app) = (given("ips"), given("app"));
    if deed.is_about_clients() && ips.is_empty() {
        return Err(Problem::missing("ips"));
    }
    let met = match (deed.is_about_clients(), ips.parse()) {
        (true, Ok(ip)) => Some(connected(visit, ip, app).await),
        _ => None,
    };
    Ok(html! {
        section.ask {
            h1 { (deed.question()) }
            @if deed.is_about_clients() {
                p.whom {
                    @if !app.is_empty() { b { (app) } " at " }
                    b { (ips) }
                    @if let Some(met) = met { span.soft { ", " (figures::count(met)) " connected" } }
                }
            }
            p { (deed.means()) }
            @if visit.visitor.operates {
                form method="post" action=(deed.path()) {
                    @if !ips.is_empty() { input type="hidden" name="ips" value=(ips); }
                    @if !app.is_empty() { input type="hidden" name="app" value=(app); }
                    button.grave[deed.is_grave()] { (deed.answer()) }
                    a.button.quiet href="/console/operators" { "Cancel" }
                }
            } @else { (parts::lacks_right(visit)) }
        }
    })
}

/// Counts the connections that the action would affect.
async fn connected(visit: &Visit<'_>, ip: IpAddr, app: &str) -> u64 {
    let wanted = Wanted::at(ip, app);
    let survey = Survey::Connections(wanted.clone());
    let told = everywhere(visit.node, survey, here(visit.node, &wanted)).await;
    let counts = told.by.iter().map(|(_, connected)| connected.count);
    counts.fold(0, u64::saturating_add)
}

/// Converts the outcome of an admin change into a redirect or an error page.
pub(crate) fn done(outcome: Result<Response, Problem>) -> Response {
    let response = match outcome {
        Ok(response) => response,
        Err(problem) => return super::refusal(&problem),
    };
    match response.extensions().get::<Came>() {
        Some(Came::Refused(why)) => page_alone(
            StatusCode::CONFLICT,
            "Change rejected",
            &html! { p { (why) } },
        ),
        Some(Came::Met(met)) => redirect(&format!("/console/operators?met={met}")),
        None => redirect("/console/operators?met=0"),
    }
}
