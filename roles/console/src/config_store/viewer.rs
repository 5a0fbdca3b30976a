//! Shows the content of an entry, with line numbers and highlighting.
//!
//! The style sheet draws the numbers, so a copy of the text does not include them.

mod tokens;

use maud::{Html, html};
use rollcall_admin::operations::config_checks::syntax;
use rollcall_base::config_store::{aes, secrets};
use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigEntry;

use self::tokens::{Token, tokenize};
use super::disclosure::Disclosure;
use crate::texts::sentence;
use crate::{PageContext, figures};

/// The content, as far as a page has room. If it `is_theirs`, it takes little height, and its lines
/// are not the targets of links.
pub(super) fn content(context: &PageContext<'_>, entry: &ConfigEntry, is_theirs: bool) -> Html {
    render(entry, is_theirs, &Disclosure::of(context, entry.key()))
}

fn render(entry: &ConfigEntry, is_theirs: bool, disclosure: &Disclosure) -> Html {
    let (plain, limit) = (aes::text_of(entry), limits::CONSOLE_CONFIG_BYTES_MAX);
    let examined = &plain[..plain.floor_char_boundary(limit + secrets::LOOKAHEAD_BYTES)];
    let masked = disclosure.shown(examined.into());
    // Without what follows it, the end of a cut text may be the start of a secret.
    let unsure = if examined.len() < plain.len() { secrets::LOOKAHEAD_BYTES } else { 0 };
    let text = &masked[..masked.floor_char_boundary(masked.len().saturating_sub(unsure))];
    let is_numbered = plain.len() <= limit && line_count(text).is_some();
    let command =
        if entry.draft().is_some() { "rollcall config draft get" } else { "rollcall config get" };
    html! {
        (disclosure.notice(*masked != *examined))
        @if plain.len().max(text.len()) > limit { p.notice {
            (sentence!("entry.cut", size = figures::bytes(limit as u64), command = command))
        } }
        pre.content.numbered[is_numbered].theirs[is_theirs] {
            // A browser drops a line break that follows the start tag.
            "\n"
            @if is_numbered { (numbered(syntax::kind_of(entry), text, !is_theirs)) }
            @else { (verbatim(&text[..text.floor_char_boundary(limit)])) }
            // A selection leaves out the last line break.
            br;
        }
    }
}

/// The link to a line of [`content`], if it has line numbers. An error may be just past the last line.
pub(super) fn line_link(entry: &ConfigEntry, line: usize) -> Option<String> {
    line_count(&aes::text_of(entry)).map(|count| format!("#L{}", line.min(count)))
}

/// `None` if the text is too large for an element per line and token.
fn line_count(text: &str) -> Option<usize> {
    let count = (text.len() <= limits::CONSOLE_HIGHLIGHTED_BYTES_MAX).then(|| lines(text).count());
    count.filter(|it| *it <= limits::CONSOLE_HIGHLIGHTED_LINES_MAX)
}

/// The lines with their endings, which are LF, CRLF or CR.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let end = rest.find(['\r', '\n']).unwrap_or(rest.len());
        let ending = if rest[end..].starts_with("\r\n") { 2 } else { 1 };
        let line;
        (line, rest) = rest.split_at(rest.len().min(end + ending));
        Some(line).filter(|it| !it.is_empty())
    })
}

fn numbered(kind: &str, text: &str, has_ids: bool) -> Html {
    let mut tokens = tokenize(kind, text);
    tokens.reverse();
    html! { @for (line, number) in lines(text).zip(1_usize..) {
        span.line.return[line.ends_with('\r')] id=[has_ids.then(|| format!("L{number}"))] {
            @for Token { class, text } in pop_bytes(&mut tokens, line.len()) {
                @if class.is_empty() { (verbatim(text)) } @else { span class=(class) { (verbatim(text)) } }
            }
        }
    } }
}

/// Takes `length` bytes of text from a stack of tokens. A token may span several lines.
fn pop_bytes<'a>(stack: &mut Vec<Token<'a>>, mut length: usize) -> Vec<Token<'a>> {
    let mut taken = Vec::new();
    while let Some(token) = stack.pop_if(|_| length > 0) {
        let (text, rest) = token.text.split_at_checked(length).unwrap_or((token.text, ""));
        length = length.saturating_sub(text.len());
        taken.push(Token { text, ..token });
        stack.extend((!rest.is_empty()).then_some(Token { text: rest, ..token }));
    }
    taken
}

/// Escapes a text, including its carriage returns, which a browser would otherwise drop.
fn verbatim(text: &str) -> Html {
    Html::from_already_escaped(html! { (text) }.into_string().replace('\r', "&#13;"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_escaped_and_split_at_the_end_of_each_line() {
        let markup = numbered("xml", "<!--服\r\n&\r--><a>\n", true).into_string();

        let expected = [
            r#"<span class="line" id="L1"><span class="comment">&lt;!--服&#13;"#,
            "\n</span></span>",
            r#"<span class="line return" id="L2"><span class="comment">&amp;&#13;</span></span>"#,
            r#"<span class="line" id="L3"><span class="comment">--&gt;</span>"#,
            r#"<span class="key">&lt;a</span><span class="key">&gt;</span>"#,
            "\n</span>",
        ];
        assert_eq!(markup, expected.concat());
    }

    #[test]
    fn a_text_beyond_either_limit_has_no_line_numbers() {
        let (lines_max, bytes_max) =
            (limits::CONSOLE_HIGHLIGHTED_LINES_MAX, limits::CONSOLE_HIGHLIGHTED_BYTES_MAX);

        assert_eq!(line_count(&"\r\n".repeat(lines_max)), Some(lines_max));
        assert_eq!(line_count(&"\r".repeat(lines_max + 1)), None);
        assert_eq!(line_count(&"a".repeat(bytes_max)), Some(1));
        assert_eq!(line_count(&"a".repeat(bytes_max + 1)), None);
    }
}
