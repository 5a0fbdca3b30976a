//! Finds the gray versions of an entry in its history, because Nacos has no list of them. It does no I/O.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::response::nacos::{HistoryDetails, HistoryRow, RowPage};
use crate::response::{decode, parse};
use crate::{Fallible, StatusError};

/// The number of records on a page, which is the most that Nacos returns.
pub(super) const PAGE_ROWS: usize = 500;
/// Maximum number of pages in an update. Older records count as expired.
const PAGES_MAX: u64 = 20;

/// What the records that have been read show of one entry.
#[derive(Clone, Default)]
pub(super) struct GrayHistory {
    /// The id of the newest record. Only the first page is read again.
    newest_id: u64,
    is_long: bool,
    /// The id of the last record that deleted the entry.
    deletion_id: Option<u64>,
    last_writes: BTreeMap<String, GrayWrite>,
}

#[derive(Clone, Copy)]
struct GrayWrite {
    id: u64,
    is_stop: bool,
}

impl GrayHistory {
    /// Adds the new records. `page` reads a page by its number, newest first, and `record` reads one record by its id.
    pub(super) fn update(
        &mut self,
        mut page: impl FnMut(u64) -> Fallible<Value>,
        mut record: impl FnMut(u64) -> Fallible<Value>,
    ) -> Fallible {
        let mut newest_id = 0;
        for number in 1..=PAGES_MAX {
            let page: RowPage<HistoryRow> = decode(&page(number)?)?;
            let rows = &page.page_items;
            let ids = rows.iter().map(id_of).collect::<Fallible<Vec<_>>>()?;
            newest_id = ids.iter().copied().fold(newest_id, u64::max);
            // The history has expired, or Nacos has another database.
            if newest_id < self.newest_id {
                *self = Self::default();
            }
            for (row, &id) in rows.iter().zip(&ids) {
                // The column is padded with spaces.
                let is_stop = row.op_type.trim() == "D";
                if &*row.publish_type != "gray" {
                    self.deletion_id = self.deletion_id.max(is_stop.then_some(id));
                    continue;
                }
                let name = match name_in(row) {
                    Some(name) => name,
                    None if id <= self.newest_id => continue,
                    // The list of Nacos 3 has no names.
                    None => {
                        name_in(&decode(&record(id)?)?).ok_or_else(|| malformed("a gray name"))?
                    }
                };
                self.add(name, GrayWrite { id, is_stop });
            }
            let is_last = page.pages_available.0.is_none_or(|it| it <= number);
            if is_last || ids.iter().any(|&it| it <= self.newest_id) {
                break;
            }
            self.is_long = true;
        }
        self.newest_id = newest_id;
        Ok(())
    }

    fn add(&mut self, name: String, write: GrayWrite) {
        let last = self.last_writes.entry(name).or_insert(write);
        if last.id < write.id {
            *last = write;
        }
    }

    /// Whether the next update would take more requests without it.
    pub(super) fn is_worth_keeping(&self) -> bool {
        self.is_long || !self.last_writes.is_empty()
    }

    /// The names of the gray versions, including the stopped ones.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.last_writes.keys().map(String::as_str)
    }

    /// Whether the entry was deleted after the last write of a gray version, whose record may have expired.
    pub(super) fn precedes_deletion(&self, name: &str) -> bool {
        self.last_writes.get(name).map(|it| it.id) < self.deletion_id
    }

    /// Whether a gray version was stopped, or `None` if no record has it.
    pub(super) fn is_stopped(&self, name: &str) -> Option<bool> {
        self.last_writes.get(name).map(|it| it.is_stop)
    }
}

/// Nacos writes an id as a string or as a number.
fn id_of(row: &HistoryRow) -> Fallible<u64> {
    let id = row.id.as_u64().or_else(|| row.id.as_str()?.parse().ok());
    id.ok_or_else(|| malformed("an id"))
}

fn name_in(record: &HistoryRow) -> Option<String> {
    let details = parse::<HistoryDetails>(record.ext_info.as_bytes());
    let names = [&*record.gray_name, details.as_ref().map_or("", |it| &it.gray_name)];
    names.into_iter().find(|it| !it.is_empty()).map(str::to_owned)
}

fn malformed(what: &str) -> StatusError {
    StatusError::Refused(format!("unexpected response: a record of the history lacks {what}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An operation and a gray name for each record, oldest first.
    type Records<'a> = &'a [(&'a str, &'a str)];

    const STORY: Records<'_> =
        &[("I", "tag_a"), ("I", "tag_b"), ("I", ""), ("D", "tag_a"), ("U", "tag_b")];

    /// Updates from pages of two records, and returns the number of requests.
    fn update(history: &mut GrayHistory, records: Records<'_>, lists_names: bool) -> usize {
        let rows = records.iter().enumerate().rev().map(|(index, (operation, name))| {
            json!({
                "id": (index + 1).to_string(), "opType": format!("{operation:10}"),
                "publishType": if name.is_empty() { "formal" } else { "gray" },
                "grayName": lists_names.then_some(name),
            })
        });
        let (rows, mut pages, mut details) = (Vec::from_iter(rows), 0, 0);
        let page = |number: u64| {
            pages += 1;
            let items = rows.chunks(2).nth(number as usize - 1).unwrap_or_default();
            Ok(json!({"pagesAvailable": rows.len().div_ceil(2), "pageItems": items}))
        };
        let record = |id: u64| {
            details += 1;
            Ok(json!({"grayName": records[id as usize - 1].1}))
        };
        history.update(page, record).expect("a history");
        pages + details
    }

    fn stops(history: &GrayHistory) -> [Option<bool>; 2] {
        ["tag_a", "tag_b"].map(|it| history.is_stopped(it))
    }

    #[test]
    fn the_last_record_decides_and_an_unchanged_history_takes_one_request() {
        for (lists_names, first, next) in [(true, 3, 1), (false, 7, 2)] {
            let mut history = GrayHistory::default();

            assert_eq!(update(&mut history, STORY, lists_names), first);
            assert_eq!(update(&mut history, STORY, lists_names), 1);
            assert_eq!(stops(&history), [Some(true), Some(false)]);

            let longer = [STORY, &[("I", "tag_a")]].concat();
            assert_eq!(update(&mut history, &longer, lists_names), next);
            assert_eq!(stops(&history), [Some(false), Some(false)]);
        }
    }

    #[test]
    fn a_deletion_of_the_entry_outdates_a_beta_until_it_is_published_again() {
        let story = [("I", ""), ("I", "beta"), ("D", "tag_a"), ("D", ""), ("I", ""), ("U", "beta")];
        let mut history = GrayHistory::default();
        for (count, expected) in [(1, false), (3, false), (5, true), (6, false)] {
            update(&mut history, &story[..count], true);
            assert_eq!(history.precedes_deletion("beta"), expected, "{count}");
        }
    }

    #[test]
    fn a_failed_update_hides_no_record_from_the_next() {
        let mut history = GrayHistory::default();
        let first = json!({"pagesAvailable": 3, "pageItems": [{"id": 5}]});
        let page = |number| Ok(if number == 1 { first.clone() } else { Value::Null });
        assert!(history.update(page, |_| Ok(Value::Null)).is_err());

        update(&mut history, STORY, false);

        assert_eq!(stops(&history), [Some(true), Some(false)]);
    }

    #[test]
    fn a_replaced_or_expired_history_is_forgotten() {
        let mut history = GrayHistory::default();
        update(&mut history, STORY, true);

        update(&mut history, &STORY[..1], true);
        assert_eq!(stops(&history), [Some(false), None]);

        update(&mut history, &[], true);
        assert!(!history.is_worth_keeping());
    }
}
