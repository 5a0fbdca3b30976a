//! Services, found by a part of their name: who has many looks through them by pages, and each page is one walk that clients do not notice.

use maud::{Markup, html};
use rollcall_core::model::names::DataInfoId;
use rollcall_core::model::version::DatumVersion;
use rollcall_core::query::{DatumRow, Query, SubscribedRow, contains};
use serde::{Deserialize, Serialize};

use super::{Visit, figures, link, parts};
use crate::admin::survey::{First, Survey, everywhere};
use crate::admin::{Node, Unanswered, deadline, for_each};

/// Which services are meant.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Search {
    /// What stands in their names, in any case.
    named: String,
    /// Only those behind this one.
    after: String,
}

/// A service in the list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::admin) struct Listed {
    publishers: u64,
    version: i64,
    clients: u64,
}

type Rows = First<String, Listed>;

/// Those that this node keeps, or whose subscribers are here.
pub(in crate::admin) async fn here(node: &dyn Node, search: &Search) -> Result<Rows, Unanswered> {
    let (until, mut rows) = (deadline(node), Rows::new());
    let mut add = |id: &DataInfoId, listed: Listed| {
        if !contains(id.data_id(), &search.named) {
            return;
        }
        let id = id.to_string();
        if id > search.after
            && let Some(entry) = rows.entry(id)
        {
            entry.or_default().add(listed);
        }
    };
    let query = |after| Query::Datums { after };
    for_each(node, until, query, async |datum: DatumRow| {
        let listed = Listed {
            publishers: datum.publishers,
            version: datum.version,
            clients: 0,
        };
        // One without publishers and subscribers is remembered only for its version.
        if datum.publishers > 0 {
            add(&datum.data_info_id, listed);
        }
        Ok(())
    })
    .await?;
    let query = |after| Query::Subscribed { after };
    for_each(node, until, query, async |row: SubscribedRow| {
        let listed = Listed {
            clients: row.clients,
            ..Listed::default()
        };
        add(&row.data_info_id, listed);
        Ok(())
    })
    .await?;
    Ok(rows)
}

impl Listed {
    /// Copies of a service are on several nodes, and the newest counts; each subscriber is on one.
    fn add(&mut self, other: Self) {
        if other.version > self.version {
            (self.version, self.publishers) = (other.version, other.publishers);
        }
        self.clients = self.clients.saturating_add(other.clients);
    }
}

/// `/console/services?named=&after=`.
pub(in crate::admin) async fn page(visit: &Visit<'_>) -> Markup {
    let asked = |name| visit.value(name).unwrap_or_default().to_owned();
    let search = Search {
        named: asked("named"),
        after: asked("after"),
    };
    let named = search.named.clone();
    let is_begun = !search.after.is_empty();
    let survey = Survey::Services(search.clone());
    let told = everywhere(visit.node, survey, here(visit.node, &search)).await;
    let mut all = Rows::new();
    for (id, listed) in told.by.into_iter().flat_map(|(_, told)| told.rows) {
        if let Some(entry) = all.entry(id) {
            entry.or_default().add(listed);
        }
    }
    let (rows, next) = all.page();
    html! {
        h1 { "Services" }
        form.search role="search" {
            label { span { "Name contains" } input type="search" name="named" value=(named); }
            button { "Search" }
        }
        (parts::silent(&told.silent))
        @if rows.is_empty() {
            p.none { @if named.is_empty() { "No services are registered." } @else { "No service has “" (named) "” in its name." } }
        } @else {
            div.wide { table {
                thead { tr {
                    th scope="col" { "Service" } th.number scope="col" { "Publishers" }
                    th.number scope="col" { "Subscribers" } th scope="col" { "Last change" }
                } }
                tbody { @for (id, listed) in &rows { (row(visit, id, *listed)) } }
            } }
        }
        (parts::pages(is_begun, link("/console/services", &[("named", &named)]), next.map(|next| {
            link("/console/services", &[("named", &named), ("after", &next)])
        })))
    }
}

fn row(visit: &Visit<'_>, id: &str, listed: Listed) -> Markup {
    let parsed = parts::id_of(id);
    html! { tr {
        th scope="row" {
            a href=(link("/console/service", &[("id", id)])) { (parts::name(parsed.data_id())) }
            (parts::belongs(&parsed))
        }
        td.number.lacking[listed.publishers == 0] data-label="publishers" { (figures::count(listed.publishers)) }
        td.number data-label="subscribers" { (figures::count(listed.clients)) }
        td.soft { (changed(visit, listed.version)) }
    } }
}

/// When a version was given.
pub(in crate::admin) fn changed(visit: &Visit<'_>, version: i64) -> Markup {
    let number = DatumVersion::new(u64::try_from(version).unwrap_or_default());
    html! { @match number.given_ms() {
        Some(given_ms) => span title={ "version " (version) } { (figures::ago(visit.now_ms, given_ms)) },
        None => "–",
    } }
}
