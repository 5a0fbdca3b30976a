//! The compact form of service ids, registration ids and publishers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use super::dictionary::{Dictionary, read_similar, write_similar};
use rollcall_protocol::encoding::delta::DeltaBase;
use rollcall_protocol::encoding::varint::{
    ByteReader, write_bytes, write_difference, write_number,
};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{
    ConnectId, CoreId, DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId, Name, NodeId, RegisterId,
    Uuid,
};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};

/// The first byte of a publisher: the optional parts that follow, in this order.
const TEXT_ID: u8 = 1 << 0;
const SESSION: u8 = 1 << 1;
const CONNECTION: u8 = 1 << 2;
const IPV4: u8 = 1 << 3;
const IPV6: u8 = 1 << 4;
const ZONE: u8 = 1 << 5;
const APP: u8 = 1 << 6;
/// The number of strings, unless it is one.
const COUNT: u8 = 1 << 7;

/// The services that a link has carried recently.
#[derive(Debug, Default)]
pub(super) struct ServiceContext {
    recent: Dictionary<DataInfoId>,
    base: DeltaBase,
    scratch: Vec<u8>,
}

/// The previous publisher of a link, and the names and sessions of recent ones.
#[derive(Debug)]
pub(super) struct PublisherContext {
    holder: Holder,
    stamp: u64,
    address: SocketAddr,
    timestamp: u64,
    registered_ms: u64,
    zone: Name,
    app: Name,
    sessions: Dictionary<(NodeId, u64)>,
    names: Dictionary<Name>,
    boxes: DeltaBase,
}

impl ServiceContext {
    pub(super) fn write(&mut self, id: &DataInfoId, out: &mut Vec<u8>) {
        self.recent.write(id.ring_hash(), id, out, |out| {
            let unless = |default, text| if text == default { "" } else { text };
            let parts = &mut self.scratch;
            parts.clear();
            write_bytes(unless(DEFAULT_GROUP, id.group()).as_bytes(), parts);
            write_bytes(unless(DEFAULT_INSTANCE_ID, id.instance_id()).as_bytes(), parts);
            parts.extend_from_slice(id.data_id().as_bytes());
            write_similar(parts, &mut self.base, out);
        });
    }

    pub(super) fn read(&mut self, input: &mut ByteReader<'_>) -> Option<DataInfoId> {
        self.recent.read(input, |input| {
            let mut parts = ByteReader(read_similar(input, &mut self.base)?);
            let (group, instance_id) = (parts.text()?, parts.text()?);
            let data_id = std::str::from_utf8(parts.0).ok()?;
            Some(DataInfoId::new(data_id, instance_id, group))
        })
    }
}

impl Default for PublisherContext {
    fn default() -> Self {
        Self {
            holder: Holder::RESTORED,
            stamp: 0,
            address: (Ipv4Addr::UNSPECIFIED, 0).into(),
            timestamp: 0,
            registered_ms: 0,
            zone: Name::new(),
            app: Name::new(),
            sessions: Dictionary::default(),
            names: Dictionary::default(),
            boxes: DeltaBase::default(),
        }
    }
}

impl PublisherContext {
    pub(super) fn write(&mut self, publisher: &Publisher, out: &mut Vec<u8>) {
        let flags_at = out.len();
        out.push(0);
        let mut flags = write_id_body(&publisher.register_id, out);
        flags |= self.write_connection(publisher, out);
        for (flag, name, previous) in
            [(ZONE, &publisher.zone, &mut self.zone), (APP, &publisher.app, &mut self.app)]
        {
            if name != previous {
                flags |= flag;
                previous.clone_from(name);
                let write = |out: &mut Vec<u8>| write_bytes(name.as_bytes(), out);
                self.names.write(hash_of(name), name, out, write);
            }
        }
        if publisher.boxes.count() != 1 {
            flags |= COUNT;
            write_number(publisher.boxes.raw_count().into(), out);
        }
        out[flags_at] = flags;
        self.write_clocks(publisher.precedence, out);
        write_difference(publisher.registered.0, &mut self.registered_ms, out);
        write_similar(publisher.boxes.bytes(), &mut self.boxes, out);
    }

    pub(super) fn read(&mut self, input: &mut ByteReader<'_>) -> Option<Arc<Publisher>> {
        let flags = input.byte()?;
        let register_id = read_id_body(flags, input)?;
        if flags & (SESSION | CONNECTION | IPV4 | IPV6) != 0 {
            self.read_connection(flags, input)?;
        }
        for (flag, name) in [(ZONE, &mut self.zone), (APP, &mut self.app)] {
            if flags & flag != 0 {
                *name = self.names.read(input, |it| it.text().map(Name::from))?;
            }
        }
        let count = if flags & COUNT == 0 { 1 } else { input.number()? };
        let precedence = self.read_clocks(self.stamp, input)?;
        let registered_ms = input.difference(&mut self.registered_ms)?;
        let boxes = Boxes::new(count, read_similar(input, &mut self.boxes)?);
        Some(Arc::new(Publisher {
            register_id,
            holder: self.holder,
            precedence,
            address: self.address.into(),
            registered: Registered(registered_ms),
            boxes,
            zone: Name::clone(&self.zone),
            app: Name::clone(&self.app),
        }))
    }

    /// Appends the precedence of a removal.
    pub(super) fn write_precedence(&mut self, precedence: Precedence, out: &mut Vec<u8>) {
        write_difference(precedence.stamp, &mut self.stamp, out);
        self.write_clocks(precedence, out);
    }

    pub(super) fn read_precedence(&mut self, input: &mut ByteReader<'_>) -> Option<Precedence> {
        let stamp = input.difference(&mut self.stamp)?;
        self.read_clocks(stamp, input)
    }

    fn write_clocks(&mut self, precedence: Precedence, out: &mut Vec<u8>) {
        write_number(precedence.version.cast_unsigned(), out);
        write_difference(precedence.timestamp.cast_unsigned(), &mut self.timestamp, out);
    }

    fn read_clocks(&mut self, stamp: u64, input: &mut ByteReader<'_>) -> Option<Precedence> {
        Some(Precedence {
            version: input.number::<u64>()?.cast_signed(),
            timestamp: input.difference(&mut self.timestamp)?.cast_signed(),
            stamp,
        })
    }

    /// Appends what differs from the previous publisher's connection, and returns the flags for it.
    fn write_connection(&mut self, publisher: &Publisher, out: &mut Vec<u8>) -> u8 {
        let (holder, address) = (publisher.holder, SocketAddr::from(publisher.address));
        let (connect_id, stamp) = (holder.connect_id, publisher.precedence.stamp);
        let mut flags = 0;
        if !holder.is_same_session(self.holder) {
            flags |= SESSION;
            let (node, incarnation) = (holder.node, holder.incarnation);
            let write = |out: &mut Vec<u8>| {
                out.extend_from_slice(&node.0.to_le_bytes());
                out.extend_from_slice(&incarnation.to_le_bytes());
            };
            self.sessions.write(node.0 ^ incarnation, &(node, incarnation), out, write);
        }
        let previous = (self.holder.connect_id, self.stamp, self.address.port());
        if (connect_id, stamp, address.port()) != previous {
            flags |= CONNECTION;
            write_number(connect_id.core.0.into(), out);
            // The highest bit marks a virtual connection.
            write_number(connect_id.slot.rotate_left(1).into(), out);
            write_number(connect_id.generation.into(), out);
            write_difference(stamp, &mut self.stamp, out);
            out.extend_from_slice(&address.port().to_le_bytes());
        }
        match address.ip() {
            ip if ip == self.address.ip() => {}
            IpAddr::V4(ip) => {
                flags |= IPV4;
                out.extend_from_slice(&ip.octets());
            }
            IpAddr::V6(ip) => {
                flags |= IPV6;
                out.extend_from_slice(&ip.octets());
            }
        }
        (self.holder, self.address) = (holder, address);
        flags
    }

    fn read_connection(&mut self, flags: u8, input: &mut ByteReader<'_>) -> Option<()> {
        if flags & SESSION != 0 {
            let (node, incarnation) = self.sessions.read(input, |it| {
                let node = NodeId(u64::from_le_bytes(it.array()?));
                Some((node, u64::from_le_bytes(it.array()?)))
            })?;
            self.holder.node = node;
            self.holder.incarnation = incarnation;
        }
        if flags & CONNECTION != 0 {
            self.holder.connect_id = ConnectId {
                core: CoreId(input.number()?),
                slot: input.number::<u32>()?.rotate_right(1),
                generation: input.number()?,
            };
            input.difference(&mut self.stamp)?;
            self.address.set_port(u16::from_le_bytes(input.array()?));
        }
        if flags & IPV4 != 0 {
            self.address.set_ip(input.array::<4>()?.into());
        } else if flags & IPV6 != 0 {
            self.address.set_ip(input.array::<16>()?.into());
        }
        Some(())
    }
}

/// Appends a registration id that is not part of a publisher.
pub(super) fn write_id(id: &RegisterId, out: &mut Vec<u8>) {
    out.push(if id.is_uuid() { 0 } else { TEXT_ID });
    write_id_body(id, out);
}

pub(super) fn read_id(input: &mut ByteReader<'_>) -> Option<RegisterId> {
    read_id_body(input.byte()?, input)
}

/// Returns the flag that the reader needs.
fn write_id_body(id: &RegisterId, out: &mut Vec<u8>) -> u8 {
    match id {
        RegisterId::Uuid(uuid) => {
            out.extend_from_slice(&uuid.to_bytes());
            0
        }
        RegisterId::Text(text) => {
            write_bytes(text.as_bytes(), out);
            TEXT_ID
        }
    }
}

fn read_id_body(flags: u8, input: &mut ByteReader<'_>) -> Option<RegisterId> {
    Some(if flags & TEXT_ID == 0 {
        RegisterId::Uuid(Uuid::from_bytes(input.array()?))
    } else {
        RegisterId::Text(input.text()?.into())
    })
}

fn hash_of(name: &str) -> u64 {
    let bytes = name.bytes().map(u64::from);
    bytes.fold(0, |hash: u64, byte| hash.wrapping_mul(31).wrapping_add(byte))
}
