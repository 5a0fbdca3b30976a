//! The entity tags of `If-None-Match` and `If-Match` (RFC 9110, sections 8.8.3 and 13.1).

/// Whether a header value matches the tag `"current"` by weak comparison, as `If-None-Match` asks.
/// A proxy that compresses a response makes its tag weak.
pub fn matches_weakly(header: &str, current: &str) -> bool {
    is_wildcard(header) || tags(header).any(|tag| opaque(tag) == current)
}

/// Whether a header value matches the tag `"current"` by strong comparison, as `If-Match` asks.
pub fn matches_strongly(header: &str, current: &str) -> bool {
    is_wildcard(header) || tags(header).any(|tag| !tag.starts_with("W/") && opaque(tag) == current)
}

/// The text of a tag without its quotes and its weakness prefix. The quotes may be missing, because a
/// shell removes them easily.
pub fn opaque(tag: &str) -> &str {
    let tag = tag.strip_prefix("W/").unwrap_or(tag);
    let quoted = tag.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    quoted.unwrap_or(tag)
}

fn is_wildcard(header: &str) -> bool {
    header.trim() == "*"
}

/// Splits a list at the commas outside quotes.
fn tags(header: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let is_separator = move |character: char| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    };
    header.split(is_separator).map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weak_comparison_accepts_weak_tags_lists_and_the_wildcard() {
        for header in [r#""7""#, r#"W/"7""#, r#""1" , W/"7","#, "7", " * "] {
            assert!(matches_weakly(header, "7"), "{header}");
        }
        for header in ["", r#""77""#, r#""1,7,2""#, r#""*""#, r#""7"#, r#"w/"7""#] {
            assert!(!matches_weakly(header, "7"), "{header}");
        }
    }

    #[test]
    fn strong_comparison_rejects_a_weak_tag() {
        assert!(matches_strongly(r#""1", "7""#, "7") && matches_strongly("*", "7"));
        assert!(!matches_strongly(r#"W/"7""#, "7"));
    }
}
