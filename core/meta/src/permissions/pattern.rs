//! Service name patterns, such as `com.example.*`, optionally with an instance id and a group.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::namespace_name;

/// The separator between the parts of a service name.
const SEPARATOR: &str = "#@#";

/// `dataId`, or `dataId#@#instanceId#@#group`. In each part, `*` matches any text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Pattern(Arc<str>);

impl From<&str> for Pattern {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl FromStr for Pattern {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self::from(text))
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Pattern {
    /// Its name, namespace and group. One that it omits is `*`.
    pub fn parts(&self) -> [&str; 3] {
        let mut parts = self.0.splitn(3, "#@#");
        [(); 3].map(|()| parts.next().unwrap_or("*"))
    }

    /// Returns whether the pattern matches the service.
    pub fn covers(&self, service: &DataInfoId) -> bool {
        self.covers_names([service.data_id(), service.instance_id(), service.group()])
    }

    /// Returns whether the pattern matches a dataId, a namespace and a group, in this order.
    pub fn covers_names(&self, names: [&str; 3]) -> bool {
        let mut parts = self.0.split(SEPARATOR);
        let all = names.iter().all(|name| parts.next().is_none_or(|part| matches(part, name)));
        all && parts.next().is_none()
    }

    /// Returns whether the pattern can match something in a namespace.
    pub fn reaches_namespace(&self, namespace: &str) -> bool {
        self.namespace().is_none_or(|part| matches(part, namespace))
    }

    /// Returns the part for the dataId.
    pub fn name(&self) -> &str {
        self.0.split(SEPARATOR).next().unwrap_or_default()
    }

    /// Returns the part for the namespace, if there is one.
    pub fn namespace(&self) -> Option<&str> {
        self.0.split(SEPARATOR).nth(1)
    }

    /// Returns the pattern for the same names and groups in one namespace.
    #[must_use]
    pub fn in_namespace(&self, namespace: &str) -> Self {
        let parts = self.0.split(SEPARATOR);
        let parts = parts.clone().take(1).chain([namespace]).chain(parts.skip(2));
        Self(Vec::from_iter(parts).join(SEPARATOR).into())
    }
}

/// Glob matching that backtracks only to the last `*`, so the cost is at most the product of both
/// lengths.
fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut at, mut done) = (0, 0);
    let mut star = None;
    while done < text.len() {
        match pattern.get(at) {
            Some(b'*') => {
                star = Some((at, done));
                at += 1;
            }
            Some(byte) if *byte == text[done] => {
                at += 1;
                done += 1;
            }
            _ => {
                let Some((star_at, taken)) = star else {
                    return false;
                };
                star = Some((star_at, taken + 1));
                at = star_at + 1;
                done = taken + 1;
            }
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

#[cfg(test)]
mod properties;

impl ToMessage for Pattern {
    fn to_message(&self) -> Message {
        match self.parts() {
            [name, ..] if name == &*self.0 => Message::verbatim(name),
            [name, namespace, group] => {
                let (pattern, namespace) = (self.to_string(), namespace_name(namespace));
                message!("pattern", "{pattern}", pattern, name, namespace, group)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_text_and_every_given_part_must_match() {
        let service = DataInfoId::new("com.example.Pay:1.0@DEFAULT", "PUBLIC", "SOFA");
        let covers = |pattern: &str| Pattern::from(pattern).covers(&service);

        for pattern in [
            "*",
            "com.example.*",
            "*Pay*",
            "com.*.Pay:*@DEFAULT",
            "com.example.Pay:1.0@DEFAULT",
            "com.example.*#@#PUBLIC",
            "com.example.*#@#*#@#SOFA",
            "**",
        ] {
            assert!(covers(pattern), "{pattern}");
        }
        for pattern in [
            "",
            "com.example",
            "com.example.Pay",
            "*.Order*",
            "com.example.*#@#OTHER",
            "*#@#PUBLIC#@#G",
            "*#@#*#@#*#@#*",
        ] {
            assert!(!covers(pattern), "{pattern}");
        }
        assert!(!Pattern::from("com.*").covers(&DataInfoId::new("org.com.x", "", "")));
    }

    #[test]
    fn many_stars_and_a_long_name_match_quickly() {
        let name = "a".repeat(1_000);
        let pattern = format!("{}b", "a*".repeat(500));

        assert!(!Pattern::from(&*pattern).covers(&DataInfoId::new(&name, "", "")));
    }
}
