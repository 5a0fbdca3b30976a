//! Who has made a change. The audit log and the histories record that in English.

use std::net::IpAddr;

use maud::{Html, html};
use rollcall_admin::auth::access::TOKEN_NAME;
use rollcall_admin::auth::tickets::Account;

use super::texts::{sentence, text};

/// The name of a signed-in user.
pub(crate) fn account(account: &Account) -> &str {
    account.key_name().unwrap_or(text("caller.admin_token"))
}

/// The author of a version or a draft.
pub(crate) fn author(name: &str) -> &str {
    if name == TOKEN_NAME { text("caller.admin_token") } else { name }
}

/// The interface through which a version was written. A protocol keeps its name.
pub(crate) fn interface(name: &str) -> &str {
    match name {
        "admin" => text("caller.admin_api"),
        "console" => text("caller.console"),
        protocol => protocol,
    }
}

/// A caller as the audit log names it, such as `key ann from 10.0.0.7`.
pub(crate) fn audited(caller: &str) -> Html {
    match caller.rsplit_once(" from ").filter(|it| it.1.parse::<IpAddr>().is_ok()) {
        Some((who, address)) => sentence!("caller.from", who = credential(who), address = address),
        None => credential(caller),
    }
}

fn credential(who: &str) -> Html {
    match who.split_once(' ').unwrap_or((who, "")) {
        ("key", name) => sentence!("caller.key", name = name),
        ("certificate", name) => sentence!("caller.certificate", name = name),
        ("token", "") => sentence!("caller.token"),
        ("loopback", "") => sentence!("caller.loopback"),
        ("local", "token") => sentence!("caller.local_token"),
        ("anybody", "") => sentence!("caller.anybody"),
        ("operator", "") => sentence!("caller.operator"),
        _ => html! { (who) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::language::Language;

    #[test]
    fn a_caller_is_translated_but_its_name_is_not() {
        for (english, chinese) in [
            ("key token from a from ::1", "访问密钥 token from a（来自 ::1）"),
            ("token from 10.0.0.7", "管理令牌（来自 10.0.0.7）"),
            ("key a from b", "访问密钥 a from b"),
            ("another caller", "another caller"),
        ] {
            let shown = Language::ALL.map(|it| it.during(|| audited(english).into_string()));

            assert_eq!(shown, [english, chinese]);
        }
    }
}
