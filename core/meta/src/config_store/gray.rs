//! Gray versions: other content of an entry, for the clients that match a rule.
//!
//! A gray version is an entry with a [`GrayRule`], so it is stored, limited and recorded like any other.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use super::draft::Draft;
use super::key::ConfigKey;
use super::percent::Percent;
use super::refusal::{ConfigPart, ConfigRefusal};
use crate::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{Name, hash_parts};

/// The name of the gray version that selects clients by address.
pub const BETA: &str = "beta";
/// Precedes the tag in the name of a gray version. The names sort in order of precedence.
const TAG_PREFIX: &str = "tag_";
/// The name of the gray version that selects a share of the clients. It is too long for a tag.
pub const PERCENTAGE: &str = "traffic_percentage";
/// Precedes the author in the name of a draft.
const DRAFT_PREFIX: &str = "draft_";
/// What a tag may have besides letters and digits.
const TAG_SYMBOLS: &str = "_-.:";

/// The memory of a parsed address. It decides whether a write fits, so all builds must agree on it.
const ADDRESS_BYTES: usize = 48;

/// Selects the clients of a gray version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "EncodedRule", from = "EncodedRule")]
pub struct GrayRule {
    name: Name,
    /// The addresses as they were published, the tag, or the percentage.
    expression: Name,
    selector: Selector,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Selector {
    /// Sorted.
    Addresses(Box<[ClientAddress]>),
    Tag,
    Percent(Percent),
    Draft(Box<Draft>),
}

#[derive(Serialize, Deserialize)]
enum EncodedRule {
    Beta(Name),
    Tag(Name),
    Percent(Percent),
    Draft(Box<Draft>),
}

/// The address by which a beta or a percentage selects a client. SDKs let an application declare any text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientAddress {
    /// An IP address, however it was spelled.
    Ip(IpAddr),
    /// Any other text.
    Text(Name),
}

/// What the rules see of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrayClient {
    /// The address that it declares, or else that of its connection.
    pub address: ClientAddress,
    /// Its tag, or an empty text.
    pub tag: Name,
}

/// A text that cannot be a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub struct InvalidTag;

/// Parses IP addresses that are separated by commas or spaces, and joins them with commas.
pub fn address_list(text: &str) -> Result<String, Message> {
    parse_list(text, |_| false)
}

/// Like [`address_list`], but also takes what an SDK can declare in place of a plain IP address: a
/// name, or an IPv6 address with brackets or a zone.
pub fn declared_address_list(text: &str) -> Result<String, Message> {
    parse_list(text, |part| {
        let is_name = part.contains(char::is_alphabetic) && !part.contains([':', '/', '*', ';']);
        let bare = part.trim_matches(['[', ']']).split('%').next().unwrap_or_default();
        is_name || bare.parse::<Ipv6Addr>().is_ok()
    })
}

fn parse_list(text: &str, is_allowed: fn(&str) -> bool) -> Result<String, Message> {
    ConfigPart::BetaAddresses.check(text.len()).map_err(|it| it.to_message())?;
    let parts = text.split(|it: char| it == ',' || it.is_whitespace()).filter(|it| !it.is_empty());
    let addresses: Vec<_> = parts.collect();
    match addresses.iter().find(|it| it.parse::<IpAddr>().is_err() && !is_allowed(it)) {
        Some(other) => Err(message!(
            "gray_address_invalid",
            "{other:?} is not an IP address; list each client's address, without a port or a range",
            other
        )),
        None if addresses.is_empty() => {
            Err(message!("gray_address_missing", "a beta needs an address"))
        }
        None => Ok(addresses.join(",")),
    }
}

impl GrayRule {
    /// The rule of a beta. The text is taken as it is stored, so a request must pass [`address_list`] first.
    pub fn beta(addresses: &str) -> Result<Self, ConfigRefusal> {
        ConfigPart::BetaAddresses.check(addresses.len())?;
        Ok(EncodedRule::Beta(addresses.into()).into())
    }

    /// The rule for the clients with a tag.
    pub fn tag(tag: &str) -> Result<Self, InvalidTag> {
        let is_valid = (1..=limits::CONFIG_GRAY_TAG_CHARS_MAX).contains(&tag.chars().count())
            && tag.chars().all(|it| it.is_alphanumeric() || TAG_SYMBOLS.contains(it));
        is_valid.then(|| EncodedRule::Tag(tag.into()).into()).ok_or(InvalidTag)
    }

    /// The rule for a share of the clients.
    pub fn percentage(percent: Percent) -> Self {
        EncodedRule::Percent(percent).into()
    }

    /// The rule of a draft, which selects no client.
    pub(super) fn of_draft(draft: Draft) -> Self {
        EncodedRule::Draft(Box::new(draft)).into()
    }

    /// Parses the name of a gray version, which is `beta`, `tag_T` or [`PERCENTAGE`]. Any other text is
    /// taken as the tag T, so none names a draft.
    pub fn name_of(text: &str) -> Result<Name, InvalidTag> {
        match text {
            BETA | PERCENTAGE => Ok(text.into()),
            _ => Ok(Self::tag(text.strip_prefix(TAG_PREFIX).unwrap_or(text))?.name),
        }
    }

    /// The name of its gray version, which is unique within an entry.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The addresses, the tag or the percentage, as text.
    pub fn expression(&self) -> &str {
        &self.expression
    }

    /// The addresses, separated by commas, if this is a beta.
    pub fn beta_addresses(&self) -> Option<&str> {
        matches!(self.selector, Selector::Addresses(_)).then_some(self.expression())
    }

    /// The tag, if it selects by one.
    pub fn selected_tag(&self) -> Option<&str> {
        matches!(self.selector, Selector::Tag).then_some(self.expression())
    }

    /// The percentage, if it selects by one.
    pub fn percent(&self) -> Option<Percent> {
        if let Selector::Percent(percent) = self.selector { Some(percent) } else { None }
    }

    pub(super) fn draft(&self) -> Option<&Draft> {
        if let Selector::Draft(draft) = &self.selector { Some(draft) } else { None }
    }

    /// Whether only an [extended](super::EntryLayout::Extended) store can hold it.
    pub(super) fn is_extended(&self) -> bool {
        matches!(self.selector, Selector::Percent(_) | Selector::Draft(_))
    }

    /// The different addresses of a beta.
    pub fn addresses(&self) -> &[ClientAddress] {
        if let Selector::Addresses(addresses) = &self.selector { addresses } else { &[] }
    }

    /// The first of those that is not an IP address.
    pub fn first_text(&self) -> Option<&str> {
        self.addresses().iter().find_map(|it| match it {
            ClientAddress::Ip(_) => None,
            ClientAddress::Text(text) => Some(text.as_str()),
        })
    }

    /// This beta with further addresses.
    pub(super) fn widened(&self, addresses: &str) -> Result<Self, ConfigRefusal> {
        let is_new = |it: &&str| !it.is_empty() && !self.lists(&ClientAddress::parse(it));
        let added = addresses.split(',').filter(is_new);
        let all: Vec<_> = [self.expression.as_str()].into_iter().chain(added).collect();
        Self::beta(&all.join(","))
    }

    /// The memory that the rule takes, which exceeds its encoded size.
    pub(super) fn bytes(&self) -> usize {
        let texts = self.name.len() + 2 * self.expression.len();
        texts + ADDRESS_BYTES * self.addresses().len() + self.draft().map_or(0, Draft::bytes)
    }

    fn lists(&self, address: &ClientAddress) -> bool {
        self.addresses().binary_search(address).is_ok()
    }

    /// Whether it selects a client of the entry with this key.
    pub(super) fn matches(&self, key: &ConfigKey, client: &GrayClient) -> bool {
        match &self.selector {
            Selector::Addresses(_) => self.lists(&client.address),
            Selector::Tag => client.tag == self.expression,
            Selector::Percent(percent) => Percent::selecting(key, &client.address) <= *percent,
            Selector::Draft(_) => false,
        }
    }
}

impl From<EncodedRule> for GrayRule {
    fn from(rule: EncodedRule) -> Self {
        let (name, expression, selector) = match rule {
            EncodedRule::Beta(expression) => {
                let parts = expression.split(',').filter(|it| !it.is_empty());
                let mut addresses: Vec<_> = parts.map(ClientAddress::parse).collect();
                addresses.sort_unstable();
                addresses.dedup();
                (BETA.into(), expression, Selector::Addresses(addresses.into()))
            }
            EncodedRule::Tag(tag) => (format!("{TAG_PREFIX}{tag}").into(), tag, Selector::Tag),
            EncodedRule::Percent(percent) => {
                (PERCENTAGE.into(), percent.to_string().into(), Selector::Percent(percent))
            }
            EncodedRule::Draft(draft) => {
                let name = format!("{DRAFT_PREFIX}{}", draft.author());
                (name.into(), Name::new(), Selector::Draft(draft))
            }
        };
        Self { name, expression, selector }
    }
}

impl From<GrayRule> for EncodedRule {
    fn from(rule: GrayRule) -> Self {
        match rule.selector {
            Selector::Addresses(_) => Self::Beta(rule.expression),
            Selector::Tag => Self::Tag(rule.expression),
            Selector::Percent(percent) => Self::Percent(percent),
            Selector::Draft(draft) => Self::Draft(draft),
        }
    }
}

impl Percent {
    /// The lowest percentage that selects the client at this address for an entry.
    ///
    /// It depends on nothing else, so all nodes and protocols agree on it, and it must never change.
    /// The entry is part of it, so that the same clients do not get every change first.
    pub fn selecting(key: &ConfigKey, address: &ClientAddress) -> Self {
        let of = |address: &[u8]| {
            let [namespace, group, data_id] =
                [key.namespace(), key.group(), key.data_id()].map(str::as_bytes);
            hash_parts([namespace, group, data_id, address])
        };
        let hash = match address {
            ClientAddress::Ip(IpAddr::V4(ip)) => of(&ip.octets()),
            ClientAddress::Ip(IpAddr::V6(ip)) => of(&ip.octets()),
            ClientAddress::Text(text) => of(text.as_bytes()),
        };
        Self::of_hash(hash)
    }
}

impl ClientAddress {
    /// The address that a text stands for.
    pub fn parse(text: &str) -> Self {
        text.parse::<IpAddr>().map_or_else(|_| Self::Text(text.into()), Self::from)
    }
}

impl From<IpAddr> for ClientAddress {
    fn from(ip: IpAddr) -> Self {
        Self::Ip(ip.to_canonical())
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(f),
            Self::Text(text) => text.fmt(f),
        }
    }
}

impl GrayClient {
    /// A client at `peer` that declares this address and tag. Either may be empty.
    pub fn new(peer: IpAddr, address: &str, tag: &str) -> Self {
        let is_declared = (1..=limits::NAME_BYTES_MAX).contains(&address.len());
        let is_tag = !tag.is_empty() && tag.len() <= limits::NAME_BYTES_MAX;
        Self {
            address: if is_declared { ClientAddress::parse(address) } else { peer.into() },
            tag: if is_tag { tag.into() } else { Name::new() },
        }
    }
}

impl ToMessage for InvalidTag {
    fn to_message(&self) -> Message {
        message!(
            "gray_tag_invalid",
            "invalid tag: it must have 1 to {limit} letters, digits or the characters {symbols}",
            limit = limits::CONFIG_GRAY_TAG_CHARS_MAX,
            symbols = TAG_SYMBOLS
        )
    }
}
