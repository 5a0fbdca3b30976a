//! Which services somebody means: `com.example.*`, or with group and instance id as the registry writes them.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::model::names::DataInfoId;

/// What stands between the parts of a service's name.
const BETWEEN: &str = "#@#";

/// `dataId`, or `dataId#@#instanceId#@#group`; in each part `*` stands for any text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Pattern(Box<str>);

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
    /// Whether it means this service, too.
    pub fn covers(&self, service: &DataInfoId) -> bool {
        let mut parts = self.0.split(BETWEEN);
        let names = [service.data_id(), service.instance_id(), service.group()];
        let all = names
            .iter()
            .all(|name| parts.next().is_none_or(|part| matches(part, name)));
        all && parts.next().is_none()
    }
}

/// Goes back to the last `*` at most, so a text of any length costs no more than the product of both.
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
                let Some((place, taken)) = star else {
                    return false;
                };
                star = Some((place, taken + 1));
                at = place + 1;
                done = taken + 1;
            }
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_is_any_text_and_every_part_that_is_named_counts() {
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
    fn many_stars_and_a_long_name_end_soon() {
        let name = "a".repeat(1_000);
        let pattern = format!("{}b", "a*".repeat(500));

        assert!(!Pattern::from(&*pattern).covers(&DataInfoId::new(&name, "", "")));
    }
}
