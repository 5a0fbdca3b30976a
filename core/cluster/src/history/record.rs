//! The record of one change. A core only copies bytes into it; addresses are parsed when it is read.
//!
//! ```text
//! kind (1) | cause (1) | is a copy (1) | lengths of the application, the value and the previous
//! value (1 each) | lengths of the service, its name and its instance id (2 each) | has an IPv6
//! address (1) | unused (1) | client's port (2) | time (8) | version (8) | node (8) | client's
//! address (16) | value | previous value | service | application
//! ```

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use super::entry::{AddressFilter, clip};
use super::{Cause, Change, HistoryEntry};
use crate::limits;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId, NodeId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::instance::InstanceText;

const HEADER_BYTES: usize = 56;
/// The start of a value, which has its address and the fields for its health.
const VALUE_BYTES: usize = 96;
/// The start of the previous value, which shows whether the address has changed.
const PREVIOUS_BYTES: usize = 48;
const SERVICE_BYTES: usize = 3 * limits::NAME_BYTES_MAX;
const APP_BYTES: usize = u8::MAX as usize;
pub(crate) const RECORD_BYTES_MAX: usize =
    HEADER_BYTES + VALUE_BYTES + PREVIOUS_BYTES + SERVICE_BYTES + APP_BYTES;

pub(super) const ADDED: u8 = 1;
pub(crate) const UPDATED: u8 = 2;
pub(super) const REMOVED: u8 = 3;

/// What all records of one change share.
#[derive(Clone, Copy, Debug)]
pub struct ListEvent<'a> {
    /// The service whose list has changed.
    pub service: &'a DataInfoId,
    /// The list's version after the change.
    pub version: DatumVersion,
    /// Why it has changed.
    pub cause: Cause,
    /// Whether this node applies the change as a replica.
    pub is_copy: bool,
}

impl<'a> ListEvent<'a> {
    /// A change that the owner of the list records.
    #[inline]
    pub fn at_owner(service: &'a DataInfoId, version: DatumVersion, cause: Cause) -> Self {
        Self { service, version, cause, is_copy: false }
    }
}

/// The change of one value of a publisher. Values are Hessian strings.
#[derive(Clone, Copy)]
pub(crate) struct ValueChange<'a> {
    pub(super) kind: u8,
    pub(super) publisher: &'a Publisher,
    pub(super) value: &'a [u8],
    pub(super) previous: &'a [u8],
}

/// Writes a record, and returns its length. Each part of the service must be within
/// `NAME_BYTES_MAX`.
#[inline(always)]
pub(crate) fn encode(
    out: &mut [u8; RECORD_BYTES_MAX],
    at_ms: u64,
    event: &ListEvent<'_>,
    change: &ValueChange<'_>,
    node: NodeId,
) -> usize {
    let publisher = change.publisher;
    (out[0], out[1], out[2]) = (change.kind, event.cause.into(), event.is_copy.into());
    let client = SocketAddr::from(publisher.address);
    out[12] = client.is_ipv6().into();
    out[14..16].copy_from_slice(&client.port().to_le_bytes());
    out[16..24].copy_from_slice(&at_ms.to_le_bytes());
    out[24..32].copy_from_slice(&event.version.number().to_le_bytes());
    out[32..40].copy_from_slice(&node.0.to_le_bytes());
    match client.ip() {
        IpAddr::V4(ip) => out[40..44].copy_from_slice(&ip.octets()),
        IpAddr::V6(ip) => out[40..56].copy_from_slice(&ip.octets()),
    }
    let value_len = copy_start::<VALUE_BYTES>(&mut out[HEADER_BYTES..], change.value);
    let mut end = HEADER_BYTES + value_len;
    let previous_len = copy_start::<PREVIOUS_BYTES>(&mut out[end..], change.previous);
    end += previous_len;
    (out[4], out[5]) = (value_len as u8, previous_len as u8);
    let (service, [name_len, instance_id_len]) = event.service.packed();
    let service = clip(service, SERVICE_BYTES);
    out[6..8].copy_from_slice(&(service.len() as u16).to_le_bytes());
    out[8..10].copy_from_slice(&(name_len as u16).to_le_bytes());
    out[10..12].copy_from_slice(&(instance_id_len as u16).to_le_bytes());
    out[end..][..service.len()].copy_from_slice(service);
    end += service.len();
    let app = clip(publisher.app.as_bytes(), APP_BYTES);
    out[3] = app.len() as u8;
    out[end..][..app.len()].copy_from_slice(app);
    end + app.len()
}

/// Copies up to `N` bytes, and returns their number. A copy of constant size needs no call.
#[inline(always)]
fn copy_start<const N: usize>(out: &mut [u8], bytes: &[u8]) -> usize {
    if let Some(start) = bytes.first_chunk::<N>() {
        out[..N].copy_from_slice(start);
        return N;
    }
    if !bytes.is_empty() {
        copy_all(out, bytes);
    }
    bytes.len()
}

/// Not inlined, or the compiler merges both copies of `copy_start` into one of variable size.
#[inline(never)]
fn copy_all(out: &mut [u8], bytes: &[u8]) {
    out[..bytes.len()].copy_from_slice(bytes);
}

/// A record that is split into its fields, but not decoded.
pub(super) struct RawRecord<'a> {
    header: &'a [u8; HEADER_BYTES],
    value: &'a [u8],
    previous: &'a [u8],
    /// The name, the instance id and the group.
    pub(super) service: [&'a [u8]; 3],
    pub(super) app: &'a [u8],
}

/// The records in a block.
pub(super) fn records_in(mut block: &[u8]) -> impl Iterator<Item = RawRecord<'_>> {
    std::iter::from_fn(move || RawRecord::split_off(&mut block))
}

/// The entries in a block.
pub fn entries_in(block: &[u8]) -> impl Iterator<Item = HistoryEntry> {
    records_in(block).flat_map(|record| record.entries())
}

impl<'a> RawRecord<'a> {
    fn split_off(block: &mut &'a [u8]) -> Option<Self> {
        let (header, rest) = block.split_first_chunk::<HEADER_BYTES>()?;
        let length = |at: usize| usize::from(u16::from_le_bytes([header[at], header[at + 1]]));
        let (value, rest) = rest.split_at_checked(header[4].into())?;
        let (previous, rest) = rest.split_at_checked(header[5].into())?;
        let (service, rest) = rest.split_at_checked(length(6))?;
        let (app, rest) = rest.split_at_checked(header[3].into())?;
        let (name, scope) = service.split_at_checked(length(8))?;
        let (instance_id, group) = scope.split_at_checked(length(10))?;
        let or = |part: &'a [u8], default: &'static str| match part {
            [] => default.as_bytes(),
            part => part,
        };
        *block = rest;
        Some(Self {
            header,
            value,
            previous,
            service: [name, or(instance_id, DEFAULT_INSTANCE_ID), or(group, DEFAULT_GROUP)],
            app,
        })
    }

    pub(super) fn at_ms(&self) -> u64 {
        u64::from_le_bytes(self.field(16))
    }

    fn field<const N: usize>(&self, at: usize) -> [u8; N] {
        std::array::from_fn(|index| self.header[at + index])
    }

    /// A persistent instance has no client, and is published from port 0.
    fn client(&self) -> Option<SocketAddr> {
        let ip = match self.header[12] {
            0 => IpAddr::from(self.field::<4>(40)),
            _ => IpAddr::from(self.field::<16>(40)).to_canonical(),
        };
        let port = u16::from_le_bytes(self.field(14));
        (port != 0).then_some(SocketAddr::new(ip, port))
    }

    /// Whether an entry of this record can match. Decoding every record would take too long in a
    /// large history.
    pub(super) fn may_have_address(&self, wanted: &AddressFilter) -> bool {
        let mut values = [self.value, self.previous].into_iter();
        values.any(|it| !it.is_empty() && wanted.may_match_value(&text_of(it)))
            || self.client().is_some_and(|it| wanted.matches_client(it))
    }

    /// The published address, or else the start of the value.
    fn address(&self) -> String {
        address_in(self.value, VALUE_BYTES).unwrap_or_else(|| {
            let is_cut = self.value.len() == VALUE_BYTES;
            text_of(self.value).into_owned() + if is_cut { "…" } else { "" }
        })
    }

    /// The address that an update has replaced with another.
    fn replaced_address(&self) -> Option<String> {
        address_in(self.previous, PREVIOUS_BYTES).filter(|it| *it != self.address())
    }

    /// One entry, or two if an update has changed the address.
    pub(super) fn entries(&self) -> impl Iterator<Item = HistoryEntry> + use<> {
        let [name, instance_id, group] = self.service.map(String::from_utf8_lossy);
        let node = NodeId(u64::from_le_bytes(self.field(32)));
        let mut entry = HistoryEntry {
            at_ms: self.at_ms(),
            service: DataInfoId::new(&name, &instance_id, &group),
            address: self.address(),
            app: String::from_utf8_lossy(self.app).into_owned(),
            client: self.client(),
            node: (node.0 != 0).then_some(node),
            node_name: None,
            version: Some(i64::from_le_bytes(self.field(24))),
            change: self.change(),
            cause: self.header[1].into(),
            by: None,
            detail: None,
            is_copy: self.header[2] != 0,
        };
        let replaced = self.replaced_address().map(|address| HistoryEntry {
            address,
            change: Change::Removed,
            cause: match entry.cause {
                Cause::Registered => Cause::Replaced,
                cause => cause,
            },
            ..entry.clone()
        });
        if replaced.is_some() {
            (entry.change, entry.cause) = (Change::Added, Cause::Registered);
        }
        replaced.into_iter().chain([entry])
    }

    fn change(&self) -> Change {
        let text = text_of(self.value);
        let instance = InstanceText::parse(&text);
        match (self.header[0], Cause::from(self.header[1])) {
            (ADDED, _) => Change::Added,
            (REMOVED, _) => Change::Removed,
            (_, Cause::HeartbeatResumed | Cause::ProbePassed) => Change::Healthy,
            (_, Cause::ProbeFailed) => Change::Unhealthy,
            _ if instance.is_some_and(|it| !it.is_healthy()) => Change::Unhealthy,
            _ if instance.is_some_and(|it| !it.is_enabled()) => Change::Offline,
            _ => Change::Updated,
        }
    }
}

/// The text in the start of a Hessian string.
fn text_of(value: &[u8]) -> Cow<'_, str> {
    let ([0..=0x1f, text @ ..] | [b'S' | b's', _, _, text @ ..]) = value else {
        return Cow::default();
    };
    // The strict check is several times faster.
    str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Cow::from)
}

/// The address in a value that was cut to `bytes_max`, unless the cut may be within it.
fn address_in(value: &[u8], bytes_max: usize) -> Option<String> {
    let text = text_of(value);
    let after_scheme = text.split_once("://").map_or(&*text, |(_, rest)| rest);
    let is_whole = value.len() < bytes_max || after_scheme.contains(['?', '/']);
    let address = InstanceAddress::of_text(&text).filter(|_| is_whole)?;
    Some(address.to_string())
}
