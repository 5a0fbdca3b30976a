//! The detail of a history entry. The history stores the parameters of an override, or the English reason of its end.

use std::collections::BTreeMap;

use maud::{Html, html};
use rollcall_meta_core::overrides::EndReason;
use rollcall_protocol::message::ToMessage;

use crate::texts::{sentence, text, translated};

pub(super) fn show(stored: &str) -> Html {
    let reasons =
        [EndReason::Deregistered, EndReason::Gone, EndReason::Revoked].map(|it| it.to_message());
    if let Some(reason) = reasons.into_iter().find(|it| it == stored) {
        return html! { (translated(reason)) };
    }
    // The metadata is last, and may have any character.
    let (parameters, metadata) =
        stored.split_once("metadata=").map_or((stored, None), |(head, json)| (head, Some(json)));
    let parts = parameters
        .split('&')
        .filter(|it| !it.is_empty())
        .map(parameter)
        .chain(metadata.into_iter().flat_map(edits));
    let joined =
        parts.reduce(|earlier, next| sentence!("batch.count_list", earlier = earlier, next = next));
    joined.unwrap_or_default()
}

fn parameter(pair: &str) -> Html {
    match pair.split_once('=') {
        Some(("weight", weight)) => sentence!("instances.override_weight", weight = weight),
        Some(("enabled", "true")) => html! { (text("instances.online")) },
        Some(("enabled", "false")) => html! { (text("instances.offline")) },
        Some(("pinned", "true")) => html! { (text("instances.pinned")) },
        Some(("pinned", "false")) => html! { (text("timeline.unpinned")) },
        _ => html! { (pair) },
    }
}

/// Long metadata is cut short, and then no JSON.
fn edits(json: &str) -> Vec<Html> {
    let edits = serde_json::from_str::<BTreeMap<String, Option<String>>>(json).unwrap_or_default();
    if edits.is_empty() {
        return vec![sentence!("timeline.metadata_set", pair = json)];
    }
    let edits = edits.into_iter().map(|(name, value)| match value {
        Some(value) => sentence!("timeline.metadata_set", pair = format!("{name}={value}")),
        None => sentence!("timeline.metadata_removed", name = name),
    });
    edits.collect()
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::overrides::OverrideChange;

    use super::*;
    use crate::language::Language;

    #[test]
    fn a_stored_detail_is_translated_but_the_metadata_in_it_is_not() {
        let metadata = [("a".into(), Some("x&weight=<3".into())), ("b".into(), None)].into();
        let change = OverrideChange {
            enabled: Some(false),
            weight: Some(2.5),
            metadata,
            ..Default::default()
        };

        let shown = [change.to_string(), EndReason::Gone.to_message().into()]
            .map(|it| Language::Chinese.during(|| show(&it).into_string()));

        assert_eq!(
            shown[0],
            "已下线，权重 2.5，元数据 <code>a=x&amp;weight=&lt;3</code>，删除元数据 <code>b</code>"
        );
        assert_eq!(shown[1], "实例已消失 60 秒");
    }
}
