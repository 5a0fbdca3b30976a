//! Warns of what an approval does that a reviewer can miss in the diff.

use std::collections::BTreeMap;

use rollcall_base::config_store::aes;
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

const BYTE_ORDER_MARK: char = '\u{feff}';
/// So many lines are named in a warning.
const LINES_MAX: usize = 5;

/// The warnings about replacing `ordinary` with `proposed`. It reads both contents, so it can be slow.
pub fn warnings(ordinary: Option<&ConfigEntry>, proposed: &ConfigEntry) -> Vec<Message> {
    let old = ordinary.map(aes::text_of).unwrap_or_default();
    let mut warnings = Vec::from_iter(invisible_characters(&old, &aes::text_of(proposed)));
    if ordinary.is_some_and(|it| !it.data_key().is_empty()) && proposed.data_key().is_empty() {
        let why = message!(
            "draft_removes_data_key",
            "the draft has no data key, so an approval removes that of the encrypted entry"
        );
        warnings.push(why);
    }
    warnings
}

/// Names the added and changed lines that have an invisible character.
fn invisible_characters(old: &str, new: &str) -> Option<Message> {
    let both = old.strip_prefix(BYTE_ORDER_MARK).zip(new.strip_prefix(BYTE_ORDER_MARK));
    let (old, new) = both.unwrap_or((old, new));
    let mut known = BTreeMap::<_, usize>::new();
    for line in old.lines().filter(|it| it.contains(is_invisible)) {
        *known.entry(line).or_default() += 1;
    }
    let mut added = new.lines().enumerate().filter_map(|(index, line)| {
        let letter = line.chars().find(|it| is_invisible(*it))?;
        if let Some(count @ 1..) = known.get_mut(line) {
            *count -= 1;
            return None;
        }
        Some((index + 1, u32::from(letter)))
    });
    let named = added.by_ref().take(LINES_MAX);
    let mut places = Vec::from_iter(named.map(|(line, code)| {
        message!(
            "draft_invisible_character",
            "U+{code} in line {line}",
            code = format_args!("{code:04X}"),
            line
        )
    }));
    places.extend(added.next().map(|_| message!("draft_invisible_more", "and more")));
    (!places.is_empty()).then(|| {
        message!(
            "draft_invisible",
            "the draft adds invisible characters: {places}",
            places = Message::enumerate(places)
        )
    })
}

/// Whether a character shows as nothing or as a space, or reorders the text.
fn is_invisible(letter: char) -> bool {
    matches!(
        u32::from(letter),
        0xa0 | 0xad | 0x61c | 0x200b..=0x200f | 0x2028..=0x202f | 0x2060..=0x2069 | 0xfeff
    )
}
