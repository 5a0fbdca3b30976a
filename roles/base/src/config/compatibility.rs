//! Adjustments that let a configuration written for a node with only the Bolt and HTTP ports start unchanged.
//!
//! Such a configuration may use a port that is the default of a Nacos or DNS listener.

use super::Config;
use super::listen::{Listen, ListenOrOff};
use super::settings::RawSettings;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

impl Config {
    /// Moves listeners at their default address out of the way of the configured Bolt and HTTP listeners.
    pub(super) fn yield_default_ports(&mut self, settings: &RawSettings) {
        let required = [
            ("session", "listen", &mut self.session.listen),
            ("session", "http", &mut self.session.http),
            ("meta", "http", &mut self.meta.http),
            ("data", "http", &mut self.data.http),
        ];
        let (configured, defaults): (Vec<_>, Vec<_>) =
            required.into_iter().partition(|(section, key, _)| settings.was_set(section, key));
        let is_taken = |listen: Listen| configured.iter().any(|(.., it)| it.overlaps(listen));
        for (.., listen) in defaults {
            // `localhost` is two addresses, and a configured listener may have taken only the IPv6 one.
            let ipv4_only = Listen::At(listen.first());
            if is_taken(*listen) && !is_taken(ipv4_only) {
                *listen = ipv4_only;
            }
        }
        let optional = [
            ("nacos", "http", &mut self.nacos.http),
            ("nacos", "grpc", &mut self.nacos.grpc),
            ("dns", "listen", &mut self.dns.listen),
        ];
        for (section, key, listener) in optional {
            if let ListenOrOff::At(listen) = *listener
                && !settings.was_set(section, key)
                && is_taken(listen)
            {
                *listener = ListenOrOff::Off;
                self.displaced.push(format!("[{section}] {key}"));
            }
        }
    }

    /// One warning for each adjustment and each deprecated key.
    pub(super) fn compatibility_warnings(&self) -> impl Iterator<Item = Message> {
        let deprecated = self.admin.allow_unauthenticated_admin.map(|is_allowed| {
            let advice = if is_allowed {
                message!(
                    "deprecated_admin_advice",
                    "set [admin] token instead, or add \"http\" to [access] open"
                )
            } else {
                message!("deprecated_default_advice", "remove it; false is the default")
            };
            message!(
                "deprecated_admin_setting",
                "[admin] allow_unauthenticated_admin is deprecated: {advice}",
                advice
            )
        });
        let displaced = self.displaced.iter().map(|key| {
            message!("default_port_taken", "{key} is off because another listener uses its default port: set it to a free address or to \"off\"", key)
        });
        deprecated.into_iter().chain(displaced)
    }
}
