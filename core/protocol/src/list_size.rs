//! The size of a list in each encoding, computed without building it.
//!
//! JSON and Nacos lists escape their texts, and repeat the zone, the application or the service for
//! every value. They can be thousands of times as large as the registrations, so one limit applies
//! to the largest encoding. Measuring reads every byte. Most lists are far below the limit, and an
//! estimate from the lengths alone proves that.
//!
//! Health does not affect the size. A Nacos list has a fixed field for it. The other lists leave out
//! an unhealthy instance, or send it as healthy.

use crate::model::names::{DEFAULT_ZONE, DataInfoId};
use crate::model::publisher::Publisher;

use super::nacos::instance::{CLUSTER, DEFAULT_CLUSTER, HEALTHY, InstanceText, decoded};
use super::nacos::timers::HeartbeatTimer;

/// The size of the parameter that marks an instance as unhealthy.
pub const UNHEALTHY_BYTES: usize = HEALTHY.len() + "&=false".len();
/// The fixed text around the entries of a list.
const HEAD_BYTES: usize = 256;
/// The fixed text of an entry in a JSON list.
const JSON_ENTRY_BYTES: usize = 32;
/// The fixed text of an entry in a Nacos list, with the longest numbers.
const NACOS_ENTRY_BYTES: usize = 310;
/// The quotes, colon and comma of a metadata entry.
const METADATA_ENTRY_BYTES: usize = 6;
/// The most that a heartbeat timer adds to its own field in a Nacos list.
const TIMER_BYTES: usize = 6;
/// The room that every value has for the weight of an override.
const WEIGHT_BYTES: usize = 20;
/// The length of a control character in JSON.
const ESCAPE_BYTES: usize = 6;
/// The most that one byte becomes. Some texts appear twice in an entry.
const GROWTH_MAX: usize = 2 * ESCAPE_BYTES;

/// The form in which a list is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Hessian, for SOFARegistry clients.
    Bolt,
    /// The JSON of the `/v1` API.
    Json,
    /// The JSON of the Nacos APIs.
    Nacos,
}

/// Measures the publishers of one service.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListScale {
    /// The size of the service's names in JSON.
    name_bytes: u16,
}

impl ListScale {
    /// The scale for the lists of this service.
    pub fn new(service: &DataInfoId) -> Self {
        let names = [service.data_id(), service.group(), service.instance_id()];
        let bytes: usize = names.into_iter().map(json_bytes).sum();
        Self { name_bytes: u16::try_from(bytes).unwrap_or(u16::MAX) }
    }

    /// A scale for estimates, which assumes that every byte of the names is escaped.
    fn rough(service: &DataInfoId) -> Self {
        Self { name_bytes: u16::try_from(service.len() * ESCAPE_BYTES).unwrap_or(u16::MAX) }
    }

    /// What remains of the limit for the publishers.
    pub fn room(self, bytes_max: usize) -> usize {
        bytes_max.saturating_sub(HEAD_BYTES + self.repeated_name_bytes())
    }

    /// What a publisher counts toward the limit: its size in the largest encoding.
    pub fn size(self, publisher: &Publisher) -> usize {
        let encoded = |encoding| self.encoded(encoding, publisher);
        let texts = publisher.boxes.texts().flatten();
        let health: usize = texts.map(|text| health_bytes(&text.to_string_lossy())).sum();
        let as_text = encoded(Encoding::Bolt).max(encoded(Encoding::Json)) - health;
        (as_text + publisher.boxes.count() * WEIGHT_BYTES).max(encoded(Encoding::Nacos))
    }

    /// What an instance counts toward the limit, before it has a publisher.
    pub fn instance_size(self, text: &str) -> usize {
        let zone = DEFAULT_ZONE.len();
        let as_nacos = InstanceText::parse(text).map_or(0, |text| self.nacos_entry(text, zone));
        as_nacos.max(JSON_ENTRY_BYTES + zone + json_bytes(text) - health_bytes(text) + WEIGHT_BYTES)
    }

    /// An upper bound of [`Self::size`] that reads no text.
    #[inline]
    pub fn estimate(self, publisher: &Publisher) -> usize {
        let names = GROWTH_MAX * (publisher.zone.len() + publisher.app.len());
        let entry = NACOS_ENTRY_BYTES + names + self.repeated_name_bytes();
        GROWTH_MAX * publisher.pushed_bytes() + publisher.boxes.count() * entry
    }

    fn repeated_name_bytes(self) -> usize {
        2 * usize::from(self.name_bytes)
    }

    /// An upper bound of what a publisher adds to a list in this encoding.
    pub fn encoded(self, encoding: Encoding, publisher: &Publisher) -> usize {
        let texts = publisher.boxes.texts().flatten().map(|text| text.to_string_lossy());
        let zone = json_bytes(&publisher.zone);
        match encoding {
            Encoding::Bolt => publisher.pushed_bytes(),
            Encoding::Json => {
                let entry = JSON_ENTRY_BYTES + zone + json_bytes(&publisher.app);
                texts.map(|text| entry + json_bytes(&text)).sum()
            }
            Encoding::Nacos => texts
                .filter_map(|text| Some(self.nacos_entry(InstanceText::parse(&text)?, zone)))
                .sum(),
        }
    }

    /// The size of an instance in a Nacos list. Its zone may appear as its cluster.
    fn nacos_entry(self, text: InstanceText<'_>, zone_bytes: usize) -> usize {
        let (mut cluster, mut metadata) = (zone_bytes.max(DEFAULT_CLUSTER.len()), 0);
        for (key, value) in text.parameters() {
            if key == CLUSTER {
                cluster = cluster.max(decoded_json_bytes(value));
            } else if key != HEALTHY {
                metadata +=
                    METADATA_ENTRY_BYTES + decoded_json_bytes(key) + decoded_json_bytes(value);
                if HeartbeatTimer::ALL.iter().any(|it| it.key() == key) {
                    metadata += TIMER_BYTES;
                }
            }
        }
        let repeated = 2 * (json_bytes(text.host) + cluster) + self.repeated_name_bytes();
        NACOS_ENTRY_BYTES + repeated + metadata
    }
}

/// The running size of a list that changes. It is packed, because every service has one.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed(4))]
pub struct ListMeter {
    bytes: usize,
    scale: ListScale,
    accuracy: Accuracy,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Accuracy {
    /// The list has not been counted.
    #[default]
    Unknown,
    /// The total is an upper bound. Removals are ignored until it reaches the limit.
    Estimate,
    /// The list is large, so every change is measured.
    Exact,
}

impl ListMeter {
    /// A meter that starts with an estimate of these publishers.
    pub fn new<'a>(service: &DataInfoId, publishers: impl Iterator<Item = &'a Publisher>) -> Self {
        let scale = ListScale::rough(service);
        Self {
            bytes: publishers.map(|it| scale.estimate(it)).sum(),
            scale,
            accuracy: Accuracy::Estimate,
        }
    }

    /// Whether the meter follows a list. The default one does not.
    #[inline]
    pub fn is_counting(&self) -> bool {
        self.accuracy != Accuracy::Unknown
    }

    /// Counts a publisher that joins the list.
    #[inline]
    pub fn add(&mut self, publisher: &Publisher) {
        self.bytes = self.bytes.saturating_add(match self.accuracy {
            Accuracy::Unknown => return,
            Accuracy::Estimate => self.scale.estimate(publisher),
            Accuracy::Exact => self.scale.size(publisher),
        });
    }

    /// Subtracts a publisher that leaves the list.
    #[inline]
    pub fn remove(&mut self, publisher: &Publisher) {
        if self.accuracy == Accuracy::Exact {
            self.bytes = self.bytes.saturating_sub(self.scale.size(publisher));
            if self.bytes == 0 {
                self.accuracy = Accuracy::Estimate;
            }
        }
    }

    /// Whether the estimates alone prove that a publisher can be added.
    #[inline]
    pub fn has_ample_room(&self, publisher: &Publisher, bytes_max: usize) -> bool {
        self.is_counting()
            && self.bytes.saturating_add(self.scale.estimate(publisher))
                <= self.scale.room(bytes_max)
    }

    /// Whether the list may grow by `growth_bytes`. If the answer is no, the meter is exact.
    pub fn has_room<'a, I: Iterator<Item = &'a Publisher>>(
        &mut self,
        service: &DataInfoId,
        publishers: impl Fn() -> I,
        growth_bytes: usize,
        bytes_max: usize,
    ) -> bool {
        let scale = ListScale::new(service);
        let room = scale.room(bytes_max);
        let fits = |bytes: usize, room| bytes.saturating_add(growth_bytes) <= room;
        match self.accuracy {
            Accuracy::Exact => return fits(self.bytes, room),
            Accuracy::Estimate if fits(self.bytes, room) => return true,
            Accuracy::Estimate | Accuracy::Unknown => *self = Self::new(service, publishers()),
        }
        // The margin puts many changes between two counts, so that each costs a constant time.
        if !fits(self.bytes, room - room / 4) {
            *self = Self {
                bytes: publishers().map(|it| scale.size(it)).sum(),
                scale,
                accuracy: Accuracy::Exact,
            };
        }
        fits(self.bytes, room)
    }
}

/// The part of a value that marks it as unhealthy. No limit counts it.
pub(crate) fn health_bytes(text: &str) -> usize {
    let is_unhealthy =
        text.contains(HEALTHY) && InstanceText::parse(text).is_some_and(|it| !it.is_healthy());
    usize::from(is_unhealthy) * UNHEALTHY_BYTES
}

/// The length of a text as a JSON string, without the quotes.
pub fn json_bytes(text: &str) -> usize {
    let escaped = |byte| match byte {
        b'"' | b'\\' | b'\x08' | b'\x0c' | b'\n' | b'\r' | b'\t' => 2,
        0..b' ' => ESCAPE_BYTES,
        _ => 1,
    };
    text.bytes().map(escaped).sum()
}

fn decoded_json_bytes(text: &str) -> usize {
    if text.contains('%') { json_bytes(&decoded(text)) } else { json_bytes(text) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;
    use crate::model::version::DatumVersion;
    use crate::nacos::{InstanceFilter, Visibility, service_info};

    fn built_bytes(encoding: Encoding, service: &DataInfoId, publisher: &Publisher) -> usize {
        let (version, publishers) = (DatumVersion::MAX, std::iter::once(publisher));
        let filter = InstanceFilter { clusters: "".into(), only_healthy: false, is_grouped: true };
        let visibility =
            Visibility { is_isolated: false, clusters_are_zones: publisher.zone.len() > 10 };
        match encoding {
            Encoding::Bolt => publisher.pushed_bytes(),
            Encoding::Json => json::encode(service, version, publishers).len(),
            Encoding::Nacos => {
                service_info::encode(service, &filter, 0.0, visibility, u64::MAX >> 3, publishers)
                    .len()
            }
        }
    }

    #[test]
    fn no_encoding_is_larger_than_its_measure_or_the_estimate() {
        let fills =
            ["", "a", "\u{1}", "\"", "%01", "%ff", "\u{1f600}", "&k"].map(|fill| fill.repeat(40));
        for (name, fill) in fills.iter().flat_map(|a| fills.iter().map(move |b| (a, b))) {
            let service = DataInfoId::new(name, name, name);
            let texts = (65_500..65_535).flat_map(|port| {
                let fields = "weight=1.2345678901234567e-300&nacos.healthy=false";
                [
                    format!("h{fill}:{port}"),
                    format!("a:{port}?{fields}&nacos.cluster={fill}&{fill}={fill}"),
                ]
            });
            let texts: Vec<_> = texts.chain([fill.clone()]).collect();
            for kind in 0..2 {
                let texts: Vec<_> = texts[kind..].iter().step_by(2).map(|it| &**it).collect();
                let publisher = Publisher {
                    zone: name.as_str().into(),
                    app: fill.as_str().into(),
                    ..Publisher::sample(&texts)
                };
                let scale = ListScale::new(&service);

                for encoding in [Encoding::Bolt, Encoding::Json, Encoding::Nacos] {
                    let built = built_bytes(encoding, &service, &publisher);
                    let measured = scale.encoded(encoding, &publisher);
                    assert!(scale.room(built) <= measured, "{encoding:?} {name:?} {fill:?}");
                    assert!(measured <= scale.size(&publisher));
                }
                assert!(scale.size(&publisher) <= scale.estimate(&publisher));
            }
        }
    }

    #[test]
    fn a_meter_refuses_exactly_what_does_not_fit_and_rarely_counts() {
        let service = DataInfoId::new("shop", "", "");
        let publisher = Publisher::sample(&["10.0.0.7:80?a=b"]);
        let (scale, bytes_max) = (ListScale::new(&service), 1 << 20);
        let size = scale.size(&publisher);
        let (mut meter, mut len) = (ListMeter::default(), 0);
        let counts = std::cell::Cell::new(0);

        loop {
            let list = || {
                counts.set(counts.get() + 1);
                std::iter::repeat_n(&publisher, len)
            };
            if !meter.has_room(&service, list, size, bytes_max) {
                break;
            }
            // One registration, and one change of it.
            meter.add(&publisher);
            meter.remove(&publisher);
            meter.add(&publisher);
            len += 1;
        }

        assert_eq!(len, scale.room(bytes_max) / size);
        assert!(counts.get() < 10, "{}", counts.get());
    }
}
