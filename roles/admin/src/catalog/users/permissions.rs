//! Writes the permissions of a role as the resources and actions of Nacos.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_meta_core::auth::{NacosPermission, Pattern, PatternSet, RolePermissions};
use rollcall_meta_core::config_store::DEFAULT_NAMESPACE;
use rollcall_protocol::model::names::DEFAULT_INSTANCE_ID;
use rollcall_protocol::nacos::tools::ToolApi;

/// Each resource with its action. A pattern that Nacos cannot express is left out.
pub(super) fn shown(permissions: &RolePermissions, api: ToolApi) -> BTreeSet<(String, String)> {
    let granted = permissions.nacos.iter().filter(|it| it.action != NacosPermission::PROPOSE);
    let granted = granted.map(|it| (it.resource.clone(), it.action.clone()));
    granted.chain(of_patterns(&permissions.patterns, api)).collect()
}

/// The rows of [`shown`] that stand for patterns.
pub(super) fn of_patterns(patterns: &PatternSet, api: ToolApi) -> Vec<(String, String)> {
    let is_nacos_3 = api == ToolApi::V3;
    let mut actions = BTreeMap::<_, [BTreeSet<char>; 2]>::new();
    for (list, is_config, action) in [
        (&patterns.subscribe, false, 'r'),
        (&patterns.publish, false, 'w'),
        (&patterns.read_config, true, 'r'),
        (&patterns.write_config, true, 'w'),
    ] {
        for parts in list.iter().filter_map(|it| parts(it, is_config, is_nacos_3)) {
            actions.entry(parts).or_default()[usize::from(is_config)].insert(action);
        }
    }
    let mut rows = Vec::new();
    for ((scope, name), actions) in actions {
        let [naming, config] = actions.map(String::from_iter);
        if naming == config && name == "*" {
            rows.push((format!("{scope}:*"), naming));
        } else {
            rows.push((format!("{scope}:naming/{name}"), naming));
            let kind = if name.starts_with("ai/") { "" } else { "config/" };
            rows.push((format!("{scope}:{kind}{name}"), config));
        }
    }
    rows.retain(|(resource, action)| {
        !action.is_empty() && NacosPermission::new(resource, action, is_nacos_3).is_ok()
    });
    rows
}

/// `NAMESPACE:GROUP`, and the name.
fn parts(pattern: &Pattern, is_config: bool, is_nacos_3: bool) -> Option<(String, String)> {
    let text = pattern.to_string();
    let mut parts = text.split("#@#");
    let [name, namespace, group] = [(); 3].map(|()| parts.next().unwrap_or("*"));
    let default = if is_config { DEFAULT_NAMESPACE } else { DEFAULT_INSTANCE_ID };
    let namespace = match namespace {
        _ if namespace == default && is_nacos_3 => DEFAULT_NAMESPACE,
        _ if namespace == default => "",
        // These match nothing here, and would mean the default namespace in Nacos.
        "" | DEFAULT_NAMESPACE => return None,
        other => other,
    };
    let is_plain = parts.next().is_none() && !namespace.contains(':') && !group.contains(':');
    is_plain.then(|| (format!("{namespace}:{group}"), name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(lists: [&[&str]; 4], api: ToolApi) -> Vec<String> {
        let [publish, subscribe, read_config, write_config] =
            lists.map(|list| list.iter().map(|&it| Pattern::from(it)).collect());
        let patterns =
            PatternSet { publish, subscribe, read_config, write_config, ..PatternSet::default() };
        let rows = of_patterns(&patterns, api).into_iter();
        rows.map(|(resource, action)| format!("{resource} {action}")).collect()
    }

    #[test]
    fn the_patterns_of_a_permission_are_shown_as_that_permission() {
        for (api, resource, action) in [
            (ToolApi::V1, "*:*:*", "rw"),
            (ToolApi::V1, ":*:*", "r"),
            (ToolApi::V3, "public:G:*", "w"),
            (ToolApi::V1, "shop:G:config/a*", "rw"),
            (ToolApi::V3, "shop:*:naming/providers:a", "r"),
        ] {
            let granted = NacosPermission::new(resource, action, api == ToolApi::V3);
            let shown = of_patterns(&granted.expect("a translation").patterns, api);

            assert_eq!(shown, [(resource.to_owned(), action.to_owned())]);
        }
    }

    #[test]
    fn the_permission_to_propose_is_neither_shown_nor_taken() {
        let granted = NacosPermission::with_any_action("shop:*:*", "p", false);
        let patterns = PatternSet { propose_config: vec!["*".into()], ..PatternSet::default() };
        let nacos = vec![granted.expect("a permission")];

        let rows = shown(&RolePermissions { patterns, nacos, ..Default::default() }, ToolApi::V1);

        assert_eq!(rows, BTreeSet::new());
        assert!(NacosPermission::new("shop:*:*", "p", false).is_err());
    }

    #[test]
    fn services_and_entries_with_different_actions_get_a_row_each() {
        let shop: &[&str] = &["*#@#shop"];

        let shown = rows([shop, shop, shop, &[]], ToolApi::V1);

        assert_eq!(shown, ["shop:*:naming/* rw", "shop:*:config/* r"]);
    }

    #[test]
    fn a_pattern_that_would_mean_something_else_in_nacos_is_left_out() {
        let odd: &[&str] =
            &["a+b", "*#@#a:b", "*#@#x#@#a:b", "*#@#public", "*#@#", "a#@#b#@#c#@#d"];

        for api in [ToolApi::V1, ToolApi::V3] {
            assert_eq!(rows([odd, &[], &[], &[]], api), [""; 0]);
        }
    }
}
