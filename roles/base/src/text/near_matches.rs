//! Names what a request that matched nothing may have meant.
//!
//! Callers pass only candidates that the reader of the message may list.

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use std::collections::BTreeSet;

/// How many matches a hint names.
const NAMED_MAX: usize = 5;
/// A misspelling has one edit for every three characters, up to this number.
const EDITS_MAX: usize = 3;
/// Longer names are not checked for misspellings, because that takes quadratic time.
const SPELLED_BYTES_MAX: usize = 256;
/// A shorter text is a part of too many names.
const PART_BYTES_MIN: usize = 3;

/// How close a name is to the wanted one, the closest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Likeness {
    /// The names are equal.
    Equal,
    /// They differ in case, or after the last colon, as in a port or a version.
    Variant,
    /// They are this many edits apart.
    Misspelled(usize),
    /// One contains the other.
    Part,
    /// They differ only after the last dot, or the wanted name resembles one word of the other.
    Related,
    /// They have nothing in common.
    Unrelated,
}

impl Likeness {
    /// Compares a name with the wanted one.
    pub fn of(wanted: &str, name: &str) -> Self {
        if wanted == name {
            return Self::Equal;
        }
        let [wanted, name] = [wanted, name].map(|it| it.trim().to_lowercase());
        let contains = |all: &str, part: &str| part.len() >= PART_BYTES_MIN && all.contains(part);
        let mut words = name.split(|it: char| !it.is_alphanumeric());
        if stem(&wanted, ':') == stem(&name, ':') {
            Self::Variant
        } else if let Some(count) = edits(&wanted, &name) {
            Self::Misspelled(count)
        } else if contains(&name, &wanted) || contains(&wanted, &name) {
            Self::Part
        } else if stem(&wanted, '.') == stem(&name, '.')
            || words.any(|it| edits(&wanted, it).is_some())
        {
            Self::Related
        } else {
            Self::Unrelated
        }
    }
}

fn stem(name: &str, separator: char) -> &str {
    name.rsplit_once(separator).map_or(name, |(stem, _)| stem)
}

fn edits(wanted: &str, name: &str) -> Option<usize> {
    let length = wanted.chars().count();
    let most = (length / 3).min(EDITS_MAX);
    let is_possible =
        wanted.len() <= SPELLED_BYTES_MAX && length.abs_diff(name.chars().count()) <= most;
    is_possible.then(|| strsim::osa_distance(wanted, name)).filter(|count| *count <= most)
}

/// The end of a message that names the texts with the lowest ranks. It is empty if there are none.
pub fn hint<R: Ord>(ranked: impl IntoIterator<Item = (R, String)>) -> Message {
    let (ranked, mut seen) = (BTreeSet::from_iter(ranked), BTreeSet::new());
    let mut texts = ranked.iter().map(|(_, text)| text.as_str()).filter(|it| seen.insert(*it));
    let named = Vec::from_iter(texts.by_ref().take(NAMED_MAX)).join(", ");
    match texts.count() {
        _ if named.is_empty() => Message::default(),
        0 => message!("near_matches", "; near matches: {named}", named),
        more => {
            message!("near_matches_more", "; near matches: {named} and {more} more", named, more)
        }
    }
}

/// The [`hint`] with the names that resemble `wanted`.
pub fn among(wanted: &str, names: impl IntoIterator<Item = impl AsRef<str>>) -> Message {
    hint(names.into_iter().filter_map(|name| match Likeness::of(wanted, name.as_ref()) {
        Likeness::Equal | Likeness::Unrelated => None,
        likeness => Some((likeness, name.as_ref().to_owned())),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_mistakes_are_recognized() {
        for (wanted, name, expected) in [
            ("Shop", "shop", Likeness::Variant),
            ("10.0.0.7:80", "10.0.0.7:12200", Likeness::Variant),
            ("shpo", "shop", Likeness::Misspelled(1)),
            ("订单服物", "订单服务", Likeness::Misspelled(1)),
            ("DEFAULT_GROUP@@shop", "shop", Likeness::Part),
            ("ordrs", "com.example.Orders", Likeness::Related),
            ("orders.yaml", "orders.properties", Likeness::Related),
            ("pay", "shop", Likeness::Unrelated),
            ("", "shop", Likeness::Unrelated),
        ] {
            assert_eq!(Likeness::of(wanted, name), expected, "{wanted}");
        }
    }

    #[test]
    fn a_hint_names_the_closest_first_and_counts_the_rest() {
        let names = (1..=6).map(|number| format!("shop-{number}")).chain(["shops".to_owned()]);

        assert_eq!(
            among("shop", names),
            "; near matches: shops, shop-1, shop-2, shop-3, shop-4 and 2 more"
        );
        assert_eq!(among("shop", ["shop", "pay"]), "");
    }
}
