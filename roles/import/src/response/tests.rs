//! Tests of the forms that a response may have, and of those that it must not have.

use rollcall_base::admin_api::instances::OverrideList;
use serde_json::json;

use super::nacos::{CatalogSettings, EntryRow, NacosServerState, RowPage};
use super::*;

#[test]
fn optional_fields_may_be_null_missing_or_of_another_type() {
    let row = json!({"dataId": "a", "group": "G", "md5": null, "lastModified": "7", "id": [1]});
    let row: EntryRow = sample(row);

    assert_eq!((&*row.md5, &*row.app_name, row.last_modified.0), ("", "", None));
}

#[test]
fn a_null_version_differs_from_a_missing_one() {
    let state: NacosServerState = sample(json!({"version": null}));

    assert!(state.version.0.is_some() && state.rollcall_version.0.is_none());
}

#[test]
fn settings_may_have_nulls_and_a_whole_number_as_threshold() {
    let service = json!({"protectThreshold": 1, "metadata": null, "selector": null});
    let detail: CatalogSettings = sample(json!({"service": service, "clusters": [{}]}));

    assert_eq!(detail.service.protect_threshold.0, Some(1.0));
}

#[test]
fn an_unreadable_list_is_not_an_empty_one() {
    for list in [Value::Null, json!({}), json!(""), json!([7]), json!([[]])] {
        for body in [json!({"pageItems": list, "overrides": list}), list] {
            assert!(decode::<RowPage<EntryRow>>(&body).is_err(), "{body}");
            assert!(decode::<OverrideList>(&body).is_err(), "{body}");
        }
    }
    assert!(decode::<RowPage<EntryRow>>(&json!({"pageItems": []})).is_ok());
}
