//! Lists the config entries of Nacos at a limited rate, and without their content wherever Nacos allows it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rollcall_core::migration::ledger::fingerprint;
use rollcall_meta_core::config_store::DEFAULT_NAMESPACE;

use super::entry::{EntryName, namespace_of};
use super::schedule::{EntryListing, ListedEntry};
use crate::Fallible;
use crate::job::{ImportJob, in_parallel};
use crate::response::nacos::{EntryRow, PageSize, RowPage};
use crate::routes::NacosRoute;
use crate::tally::CopyOutcome;
use crate::tally::ItemKind::Config;

/// The average time between two requests for lists.
const REQUEST_INTERVAL: Duration = Duration::from_millis(333);
/// How long the result of a search is used while the number of entries stays the same.
const SEARCH_AGE_MAX: Duration = Duration::from_secs(300);
/// Ends the label of an entry that one of the default tenant hides.
const HIDDEN_SUFFIX: &str = " of the tenant public";

#[derive(Clone)]
struct TenantList {
    stamps: Vec<(EntryName, u64)>,
    /// When it was read, if that took a search and the result may be used again.
    searched_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct EntryLister {
    tenants: BTreeMap<String, TenantList>,
    /// The tenants of the last read, including those that failed.
    tried: BTreeSet<String>,
    due_at: Option<Instant>,
}

impl EntryLister {
    /// A new namespace is listed at once.
    pub(super) fn is_due(&self, namespaces: &BTreeSet<String>) -> bool {
        self.due_at.is_none_or(|at| at <= Instant::now()) || !namespaces.is_subset(&self.tried)
    }

    /// Has the next round read the list of a tenant in full.
    pub(super) fn expire(&mut self, tenant: &str) {
        self.due_at = None;
        if let Some(list) = self.tenants.get_mut(tenant) {
            list.searched_at = None;
        }
    }

    /// Lists the namespaces of Nacos and the `known` ones. A tenant that cannot be read keeps its last list.
    pub(super) fn read(
        &mut self,
        job: &ImportJob<'_>,
        known: BTreeSet<&str>,
    ) -> Fallible<EntryListing> {
        let started = Instant::now();
        let mut tenants = job.source.namespaces()?.ids;
        tenants.extend(known.into_iter().map(str::to_owned));
        // Before Nacos 3, the tenant `public` is not the default one.
        tenants.extend((job.source.major_version()? < 3).then(String::new));
        self.tenants.retain(|it, _| tenants.contains(it));
        let tenants = Vec::from_iter(tenants);
        let lists = in_parallel(&tenants, |it| self.read_tenant(job, it));
        job.source.check()?;
        let (mut unread, mut requests) = (BTreeSet::new(), 1);
        for (tenant, list) in lists {
            let all = format!("{tenant}/*");
            let has_names = list.as_ref().is_ok_and(|it| it.searched_at.is_none());
            requests += if has_names { 1 } else { 2 };
            match list {
                Ok(list) => {
                    job.tally.forget(Config, &all);
                    self.tenants.insert(tenant.clone(), list);
                }
                Err(error) => {
                    job.tally.record(Config, &all, CopyOutcome::of(Err(error))?);
                    unread.insert(namespace_of(tenant).to_owned());
                }
            }
        }
        self.tried = BTreeSet::from_iter(tenants);
        self.due_at = Some(started + REQUEST_INTERVAL * requests);
        Ok(EntryListing { entries: self.merge(job), unread })
    }

    fn read_tenant(&self, job: &ImportJob<'_>, tenant: &str) -> Fallible<TenantList> {
        // Before Nacos 3, this route takes `public` for the default tenant. Nacos 1.4 and 2.0 lack it.
        if tenant != DEFAULT_NAMESPACE || job.source.major_version()? >= 3 {
            match job.source.get(NacosRoute::EntryNames, &[("tenant", tenant)]) {
                Ok(names) => {
                    return Ok(TenantList { stamps: stamps(tenant, names), searched_at: None });
                }
                Err(error) if error.is_transient() => return Err(error),
                Err(_) => {}
            }
        }
        // A search returns all content, so the number of entries is compared first.
        if let Some(last) = self.tenants.get(tenant)
            && last.searched_at.is_some_and(|at| at.elapsed() < SEARCH_AGE_MAX)
        {
            let one_row = [("tenant", tenant), ("pageNo", "1"), ("pageSize", "1")];
            let size: PageSize = job.source.get(NacosRoute::EntrySearch, &one_row)?;
            if size.total_count.0 == Some(last.stamps.len() as u64) {
                return Ok(last.clone());
            }
        }
        let page: RowPage<EntryRow> =
            job.source.get_all(NacosRoute::EntrySearch, &[("tenant", tenant)])?;
        Ok(TenantList {
            stamps: stamps(tenant, page.page_items),
            searched_at: Some(Instant::now()),
        })
    }

    /// Joins the lists, and reports the entries whose names collide.
    fn merge(&self, job: &ImportJob<'_>) -> BTreeMap<EntryName, ListedEntry> {
        let (mut entries, mut hidden) = (BTreeMap::new(), BTreeSet::new());
        for (tenant, list) in &self.tenants {
            for (name, stamp) in &list.stamps {
                let first = entries
                    .entry(name.clone())
                    .or_insert(ListedEntry { tenant: tenant.clone(), stamp: *stamp });
                if first.tenant != *tenant {
                    hidden.insert(format!("{name}{HIDDEN_SUFFIX}"));
                }
            }
        }
        let why = "the default namespace has an entry of this name too, and Rollcall has one namespace for both";
        for label in &hidden {
            job.tally.set_problem(Config, label, Some(why));
        }
        job.tally.forget_problems(Config, |it| it.ends_with(HIDDEN_SUFFIX) && !hidden.contains(it));
        entries
    }
}

fn stamps(tenant: &str, list: Vec<EntryRow>) -> Vec<(EntryName, u64)> {
    let stamped = list.iter().map(|row| {
        // Nacos on MySQL lists no times.
        let time = row.last_modified.0.unwrap_or_default().to_string();
        let stamp = fingerprint(&[&time, &row.kind, &row.app_name]);
        (EntryName::new(namespace_of(tenant), &row.group, &row.data_id), stamp)
    });
    stamped.collect()
}
