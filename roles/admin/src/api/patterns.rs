//! Turns the patterns of a request into those that a key, a role or a data center stores.
//!
//! Stored patterns are literal, and the default namespace is `DEFAULT_INSTANCE_ID` for services and
//! `public` for config entries. A pattern that names it in another way is stored together
//! with that spelling. Every release therefore reads a stored key in the same way.

use rollcall_meta_core::auth::{Pattern, PatternSet, Permission};
use rollcall_meta_core::config_store::DEFAULT_NAMESPACE;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::DEFAULT_INSTANCE_ID;

use crate::api::ApiCall;

/// The patterns in the parameters `publish`, `subscribe`, `readConfig`, `writeConfig` and `proposeConfig`.
pub(super) fn from_request<'a>(
    call: &ApiCall,
    stored: &dyn Fn(Permission) -> &'a [Pattern],
    warnings: &mut Vec<Message>,
) -> PatternSet {
    let mut read = |parameter, permission| {
        let list = call.params.value(parameter).unwrap_or_default();
        parse(list, permission, stored(permission), warnings)
    };
    PatternSet {
        publish: read("publish", Permission::Publish),
        subscribe: read("subscribe", Permission::Subscribe),
        read_config: read("readConfig", Permission::ReadConfig),
        write_config: read("writeConfig", Permission::WriteConfig),
        propose_config: read("proposeConfig", Permission::ProposeConfig),
    }
}

/// The patterns to store for a list that is separated by commas. A pattern that is `stored` already
/// keeps its meaning, so repeating a command never widens access.
pub(super) fn parse(
    list: &str,
    permission: Permission,
    stored: &[Pattern],
    warnings: &mut Vec<Message>,
) -> Vec<Pattern> {
    let texts = list.split(',').map(str::trim).filter(|it| !it.is_empty());
    let mut patterns = Vec::from_iter(texts.map(Pattern::from));
    let default = match permission {
        Permission::Publish | Permission::Subscribe => DEFAULT_INSTANCE_ID,
        Permission::ReadConfig | Permission::WriteConfig | Permission::ProposeConfig => {
            DEFAULT_NAMESPACE
        }
    };
    for pattern in patterns.clone() {
        let means_default = pattern.reaches_namespace(DEFAULT_NAMESPACE)
            || matches!(pattern.namespace(), Some("" | DEFAULT_INSTANCE_ID));
        let spelled = pattern.in_namespace(default);
        match (means_default, pattern.reaches_namespace(default)) {
            (true, false) if patterns.contains(&spelled) => {}
            (true, false) if stored.contains(&pattern) && !stored.contains(&spelled) => warnings.push(message!("pattern_lacks_default", "the stored pattern {pattern} does not cover the default namespace; to cover it, add {spelled}", pattern, spelled)),
            (true, false) => {
                if pattern.namespace().is_some_and(|it| it.contains('*')) {
                    warnings.push(message!("pattern_covers_default", "the pattern {pattern} also covers the default namespace, whose name is {namespace}", pattern, namespace = DEFAULT_NAMESPACE));
                }
                patterns.push(spelled);
            }
            (false, true) => warnings.push(message!("pattern_covers_services", "the pattern {pattern} also covers services of the default namespace, whose instance id is {default}", pattern, default)),
            _ => {}
        }
    }
    patterns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_the_default_namespace_of_both_kinds_or_of_neither() {
        for (text, expected) in [
            ("a", true),
            ("a#@#public", true),
            ("a#@##@#G", true),
            ("a#@#pub*#@#G", true),
            ("a#@#DEFAULT_INSTANCE_ID", true),
            ("a#@#public#@#other", false),
            ("b#@#public", false),
            ("a#@#prod", false),
        ] {
            for (permission, default) in [
                (Permission::Publish, DEFAULT_INSTANCE_ID),
                (Permission::ReadConfig, DEFAULT_NAMESPACE),
            ] {
                let patterns = parse(text, permission, &[], &mut Vec::new());

                let is_covered = patterns.iter().any(|it| it.covers_names(["a", default, "G"]));
                assert_eq!(is_covered, expected, "{text} in {default}");
            }
        }
    }

    #[test]
    fn a_partial_wildcard_that_covers_the_default_namespace_gets_a_warning() {
        for (text, warning_count) in
            [("*#@#p*", 1), ("*#@#pr*", 0), ("*#@#*", 0), ("*#@#public", 0)]
        {
            let mut warnings = Vec::new();

            parse(text, Permission::Publish, &[], &mut warnings);

            assert_eq!(warnings.len(), warning_count, "{text}");
        }
    }

    #[test]
    fn repeating_a_pattern_leaves_a_stored_key_as_it_is() {
        let text = "a#@#public";
        let both = parse(text, Permission::Publish, &[], &mut Vec::new());
        for (stored, warning_count) in [(vec![Pattern::from(text)], 1), (both, 0)] {
            let mut warnings = Vec::new();

            let patterns = parse(text, Permission::Publish, &stored, &mut warnings);

            assert_eq!((patterns, warnings.len()), (stored, warning_count));
        }
    }
}
