//! Leaves disabled and unhealthy instances out of a list of texts.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use crate::encoding::hessian::Text;
use crate::list_size::health_bytes;
use crate::model::boxes::BoxEdit;
use crate::model::publisher::Publisher;
use crate::nacos::instance::InstanceText;
use crate::nacos::service_info::is_protected;

use super::edits::without_health;

/// Finds the prefix of the fields that make an instance unavailable.
static FIELD_PREFIX: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"nacos."));
/// Hessian splits longer strings into chunks, and a chunk may end within the prefix.
const UNSPLIT_BYTES_MAX: usize = 0x8000;

/// The state of a value that has an address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Available,
    Unhealthy,
    Disabled,
}

impl State {
    fn of(text: Text<'_>) -> Option<Self> {
        let text = text.to_string_lossy();
        let text = InstanceText::parse(&text)?;
        Some(if !text.is_enabled() {
            Self::Disabled
        } else if !text.is_healthy() {
            Self::Unhealthy
        } else {
            Self::Available
        })
    }

    fn all_of(publisher: &Publisher) -> impl Iterator<Item = Self> {
        publisher.boxes.texts().flatten().filter_map(Self::of)
    }
}

/// Whether a publisher has a disabled or unhealthy instance. For most, one byte search decides.
pub fn has_unavailable(publisher: &Publisher) -> bool {
    let bytes = publisher.boxes.bytes();
    (bytes.len() > UNSPLIT_BYTES_MAX || FIELD_PREFIX.find(bytes).is_some())
        && State::all_of(publisher).any(|state| state != State::Available)
}

/// The size by which a full node decides whether a publisher grows. It reads every value.
pub fn bytes_without_health(publisher: &Publisher) -> usize {
    /// The most that the encoding adds to a short value.
    const BOX_BYTES: usize = 8;
    let texts = publisher.boxes.texts().flatten().map(|it| it.to_string_lossy());
    let text_bytes: usize = texts.map(|it| it.len() - health_bytes(&it)).sum();
    publisher.name_bytes() + publisher.boxes.count() * BOX_BYTES + text_bytes
}

/// The numbers of healthy and of enabled instances.
#[derive(Clone, Copy, Debug, Default)]
pub struct Health {
    healthy: usize,
    enabled: usize,
}

impl Health {
    /// Counts the instances of one publisher.
    pub fn of(publisher: &Publisher) -> Self {
        let each = State::all_of(publisher).map(|state| Self {
            healthy: usize::from(state == State::Available),
            enabled: usize::from(state != State::Disabled),
        });
        each.sum()
    }

    /// Whether the healthy share is so low that all instances are listed as healthy.
    pub fn is_protected(self, threshold: f64) -> bool {
        is_protected(self.healthy, self.enabled, threshold)
    }
}

impl std::iter::Sum for Health {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, it| Self {
            healthy: sum.healthy + it.healthy,
            enabled: sum.enabled + it.enabled,
        })
    }
}

/// Removes the disabled instances of a publisher, and the unhealthy ones unless the protect threshold is reached.
/// In that case they appear as healthy. Returns `None` if all are available.
pub fn available(publisher: &Publisher, is_protected: bool) -> Option<Publisher> {
    let edit = |text: Text<'_>| match State::of(text) {
        None | Some(State::Available) => BoxEdit::Keep,
        Some(State::Unhealthy) if is_protected => {
            let units: Vec<_> = text.utf16().collect();
            without_health(&units).map_or(BoxEdit::Keep, BoxEdit::Replace)
        }
        Some(State::Unhealthy | State::Disabled) => BoxEdit::Remove,
    };
    has_unavailable(publisher)
        .then(|| publisher.with_boxes(publisher.boxes.edited(edit).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remaining(texts: &[&str], threshold: f64) -> Vec<String> {
        let publishers = texts.chunks(2).map(Publisher::sample);
        let health: Health = publishers.clone().map(|it| Health::of(&it)).sum();
        let publishers = Vec::from_iter(
            publishers.map(|it| available(&it, health.is_protected(threshold)).unwrap_or(it)),
        );
        let texts = publishers.iter().flat_map(|it| it.boxes.texts().flatten());
        texts.map(|it| it.to_string_lossy().into_owned()).collect()
    }

    #[test]
    fn unhealthy_instances_return_at_the_threshold_and_disabled_ones_never() {
        let texts = [
            "a:1",
            "b:1?nacos.healthy=false&v=1",
            "c:1?nacos.enabled=false",
            "d:1?nacos.healthy=false&nacos.enabled=f%61lse",
        ];

        assert_eq!(remaining(&texts, 0.0), ["a:1"]);
        assert_eq!(remaining(&texts, 0.4), ["a:1"]);
        assert_eq!(remaining(&texts, 0.5), ["a:1", "b:1?v=1"]);
    }

    #[test]
    fn only_a_field_of_an_instance_counts() {
        let texts = [
            "no address?nacos.enabled=false",
            "a:1?note=nacos.enabled=false",
            "a:1?%6Eacos.enabled=false",
            "a:1?nacos.enabled=false&nacos.enabled=true",
        ];

        assert_eq!(remaining(&texts, 0.0), texts);
    }

    #[test]
    fn a_field_is_found_across_the_chunks_of_a_long_value() {
        for padding in 0x8000 - 16..0x8000 {
            let text = format!("a:1?{}&nacos.enabled=false", "x".repeat(padding));

            assert!(has_unavailable(&Publisher::sample(&[&text])), "{padding}");
        }
    }
}
