//! Parses and computes values. One that cannot be computed is an error only if it is imported.

use data_encoding::HEXLOWER_PERMISSIVE;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::SqlValue;
use super::budget::DumpBudget;
use super::lexer::{Lexer, SqlToken};
use crate::limits;

pub(super) enum Expression {
    Literal(SqlValue),
    Integer(u64),
    /// The keyword `DEFAULT`.
    Default,
    Column(String),
    /// The name includes its `@` or `@@`.
    Variable(String),
    Call(String, Vec<Self>),
    /// Arithmetic, a subquery or the like.
    Unsupported,
}

/// Returns the value of a column, a variable or `VALUES()`, if it is known.
pub(super) type Resolver<'a> = &'a dyn Fn(&Expression) -> Option<SqlValue>;

impl Expression {
    pub(super) fn parse(lexer: &mut Lexer<'_>) -> Result<Self, Message> {
        Self::parse_nested(lexer, 0)
    }

    fn parse_nested(lexer: &mut Lexer<'_>, depth: usize) -> Result<Self, Message> {
        check_depth(depth)?;
        let is_signed = lexer.accept_all("+ -")?;
        let mut value = Self::parse_operand(lexer, depth)?;
        while lexer.accept_all("+ - * / % . |")? {
            Self::parse_operand(lexer, depth)?;
            value = Self::Unsupported;
        }
        Ok(if is_signed { Self::Unsupported } else { value })
    }

    fn parse_operand(lexer: &mut Lexer<'_>, depth: usize) -> Result<Self, Message> {
        lexer.budget.add_value(lexer.text.len())?;
        match lexer.token {
            SqlToken::Text => Self::parse_text(lexer),
            SqlToken::Name => lexer.name().map(Self::Column),
            SqlToken::Word => Self::parse_word(lexer, depth),
            SqlToken::Symbol(b'@') if lexer.has_skipped_assignment => {
                variable_name(lexer).map(|_| Self::Unsupported)
            }
            SqlToken::Symbol(b'@') => variable_name(lexer).map(Self::Variable),
            SqlToken::Symbol(b'(') => lexer.skip_item().map(|()| Self::Unsupported),
            _ => Err(lexer.expected(message!("dump_a_value", "a value"))),
        }
    }

    /// Adjacent strings are one value.
    fn parse_text(lexer: &mut Lexer<'_>) -> Result<Self, Message> {
        let mut text = String::new();
        while lexer.token == SqlToken::Text {
            let part = utf8(&lexer.text)?;
            if lexer.mode.has_other_charset && !part.is_ascii() {
                return Err(message!(
                    "dump_character_set",
                    "the script selects a character set other than UTF-8; dump the database with --default-character-set=utf8mb4"
                ));
            }
            if !text.is_empty() {
                lexer.budget.add_value(part.len())?;
            }
            text += part;
            lexer.advance()?;
        }
        Ok(Self::Literal(Some(text.into())))
    }

    fn parse_word(lexer: &mut Lexer<'_>, depth: usize) -> Result<Self, Message> {
        if let Some(digits) = lexer.text.strip_prefix(b"0x") {
            let value = from_hex(digits)?;
            return lexer.advance().map(|()| Self::Literal(value));
        }
        let word = lexer.name()?;
        let has_text = lexer.token == SqlToken::Text;
        match word.as_str() {
            "null" => Ok(Self::Literal(None)),
            "default" => Ok(Self::Default),
            "n" | "_utf8" | "_utf8mb3" | "_utf8mb4" | "_binary" => {
                Self::parse_nested(lexer, depth + 1)
            }
            "x" if has_text => {
                lexer.budget.add_value(lexer.text.len())?;
                let value = from_hex(&lexer.text)?;
                lexer.advance().map(|()| Self::Literal(value))
            }
            "timestamp" | "date" if has_text => lexer.advance().map(|()| Self::Unsupported),
            "concat" | "replace" | "values" if lexer.is("(") => {
                let mut arguments = Vec::new();
                while lexer.accept(if arguments.is_empty() { "(" } else { "," })? {
                    arguments.push(Self::parse_nested(lexer, depth + 1)?);
                }
                lexer.require(")").map(|()| Self::Call(word, arguments))
            }
            _ if lexer.is("(") => lexer.skip_item().map(|()| Self::Unsupported),
            _ => Ok(word.parse().map_or(Self::Column(word), Self::Integer)),
        }
    }

    /// The value, or `None` if it cannot be computed.
    pub(super) fn compute(
        &self,
        resolve: Resolver<'_>,
        budget: &mut DumpBudget<'_>,
    ) -> Result<Option<SqlValue>, Message> {
        budget.work(0)?;
        let (name, arguments) = match self {
            Self::Literal(value) => return Ok(Some(value.clone())),
            Self::Integer(number) => return Ok(Some(Some(number.to_string().into()))),
            Self::Call(name, arguments) if name != "values" => (name, arguments),
            _ => return Ok(resolve(self)),
        };
        let mut texts = Vec::new();
        for argument in arguments {
            match argument.compute(resolve, budget)? {
                Some(Some(text)) => texts.push(text),
                null_or_unknown => return Ok(null_or_unknown),
            }
        }
        let bytes = texts.iter().map(|it| it.len()).sum();
        let text = match (name.as_str(), texts.as_slice()) {
            ("concat", _) => budget.add_value(bytes).map(|()| texts.concat())?,
            (_, [text, from, _]) if from.is_empty() => return Ok(Some(Some(text.clone()))),
            (_, [text, from, to]) => {
                let count = text.matches(&**from).count();
                budget.work(count * super::budget::STEP_BYTES)?;
                budget.add_value(text.len() - count * from.len() + count * to.len())?;
                text.replace(&**from, to)
            }
            _ => return Ok(None),
        };
        budget.work(bytes + text.len())?;
        Ok(Some(Some(text.into())))
    }
}

/// Consumes the name of a variable, and returns it as `@name` or `@@name`.
pub(super) fn variable_name(lexer: &mut Lexer<'_>) -> Result<String, Message> {
    if lexer.accept("@")? && !lexer.accept("@")? {
        return Ok(format!("@{}", lexer.name()?));
    }
    let scope = if lexer.accept("global persist")? { "global." } else { "" };
    lexer.accept_all("session local .")?;
    Ok(format!("@@{scope}{}", lexer.name()?))
}

pub(super) fn check_depth(depth: usize) -> Result<(), Message> {
    match limits::DUMP_NESTING_MAX {
        limit if depth > limit => {
            Err(message!("dump_depth", "an expression is too deep: limit is {limit}", limit))
        }
        _ => Ok(()),
    }
}

fn from_hex(digits: &[u8]) -> Result<SqlValue, Message> {
    let even = [&b"0"[..digits.len() % 2], digits].concat();
    let bytes = HEXLOWER_PERMISSIVE
        .decode(&even)
        .map_err(|_| message!("dump_hexadecimal", "expected hexadecimal digits"))?;
    Ok(Some(utf8(&bytes)?.into()))
}

fn utf8(bytes: &[u8]) -> Result<&str, Message> {
    let why = message!(
        "dump_value_not_utf8",
        "a value is not UTF-8; convert the file, for example with `iconv -f GBK -t UTF-8`"
    );
    str::from_utf8(bytes).map_err(|_| why)
}
