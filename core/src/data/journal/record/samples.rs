//! Generates varied registrations from a seed, for the journal's tests.

use std::net::{Ipv6Addr, SocketAddr};

use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};

/// SplitMix64, which gives the same sequence for a seed on every platform.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        rollcall_protocol::model::names::mix(self.0)
    }

    /// A number below `limit`, or 0 if `limit` is 0.
    pub(crate) fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.next() % limit.max(1) as u64)
            .expect("the value is below a usize limit")
    }
}

/// A service with an ordinary or an unusual name.
pub(crate) fn service(number: usize) -> DataInfoId {
    match number % 4 {
        0 => DataInfoId::new(&format!("com.example.Service{number}"), "", "SOFA"),
        1 => DataInfoId::new(&format!("a#@#{number}"), "tenant", "ANT"),
        2 => DataInfoId::new(&format!("\u{670d}\u{52a1}{number}"), "", ""),
        _ => DataInfoId::new("", &number.to_string(), "\0"),
    }
}

/// A publisher whose strings have at most `units` UTF-16 code units.
pub(crate) fn publisher(random: &mut Random, number: usize, units: usize) -> Publisher {
    let register_id = match number % 3 {
        0 => format!("client-{number}"),
        _ => format!("00000000-0000-4000-8000-{number:012x}"),
    };
    let address = match number % 2 {
        0 => SocketAddr::from(([10, 0, 0, 7], 12_200)),
        _ => SocketAddr::from((Ipv6Addr::from(u128::from(random.next())), 12_200)),
    };
    Publisher {
        register_id: RegisterId::new(&register_id),
        holder: Holder::RESTORED,
        precedence: Precedence {
            version: 1 + random.below(3) as i64,
            stamp: 0,
            timestamp: random.next() as i64 >> random.below(64),
        },
        zone: ["DEFAULT_ZONE", "z", ""][random.below(3)].into(),
        app: ["app", "\u{1f600}"][random.below(2)].into(),
        address: address.into(),
        registered: Registered(random.next() >> random.below(64)),
        boxes: boxes(random, units),
    }
}

fn boxes(random: &mut Random, units: usize) -> Boxes {
    let count = random.below(4);
    let texts: Vec<Vec<u16>> = (0..count)
        .map(|_| {
            let units = random.below(units / count);
            // Lone surrogates are legal, and must survive a round trip.
            let (lowest, mask): (u16, u16) =
                [(0x20, 0x3f), (0x20, 0x3f), (0, 0xffff)][random.below(3)];
            let unit = |_| lowest + (random.next() as u16 & mask);
            (0..units).map(unit).collect()
        })
        .collect();
    Boxes::from_utf16(texts.iter().map(|text| &text[..]))
}
