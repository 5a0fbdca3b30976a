//! Translates the permissions of a Nacos user into patterns that allow no more.
//!
//! Nacos matches `namespace:group:type/name` against a regular expression in which `*` stands for any text.

use std::collections::BTreeSet;

use super::{Pattern, PatternSet};
use crate::config_store::DEFAULT_NAMESPACE;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID};
use serde::Serialize;

/// The patterns of one key, under their names in the admin API.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UserPatterns {
    publish: BTreeSet<String>,
    subscribe: BTreeSet<String>,
    read_config: BTreeSet<String>,
    write_config: BTreeSet<String>,
}

impl From<UserPatterns> for PatternSet {
    fn from(all: UserPatterns) -> Self {
        let list = |texts: BTreeSet<String>| texts.iter().map(|it| Pattern::from(&**it)).collect();
        Self {
            publish: list(all.publish),
            subscribe: list(all.subscribe),
            read_config: list(all.read_config),
            write_config: list(all.write_config),
            propose_config: Vec::new(),
        }
    }
}

impl UserPatterns {
    /// Adds a permission, or returns why it has no equivalent. Only Nacos 3 calls the default namespace `public` here.
    pub fn add(&mut self, resource: &str, action: &str, is_nacos_3: bool) -> Result<(), Message> {
        const FORM: Message = message!(
            "permission_resource",
            "expected NAMESPACE:GROUP: followed by *, naming/NAME, config/NAME or ai/NAME"
        );
        if resource.contains(|it| r"\^$|?+()[]{}#".contains(it)) {
            return Err(message!("permission_wildcard", "patterns support only the wildcard *"));
        }
        let (namespace, group, rest) = match resource.splitn(3, ':').collect::<Vec<_>>()[..] {
            ["*"] => ("*", "*", "*"),
            [namespace, "*"] => (namespace, "*", "*"),
            [namespace, group, rest] => (namespace, group, rest),
            _ => return Err(FORM),
        };
        let (kind, name) = match rest.split_once('/') {
            Some(parts @ ("naming" | "config" | "ai" | "*", _)) => parts,
            None if rest == "*" => ("*", "*"),
            _ => return Err(FORM),
        };
        let defaults = [DEFAULT_INSTANCE_ID, DEFAULT_NAMESPACE];
        let reaches = |it: &&str| Pattern::from(namespace).covers_names([it, "", ""]);
        let [of_services, of_configs] = match namespace {
            "" => defaults,
            DEFAULT_NAMESPACE if is_nacos_3 => defaults,
            other if other == "*" || !defaults.iter().any(reaches) => [other; 2],
            _ => {
                return Err(message!(
                    "permission_default_namespace",
                    "it would cover the default namespace, which Nacos writes as an empty name"
                ));
            }
        };
        for (patterns, its_kind, its_action, namespace) in [
            (&mut self.publish, "naming", 'w', of_services),
            (&mut self.subscribe, "naming", 'r', of_services),
            (&mut self.read_config, "config", 'r', of_configs),
            (&mut self.write_config, "config", 'w', of_configs),
        ] {
            if (kind == "*" || kind == its_kind) && action.contains(its_action) {
                let pattern = format!("{name}#@#{namespace}#@#{group}");
                patterns.insert(pattern.trim_end_matches("#@#*").to_owned());
            }
        }
        // Nacos puts all of the AI registry into the default group. A pattern for everything covers it already.
        let is_ai = kind == "ai" || (kind == "*" && is_nacos_3 && (name, group) != ("*", "*"));
        if is_ai && Pattern::from(group).covers_names([DEFAULT_GROUP, "", ""]) {
            self.add_ai(name, [of_services, of_configs], action);
        }
        Ok(())
    }

    /// Covers the descriptions of a name, and the services of their endpoints.
    fn add_ai(&mut self, name: &str, [of_services, of_configs]: [&str; 2], action: &str) {
        let pieces = Vec::from_iter(name.split('*').map(escape_agent_name)).join("*");
        let mut services = vec![(name.to_owned(), "mcp-endpoints")];
        if pieces == name {
            services.push((pieces.clone(), "agent-endpoints"));
        }
        if (pieces != name || name.contains('*')) && name != "*" {
            services.push((format!("{ENCODED_PREFIX}{pieces}"), "agent-endpoints"));
        }
        // MCP servers of Spring and Python register there. With a `*`, this would cover Dubbo's services too.
        if !name.contains('*') {
            services.push((name.to_owned(), DEFAULT_GROUP));
        }
        let services =
            services.iter().map(|(name, group)| format!("{name}::*#@#{of_services}#@#{group}"));
        for (its_action, configs, instances) in [
            ('r', &mut self.read_config, &mut self.subscribe),
            ('w', &mut self.write_config, &mut self.publish),
        ] {
            if action.contains(its_action) {
                configs.insert(format!("ai/{name}#@#{of_configs}"));
                instances.extend(services.clone());
            }
        }
    }
}

const ENCODED_PREFIX: &str = "____:";

/// The form of an agent's name in the names of its config entries and services.
pub fn encode_agent_name(name: &str) -> String {
    let escaped = escape_agent_name(name);
    if escaped == name { escaped } else { format!("{ENCODED_PREFIX}{escaped}") }
}

fn escape_agent_name(name: &str) -> String {
    let escaped = name.encode_utf16().map(|unit| {
        let kept =
            char::from_u32(unit.into()).filter(|it| it.is_alphabetic() || "-.:".contains(*it));
        kept.map_or_else(|| format!("_{unit:03}"), String::from)
    });
    escaped.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn permissions_are_never_widened() {
        let mut patterns = UserPatterns::default();
        for resource in [
            "p*:*:*",
            "public:*:*",
            "DEFAULT_INSTANCE_ID:*:*",
            "a|b:*:*",
            "prod",
            "prod:*:shop",
            "a:*:naming/x#@#*",
        ] {
            assert!(patterns.add(resource, "rw", false).is_err(), "{resource}");
        }
        patterns.add(":*:*", "r", false).unwrap();
        patterns.add("prod:PAY:config/db*", "w", false).unwrap();

        let expected = json!({
            "publish": [], "subscribe": ["*#@#DEFAULT_INSTANCE_ID"], "readConfig": ["*#@#public"], "writeConfig": ["db*#@#prod#@#PAY"],
        });
        assert_eq!(json!(patterns), expected);
    }
}
