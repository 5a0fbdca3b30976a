//! Searches in names. Nacos matches a regular expression anywhere in a name. This is the subset that
//! people type, and its cost is at most the product of both lengths.

/// Text to find in a name. `.` stands for any character and `.*` for any text, `^` and `$` anchor
/// it, and a backslash makes the next character literal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamePattern(Vec<Token>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    Literal(char),
    AnyCharacter,
    AnyText,
}

impl NamePattern {
    /// Parses a pattern. A blank one matches every name.
    pub fn new(text: &str) -> Self {
        let text = if text.trim().is_empty() { "" } else { text };
        let mut characters = text.chars().peekable();
        let mut tokens = Vec::new();
        if characters.next_if_eq(&'^').is_none() {
            tokens.push(Token::AnyText);
        }
        while let Some(character) = characters.next() {
            tokens.push(match character {
                '$' if characters.peek().is_none() => return Self(tokens),
                '.' if characters.next_if_eq(&'*').is_some() => Token::AnyText,
                '.' => Token::AnyCharacter,
                '\\' => Token::Literal(characters.next().unwrap_or('\\')),
                other => Token::Literal(other),
            });
        }
        tokens.push(Token::AnyText);
        Self(tokens)
    }

    /// Whether it has nothing to look for.
    pub fn is_blank(&self) -> bool {
        !self.0.is_empty() && self.0.iter().all(|it| *it == Token::AnyText)
    }

    /// Whether the name matches.
    pub fn matches(&self, name: &str) -> bool {
        let (mut tokens, mut rest) = (&self.0[..], name.chars());
        // The tokens after the last `AnyText`, and the text at which they were last tried.
        let mut retry = None;
        loop {
            match tokens {
                [Token::AnyText] => return true,
                [Token::AnyText, after @ ..] => {
                    (tokens, retry) = (after, Some((after, rest.clone())));
                    continue;
                }
                _ => {}
            }
            match (tokens, rest.next()) {
                ([], None) => return true,
                ([Token::AnyCharacter, after @ ..], Some(_)) => tokens = after,
                ([Token::Literal(wanted), after @ ..], Some(found)) if *wanted == found => {
                    tokens = after;
                }
                _ => {
                    let Some((after, from)) = &mut retry else {
                        return false;
                    };
                    if from.next().is_none() {
                        return false;
                    }
                    (tokens, rest) = (*after, from.clone());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_as_the_regular_expression_would() {
        for (pattern, name, expected) in [
            ("", "shop", true),
            (" ", "", true),
            ("ho", "shop", true),
            ("HO", "shop", false),
            ("aab", "aaab", true),
            ("s.o", "shop", true),
            ("s.*p", "shop", true),
            ("p.*s", "shop", false),
            ("^ho", "shop", false),
            ("^shop$", "shop", true),
            ("op$", "opop", true),
            ("ho$", "shop", false),
            (r"a\.b", "a-b", false),
            (r"a\.b", "a.b", true),
            ("服.", "服务", true),
            ("(\\", "(\\", true),
        ] {
            let found = NamePattern::new(pattern).matches(name);
            assert_eq!(found, expected, "{pattern} in {name}");
        }
    }
}
