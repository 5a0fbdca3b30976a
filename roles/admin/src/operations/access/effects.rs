//! Finds out whether a change of the settings leaves the registry more open or locks clients out,
//! and says how.
//!
//! It compares the state before and after, so the result does not depend on the route that made the
//! change.

use rollcall_base::http::access::AccessPolicy;
use rollcall_meta_core::auth::{
    ANONYMOUS, AccessKey, AccessRole, AdminRole, EffectiveKey, KeyEdits, Pattern, Permission,
    closed, is_access_id,
};
use rollcall_meta_core::cluster_settings::nacos_tokens_id;
use rollcall_meta_core::state::AccessValues;
use rollcall_meta_core::{Blacklist, MetaCommand, MetaState};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::DataInfoId;

use crate::node::AdminNode;
use crate::queries::survey::cut_offs::CutOffs;

/// The number of warnings for one change.
const WARNINGS_MAX: usize = 20;
/// The number of patterns that a warning names.
const NAMED_PATTERNS_MAX: usize = 10;
/// The number of earlier patterns that are tried for one that covers a new pattern. Beyond it, the
/// new pattern counts as wider.
const COMPARED_PATTERNS_MAX: usize = 256;

/// The settings that keep clients out.
pub(crate) struct Restrictions {
    access: AccessValues,
    is_closed: bool,
    blacklist: Blacklist,
}

impl Restrictions {
    pub(crate) fn of(meta: &MetaState) -> Self {
        let (is_closed, blacklist) = (closed::is_closed(meta), meta.blacklist().clone());
        Self { access: meta.access_values().clone(), is_closed, blacklist }
    }

    pub(super) fn may_change_with(command: &MetaCommand) -> bool {
        let is_restriction = |id: &DataInfoId| is_access_id(id) || *id == Blacklist::data_info_id();
        matches!(command, MetaCommand::Blacklist { .. })
            || command.value_id().is_some_and(is_restriction)
    }

    /// Each way in which these settings allow more or less than `before`.
    pub(crate) fn changes(&self, before: &Self, requires_keys: bool) -> Vec<Message> {
        [self.warnings(before, requires_keys), self.losses(before)].concat()
    }

    /// Each key that may differ from the one in `before`, with its name and that earlier key.
    fn changed_keys<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a str, EffectiveKey, Option<EffectiveKey>)> {
        self.access.differing_keys(&before.access).into_iter().filter_map(|name| {
            let key = EffectiveKey::find_in(&self.access, name)?;
            Some((name, key, EffectiveKey::find_in(&before.access, name)))
        })
    }

    /// What these settings allow that `before` did not. With `requires_keys`, the registry is never open.
    fn warnings(&self, before: &Self, requires_keys: bool) -> Vec<Message> {
        let was_open = !before.is_closed && !requires_keys;
        let mut warnings = Vec::new();
        for (name, key, earlier) in self.changed_keys(before) {
            // A key with another creation time has another secret, and so other holders.
            let earlier =
                earlier.filter(|it| it.generation() == key.generation() || name == ANONYMOUS);
            let gains = gains(&key, earlier.as_deref(), was_open && name != ANONYMOUS);
            warnings.extend(gains.into_iter().map(|gain| match gain {
                Gain::Services(what) if name == ANONYMOUS => {
                    message!(
                        "opens_registry",
                        "this opens the registry: anyone, even without a key, may {what}",
                        what
                    )
                }
                Gain::Services(what) => message!(
                    "gains_permission",
                    "access is widened: key {name} may now {what}",
                    name,
                    what
                ),
                Gain::Role(role) => {
                    message!(
                        "gains_admin_role",
                        "access is widened: key {name} now has the admin role {role}",
                        name,
                        role = role.as_str()
                    )
                }
            }));
        }
        let (now, before) = (&self.blacklist, &before.blacklist);
        for (verb, now, before) in [
            (message!("to_publish", "publish"), &now.publishers, &before.publishers),
            (message!("to_subscribe", "subscribe"), &now.subscribers, &before.subscribers),
        ] {
            let count = before.difference(now).count();
            if count > 0 {
                warnings.push(message!("blacklist_shrunk", "access is widened: the blacklist lost {count} of the addresses that may not {verb}", count, verb));
            }
        }
        warnings
    }

    /// What the holders of keys could do `before`, and can no longer.
    fn losses(&self, before: &Self) -> Vec<Message> {
        let mut warnings = Vec::new();
        if !self.access.has_keys() && before.access.has_keys() {
            warnings.push(
                message!("registry_stays_closed", "the last access key is gone, and the registry stays closed; to open it, give the key anonymous permissions with `rollcall access add-key anonymous`"),
            );
        }
        for (name, key, earlier) in self.changed_keys(before) {
            let Some(earlier) = earlier else {
                continue;
            };
            let is_kept = key.secrets(0).any(|it| it.born_ms == earlier.born_ms);
            if !is_kept && name != ANONYMOUS {
                warnings.push(message!("secret_changed", "the secret of key {name} has changed, so clients with the previous secret are refused", name));
            }
            let losses = gains(&earlier, Some(&*key), false).into_iter();
            warnings.extend(losses.map(|loss| match loss {
                Gain::Services(what) => {
                    message!(
                        "loses_permission",
                        "access is narrowed: key {name} had the permission to {what}",
                        name,
                        what
                    )
                }
                Gain::Role(role) => {
                    message!(
                        "loses_admin_role",
                        "access is narrowed: key {name} lost the admin role {role}",
                        name,
                        role = role.as_str()
                    )
                }
            }));
        }
        warnings
    }
}

/// The permissions that a key gains and loses when `key` replaces `earlier`.
pub(crate) fn permission_changes(earlier: Option<&AccessKey>, key: &AccessKey) -> Vec<String> {
    let describe = |verb: &str, gain| match gain {
        Gain::Services(what) => format!("{verb} the permission to {what}"),
        Gain::Role(role) => format!("{verb} the admin role {}", role.as_str()),
    };
    let granted = gains(key, earlier, false).into_iter().map(|it| describe("grants", it));
    let revoked = earlier.into_iter().flat_map(|it| gains(it, Some(key), false));
    granted.chain(revoked.map(|it| describe("revokes", it))).collect()
}

/// The permissions and members that a role gains and loses when `role` replaces `earlier`.
pub(crate) fn role_changes(earlier: Option<&AccessRole>, role: &AccessRole) -> Vec<String> {
    let as_key = |role: &AccessRole| {
        let [publish, subscribe, read, write, propose] =
            Permission::ALL.map(|it| role.permissions.all_patterns(it).cloned().collect());
        let mut key =
            AccessKey::new(publish, subscribe, role.permissions.may, 0).with_config(read, write);
        key.propose_config = propose;
        key
    };
    let mut changes = permission_changes(earlier.map(as_key).as_ref(), &as_key(role));
    let none = AccessRole::default();
    let (before, after) = (&earlier.unwrap_or(&none).members, &role.members);
    for (verb, more, fewer) in [("binds", after, before), ("unbinds", before, after)] {
        let names = Vec::from_iter(more.difference(fewer).map(|it| &**it));
        if names.len() > NAMED_PATTERNS_MAX {
            changes.push(format!("{verb} {} users", names.len()));
        } else if !names.is_empty() {
            changes.push(format!("{verb} {}", names.join(", ")));
        }
    }
    changes
}

/// Something that a key may do and could not before.
enum Gain {
    Services(Message),
    Role(AdminRole),
}

/// What `key` has gained. If `had_all_services`, its holder needed no key for any service.
fn gains(key: &AccessKey, earlier: Option<&AccessKey>, had_all_services: bool) -> Vec<Gain> {
    let nothing = AccessKey::default();
    let earlier = earlier.unwrap_or(&nothing);
    let mut gains = Vec::new();
    for (verb, permission) in [
        (message!("may_publish", "publish"), Permission::Publish),
        (message!("may_subscribe", "subscribe to"), Permission::Subscribe),
        (message!("may_read", "read the config entries"), Permission::ReadConfig),
        (message!("may_write", "write the config entries"), Permission::WriteConfig),
        (
            message!("may_propose", "propose drafts for the config entries"),
            Permission::ProposeConfig,
        ),
    ] {
        let (now, before) = (key.patterns(permission), earlier.patterns(permission));
        if had_all_services || now == before {
            continue;
        }
        let is_implied =
            |it| permission == Permission::ProposeConfig && is_covered(it, &earlier.write_config);
        let wider = now.iter().filter(|it| !is_covered(it, before) && !is_implied(*it));
        let wider: Vec<_> = wider.take(NAMED_PATTERNS_MAX + 1).map(ToMessage::to_message).collect();
        let patterns = Message::enumerate(wider.iter().take(NAMED_PATTERNS_MAX).cloned());
        gains.extend(
            match wider.len() {
                0 => None,
                1..=NAMED_PATTERNS_MAX => {
                    Some(message!("permission_for", "{verb} {patterns}", verb, patterns))
                }
                _ => Some(message!(
                    "permission_for_more",
                    "{verb} {patterns} and more",
                    verb,
                    patterns
                )),
            }
            .map(Gain::Services),
        );
    }
    if key.power() > earlier.power() {
        gains.push(Gain::Role(key.power()));
    }
    gains
}

/// Whether one of `others` certainly matches every service that `pattern` matches. That holds if it
/// matches the pattern's own text, because only a `*` can match a `*`.
fn is_covered(pattern: &Pattern, others: &[Pattern]) -> bool {
    let others = &others[..others.len().min(COMPARED_PATTERNS_MAX)];
    // A change keeps most patterns, and comparing texts costs much less than matching them.
    if others.contains(pattern) {
        return true;
    }
    let text = pattern.to_string();
    let mut parts = text.split("#@#");
    let [data_id, instance_id, group] = [(); 3].map(|()| parts.next().unwrap_or("*"));
    let as_service = DataInfoId::new(data_id, instance_id, group);
    others.iter().any(|other| other.covers(&as_service))
}

/// Replaces the warnings beyond [`WARNINGS_MAX`] with their number.
pub(crate) fn shorten(warnings: &mut Vec<Message>) {
    if let more @ 1.. = warnings.len().saturating_sub(WARNINGS_MAX) {
        warnings.truncate(WARNINGS_MAX);
        warnings.push(message!(
            "more_side_effects",
            "the change has {more} more side effects; see `rollcall access list`",
            more
        ));
    }
}

/// The key that an edit leaves.
pub(super) fn edited_key(name: &str, value: Option<&str>) -> Option<AccessKey> {
    AccessKey::from_stored(&AccessKey::id(name), value?)
}

/// The clients that the commands would cut off. Commands that only widen access ask no node.
pub async fn cut_offs(
    node: &dyn AdminNode,
    access: &AccessPolicy,
    commands: &[MetaCommand],
) -> CutOffs {
    let mut edits = EffectiveKey::edits(&node.meta(), commands);
    let ends_nacos_tokens = |it: &MetaCommand| matches!(it, MetaCommand::Remove { data_info_id, .. } if *data_info_id == nacos_tokens_id());
    if commands.iter().any(ends_nacos_tokens) {
        // The empty name stands for the signing key of Nacos.
        edits.insert("".into(), None);
    }
    if !may_narrow(&node.meta(), &edits, access.requires_keys, node.wall_ms()) {
        return CutOffs::default();
    }
    CutOffs::find(node, edits, access.requires_keys).await
}

fn may_narrow(meta: &MetaState, edits: &KeyEdits, requires_keys: bool, now_ms: u64) -> bool {
    edits.iter().any(|(name, value)| {
        let Some(earlier) = EffectiveKey::find(meta, name) else {
            return name.is_empty() || !requires_keys && !closed::is_closed(meta);
        };
        edited_key(name, value.as_deref()).is_none_or(|key| {
            key.generation() != earlier.generation()
                || earlier.secrets(now_ms).any(|it| !key.has_secret(it.born_ms, now_ms))
                || earlier.has_imported_secret(now_ms) && !key.has_imported_secret(now_ms)
                || !gains(&earlier, Some(&key), false).is_empty()
        })
    })
}

/// Names the clients that the commands would cut off.
pub(crate) async fn foresee(
    node: &dyn AdminNode,
    access: &AccessPolicy,
    commands: &[MetaCommand],
) -> Vec<Message> {
    cut_offs(node, access, commands).await.lines(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Settings with these keys, each a name and the patterns that it may publish.
    fn keys(keys: &[(&str, &str)]) -> Restrictions {
        with_keys(keys.iter().map(|&(name, patterns)| {
            let publish = patterns.split_whitespace().map(Pattern::from).collect();
            (name, AccessKey::new(publish, Vec::new(), AdminRole::Nothing, 1))
        }))
    }

    fn with_keys<'a>(keys: impl IntoIterator<Item = (&'a str, AccessKey)>) -> Restrictions {
        let mut meta = MetaState::default();
        for (name, key) in keys {
            let (data_info_id, value) = (AccessKey::id(name), key.value());
            meta.apply(MetaCommand::Put { data_info_id, version: 1, value }).expect("a valid key");
        }
        Restrictions::of(&meta)
    }

    #[test]
    fn a_key_widens_access_to_a_registry_whose_last_key_was_removed() {
        let (none, one) = (Restrictions { is_closed: true, ..keys(&[]) }, keys(&[("a", "x")]));

        assert!(none.changes(&one, false)[0].contains("the registry stays closed"));
        assert_eq!(one.changes(&none, false), ["access is widened: key a may now publish x"]);
    }

    #[test]
    fn the_first_key_widens_access_only_if_it_is_anonymous_or_keys_are_required() {
        let (none, one) = (keys(&[]), keys(&[("a", "x")]));

        assert!(one.warnings(&none, false).is_empty());
        assert_eq!(one.warnings(&none, true), ["access is widened: key a may now publish x"]);
        assert_eq!(
            keys(&[(ANONYMOUS, "*")]).warnings(&none, false),
            ["this opens the registry: anyone, even without a key, may publish *"]
        );
    }

    #[test]
    fn only_a_pattern_that_no_earlier_one_covers_is_wider() {
        for (before, now, is_wider) in [
            ("*", "shop.*", false),
            ("shop.* pay", "pay shop.a*b", false),
            ("shop", "shop#@#*#@#G", false),
            ("shop.*", "shop*", true),
            ("shop#@#*#@#G", "shop", true),
            ("shop", "shop pay", true),
        ] {
            let warnings = keys(&[("a", now)]).warnings(&keys(&[("a", before)]), false);

            assert_eq!(!warnings.is_empty(), is_wider, "{before} to {now}");
        }
    }

    #[test]
    fn another_secret_and_lost_permissions_are_named() {
        let key = AccessKey::new(vec!["x".into(), "y".into()], Vec::new(), AdminRole::Read, 2);
        let before = with_keys([("a", key)]);

        assert_eq!(
            keys(&[("a", "x"), ("b", "z")]).losses(&before),
            [
                "the secret of key a has changed, so clients with the previous secret are refused",
                "access is narrowed: key a had the permission to publish y",
                "access is narrowed: key a lost the admin role read",
            ]
        );
        assert!(before.losses(&before).is_empty());
    }

    #[test]
    fn a_permission_for_configuration_entries_widens_access() {
        let key = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Nothing, 1);
        let key = key.with_config(vec!["*".into()], vec!["a.*".into()]);
        let now = with_keys([("a", key)]);

        assert_eq!(
            now.warnings(&keys(&[("a", "")]), false),
            [
                "access is widened: key a may now read the config entries *",
                "access is widened: key a may now write the config entries a.*",
            ]
        );
    }

    #[test]
    fn the_permission_to_write_includes_that_to_propose() {
        let mut proposer = AccessKey::default();
        proposer.propose_config.push("a".into());
        let writer = AccessKey::default().with_config(Vec::new(), vec!["a*".into()]);

        let [created, demoted] = [None, Some(&writer)].map(|it| permission_changes(it, &proposer));

        assert_eq!(created, ["grants the permission to propose drafts for the config entries a"]);
        assert_eq!(demoted, ["revokes the permission to write the config entries a*"]);
    }

    #[test]
    fn a_higher_role_another_secret_and_a_shorter_blacklist_widen_access() {
        let mut before = keys(&[("a", "x")]);
        before.blacklist.publishers.insert([10, 0, 0, 7].into());
        let key = AccessKey::new(vec!["x".into()], Vec::new(), AdminRole::Read, 2);
        let now = with_keys([("a", key)]);

        assert_eq!(
            now.warnings(&before, false),
            [
                "access is widened: key a may now publish x",
                "access is widened: key a now has the admin role read",
                "access is widened: the blacklist lost 1 of the addresses that may not publish",
            ]
        );
    }
}
