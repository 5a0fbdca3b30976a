//! Checks whether SnakeYAML, with the settings of Spring Boot, loads a text.
//!
//! SnakeYAML reads a dialect of YAML 1.1. It is stricter about tabs than the YAML crates, and laxer
//! about indentation, so they disagree with it on ordinary mistakes. This check builds no document
//! and expands no alias. Its time and memory are linear in the size of the text.

mod cursor;
mod nodes;
mod scalars;

use std::collections::{HashMap, HashSet};
use std::hash::RandomState;
use std::time::Instant;

use rollcall_core::limits;
use rollcall_protocol::message;

use self::cursor::Cursor;
use self::nodes::{Content, Node};
use self::scalars::Context;
use super::{Finding, within};

/// SnakeYAML refuses deeper collections. This also bounds the recursion of the check.
const SNAKEYAML_DEPTH_MAX: usize = 50;
/// YAML looks no further for the colon after a key.
const KEY_CHARS_MAX: usize = 1024;

pub(super) fn check(text: &str) -> Result<(), Finding> {
    let mut checker = Checker {
        cursor: Cursor::new(text)?,
        anchors: HashMap::new(),
        hasher: RandomState::new(),
        depth: 0,
        deadline: Instant::now() + limits::CONFIG_ANALYSIS_TIMEOUT,
    };
    checker.documents()
}

struct Checker<'a> {
    cursor: Cursor<'a>,
    anchors: HashMap<&'a str, Node>,
    hasher: RandomState,
    depth: usize,
    deadline: Instant,
}

/// The anchor and the tag before a node.
#[derive(Clone, Copy, Default, PartialEq)]
struct Properties<'a> {
    anchor: Option<&'a str>,
    tag: Option<&'a str>,
}

/// What precedes a node outside brackets.
#[derive(Clone, Copy, PartialEq)]
enum After {
    DocumentStart,
    /// A key and its colon.
    Key,
    /// The `-` of a list item.
    Dash,
    /// A `?`, or the `:` that belongs to it.
    ExplicitMark,
}

impl<'a> Checker<'a> {
    fn documents(&mut self) -> Result<(), Finding> {
        self.cursor.skip_gap()?;
        if self.cursor.is_at_marker("...") {
            return Err(self.cursor.broken(message!(
                "yaml_document_end",
                "\"...\" ends a document, but none has begun"
            )));
        }
        loop {
            self.anchors.clear();
            let start = self.cursor;
            self.block_node(0, After::DocumentStart)?.as_value(start)?;
            self.cursor.skip_gap()?;
            while self.cursor.eat_marker("...") {
                self.cursor.skip_gap()?;
            }
            self.directives()?;
            if self.cursor.is_at_end() {
                return Ok(());
            }
            if !self.cursor.eat_marker("---") {
                return Err(self.cursor.broken(message!(
                    "yaml_outside",
                    "this text is outside the document; check its indentation and the lines above"
                )));
            }
        }
    }

    fn directives(&mut self) -> Result<(), Finding> {
        let mut has_version = false;
        while self.cursor.column() == 0 && self.cursor.eat('%') {
            let name = self.cursor.take_while(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
            let rest = self.cursor.take_line();
            let is_valid = match name {
                // It changes the meaning of tags.
                "TAG" => return Err(Finding::Unchecked),
                "YAML" => {
                    let version = rest.split(" #").next().unwrap_or_default().trim_matches(' ');
                    let minor = version.strip_prefix("1.").map(str::parse::<u32>);
                    !std::mem::replace(&mut has_version, true) && matches!(minor, Some(Ok(_)))
                }
                _ => !name.is_empty() && (rest.is_empty() || rest.starts_with(' ')),
            };
            if !is_valid {
                return Err(self.cursor.broken(message!(
                    "yaml_directive",
                    "a line that begins with % must be a directive"
                )));
            }
            self.cursor.skip_gap()?;
        }
        Ok(())
    }

    /// Reads a node outside brackets. It is empty unless it begins at `margin` or further right.
    fn block_node(&mut self, margin: usize, after: After) -> Result<Node, Finding> {
        let mut properties = Properties::default();
        let mut is_compact = matches!(after, After::Dash | After::ExplicitMark);
        let mut start = self.cursor;
        let content = loop {
            self.cursor.skip_gap()?;
            if !self.continues(margin, after) {
                break Content::empty();
            }
            start = self.cursor;
            let may_nest = is_compact || start.is_first_on_line();
            if may_nest && start.is_at_indicator('-') {
                break self.nested(|it| it.block_sequence(start.column() < margin))?;
            }
            if may_nest && start.is_at_indicator('?') {
                break self.nested(|it| it.block_mapping(start, None))?;
            }
            // Properties on the line of a key belong to the key, and earlier ones to its mapping.
            let own = self.properties(Context::Block { margin })?;
            if self.cursor.is_at_line_end() {
                (properties, is_compact) = (properties.and(own, start)?, false);
                continue;
            }
            let content = match self.cursor.peek() {
                '|' | '>' => Content::Text(scalars::block(&mut self.cursor, margin)?.to_owned()),
                _ => {
                    let content = self.content(own, Context::Block { margin })?;
                    if may_nest && self.eat_colon(start, Context::Block { margin })? {
                        let key = self.node(own, content, start)?;
                        break self.nested(|it| it.block_mapping(start, Some(key)))?;
                    }
                    content
                }
            };
            properties = properties.and(own, start)?;
            break content;
        };
        self.node(properties, content, start)
    }

    /// Whether the next token belongs to a node with this margin.
    fn continues(&self, margin: usize, after: After) -> bool {
        let cursor = self.cursor;
        let may_align_with_parent = matches!(cursor.peek(), '|' | '>')
            || after != After::Dash && cursor.is_at_indicator('-');
        !cursor.is_at_document_end()
            && cursor.column() + usize::from(may_align_with_parent) >= margin
    }

    /// A list that is aligned with its key ends at the next key.
    fn block_sequence(&mut self, is_aligned_with_key: bool) -> Result<Node, Finding> {
        let (column, mut has_only_mappings) = (self.cursor.column(), true);
        loop {
            let start = self.cursor;
            self.cursor.eat('-');
            let item = self.block_node(column + 1, After::Dash)?.as_value(start)?;
            has_only_mappings &= item == Node::Mapping;
            let has_entry = self.has_entry_at(column)?;
            if has_entry && self.cursor.is_at_indicator('-') {
                continue;
            }
            if has_entry && !is_aligned_with_key {
                return Err(self
                    .cursor
                    .broken(message!("yaml_item", "expected \"- \" before an item of the list")));
            }
            return Ok(Node::Sequence { has_only_mappings });
        }
    }

    /// `first` is the key at `start`, if the caller has read it and its colon.
    fn block_mapping(
        &mut self,
        mut start: Cursor<'a>,
        mut first: Option<Node>,
    ) -> Result<Node, Finding> {
        let (column, mut keys) = (start.column(), HashSet::new());
        let context = Context::Block { margin: column + 1 };
        loop {
            let is_explicit = first.is_none() && start.is_at_indicator('?') && self.cursor.eat('?');
            let key = match first.take() {
                Some(key) => key,
                None if is_explicit => self.block_node(column + 1, After::ExplicitMark)?,
                None => {
                    let properties = self.properties(context)?;
                    let content = self.content(properties, context)?;
                    if !self.eat_colon(start, context)? {
                        return Err(start
                            .broken(message!("yaml_key", "expected a key, a colon and a space")));
                    }
                    self.node(properties, content, start)?
                }
            };
            key.add_to(&mut keys, start)?;
            let value = if !is_explicit {
                self.block_node(column + 1, After::Key)?
            } else if self.has_entry_at(column)? && self.cursor.is_at_indicator(':') {
                self.cursor.eat(':');
                self.block_node(column + 1, After::ExplicitMark)?
            } else {
                self.node(Properties::default(), Content::empty(), start)?
            };
            value.as_value_of(key, start)?;
            if !self.has_entry_at(column)? {
                return Ok(Node::Mapping);
            }
            start = self.cursor;
        }
    }

    /// Moves to the next token, and returns whether it continues the collection at this column.
    fn has_entry_at(&mut self, column: usize) -> Result<bool, Finding> {
        self.cursor.skip_gap()?;
        let cursor = self.cursor;
        if cursor.is_at_document_end() {
            return Ok(false);
        }
        if !cursor.is_first_on_line() {
            return Err(cursor.broken(match cursor.peek() {
                ':' => message!(
                    "yaml_colon",
                    "unexpected colon; check the indentation, or put the value in quotes"
                ),
                _ => message!(
                    "yaml_trailing_text",
                    "unexpected text after the value; put the whole value in quotes"
                ),
            }));
        }
        if cursor.column() > column {
            return Err(cursor.broken(message!(
                "yaml_indentation",
                "the indentation does not match the lines above"
            )));
        }
        Ok(cursor.column() == column)
    }

    /// Reads `[...]` or `{...}`.
    fn flow_collection(&mut self, open: char, close: char) -> Result<Node, Finding> {
        let (opening, mut keys, mut has_only_mappings) = (self.cursor, HashSet::new(), true);
        self.cursor.eat(open);
        loop {
            self.cursor.skip_gap()?;
            if self.cursor.eat(close) {
                let sequence = Node::Sequence { has_only_mappings };
                return Ok(if open == '{' { Node::Mapping } else { sequence });
            }
            if self.cursor.is_at_document_end() {
                return Err(opening.broken(message!(
                    "yaml_unclosed",
                    "this {open} is not closed",
                    open
                )));
            }
            let start = self.cursor;
            let is_explicit = self.cursor.eat('?');
            let key = self.flow_node(is_explicit)?;
            let has_colon = if is_explicit {
                self.cursor.skip_gap()?;
                self.cursor.eat(':')
            } else {
                self.eat_colon(start, Context::Flow)?
            };
            if open == '{' {
                key.add_to(&mut keys, start)?;
            }
            if has_colon {
                self.flow_node(true)?.as_value_of(key, start)?;
            } else {
                has_only_mappings &= key.as_value(start)? == Node::Mapping || is_explicit;
            }
            self.cursor.skip_gap()?;
            if !self.cursor.eat(',') && self.cursor.peek() != close && !self.cursor.is_at_end() {
                let line = opening.line();
                let why = message!(
                    "yaml_comma",
                    "expected a comma, or the {close} for the {open} in line {line}",
                    close,
                    open,
                    line
                );
                return Err(self.cursor.broken(why));
            }
        }
    }

    fn flow_node(&mut self, may_be_empty: bool) -> Result<Node, Finding> {
        self.cursor.skip_gap()?;
        let start = self.cursor;
        let properties = self.properties(Context::Flow)?;
        let is_empty = matches!(self.cursor.peek(), ',' | ':' | ']' | '}');
        let content = match is_empty && (may_be_empty || properties != Properties::default()) {
            true => Content::empty(),
            false => self.content(properties, Context::Flow)?,
        };
        self.node(properties, content, start)
    }

    /// Reads an alias, a collection in brackets, or a scalar other than a block scalar.
    fn content(&mut self, own: Properties<'a>, context: Context) -> Result<Content, Finding> {
        Ok(match self.cursor.peek() {
            '[' => self.nested(|it| it.flow_collection('[', ']'))?,
            '{' => self.nested(|it| it.flow_collection('{', '}'))?,
            '"' | '\'' => Content::Text(scalars::quoted(&mut self.cursor)?),
            '*' => {
                let name = self.anchor_name('*')?;
                let node = self.anchors.get(name).copied();
                let unknown = || {
                    self.cursor.broken(message!(
                        "yaml_no_anchor",
                        "no anchor &{name} precedes *{name}",
                        name
                    ))
                };
                Content::Alias(node.ok_or_else(unknown)?)
            }
            _ if own != Properties::default() && self.cursor.is_at_indicator(':') => {
                Content::empty()
            }
            _ => Content::Plain(scalars::plain(&mut self.cursor, context)?),
        })
    }

    /// Consumes the colon that makes a key of the node from `start` to here, if there is one.
    fn eat_colon(&mut self, start: Cursor<'a>, context: Context) -> Result<bool, Finding> {
        self.cursor.skip_spaces()?;
        let is_colon = match context {
            Context::Flow => self.cursor.peek() == ':',
            Context::Block { .. } => self.cursor.is_at_indicator(':'),
        };
        let is_short = |key: &str| key.chars().nth(KEY_CHARS_MAX).is_none();
        Ok(is_colon && self.cursor.line_since(start).is_some_and(is_short) && self.cursor.eat(':'))
    }

    /// Outside brackets, this stops at the end of the line.
    fn properties(&mut self, context: Context) -> Result<Properties<'a>, Finding> {
        let mut properties = Properties::default();
        loop {
            let start = self.cursor;
            let next = match start.peek() {
                '!' => Properties { anchor: None, tag: Some(self.cursor.take_word()) },
                '&' => {
                    let name = self.anchor_name('&')?;
                    // A collection may contain an alias of itself.
                    self.anchors.insert(name, Node::Mapping);
                    within(self.anchors.len(), limits::SYNTAX_ITEMS_MAX)?;
                    Properties { anchor: Some(name), tag: None }
                }
                _ => return Ok(properties),
            };
            properties = properties.and(next, start)?;
            match context {
                Context::Flow => self.cursor.skip_gap()?,
                Context::Block { .. } => self.cursor.skip_spaces()?,
            }
        }
    }

    fn anchor_name(&mut self, sign: char) -> Result<&'a str, Finding> {
        self.cursor.eat(sign);
        let name = self.cursor.take_while(|it| !cursor::is_blank(it) && !":,[]{}/.*&".contains(it));
        if name.is_empty() || "[{/.*&".contains(self.cursor.peek()) {
            let why = message!(
                "yaml_anchor_name",
                "{sign} needs the name of an anchor; put other values in quotes",
                sign
            );
            return Err(self.cursor.broken(why));
        }
        Ok(name)
    }

    fn nested(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<Node, Finding>,
    ) -> Result<Content, Finding> {
        if self.depth == SNAKEYAML_DEPTH_MAX {
            let why = message!(
                "yaml_depth",
                "Spring Boot reads at most {limit} levels of nesting",
                limit = SNAKEYAML_DEPTH_MAX
            );
            return Err(self.cursor.broken(why));
        }
        self.depth += 1;
        let node = read(self)?;
        self.depth -= 1;
        Ok(Content::Collection(node))
    }

    /// Applies the properties to the content.
    fn node(
        &mut self,
        properties: Properties<'a>,
        content: Content,
        start: Cursor<'a>,
    ) -> Result<Node, Finding> {
        if Instant::now() >= self.deadline {
            return Err(Finding::Unchecked);
        }
        if matches!(content, Content::Alias(_)) && properties != Properties::default() {
            return Err(
                start.broken(message!("yaml_alias", "an alias cannot have an anchor or a tag"))
            );
        }
        let node = content.resolve(properties.tag, &self.hasher);
        let node = node.map_err(|why| start.broken(why))?;
        self.anchors.extend(properties.anchor.map(|name| (name, node)));
        Ok(node)
    }
}

impl Properties<'_> {
    fn and(self, other: Self, at: Cursor<'_>) -> Result<Self, Finding> {
        if self.anchor.and(other.anchor).or(self.tag.and(other.tag)).is_some() {
            return Err(at.broken(message!(
                "yaml_two_anchors",
                "a value has two anchors or two tags; put it in quotes"
            )));
        }
        Ok(Self { anchor: self.anchor.or(other.anchor), tag: self.tag.or(other.tag) })
    }
}
