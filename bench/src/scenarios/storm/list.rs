//! Checks whether a pushed list contains all publishers of a service.

use rollcall_protocol::sofa::{Boxes, ReceivedData};

use crate::harness::wire::{self, PushTemplate};

/// Returns the data id of a service.
pub(crate) fn data_id(service: usize) -> String {
    format!("com.example.Storm{service}:1.0@DEFAULT")
}

/// The expected list of one service.
#[derive(Debug)]
pub(crate) struct ListChecker {
    data_id: String,
    publishers: usize,
    template: PushTemplate,
    /// The encoded length of the complete list.
    len: usize,
    /// The last list that was decoded and found complete. Identical bytes need no decoding.
    complete: Vec<u8>,
}

/// The result of checking a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CheckedPush {
    pub(crate) version: i64,
    /// Whether the list contained every publisher.
    pub(crate) is_complete: bool,
}

impl ListChecker {
    /// Expects `publishers` entries, each as long as `text`.
    pub(crate) fn new(service: usize, publishers: usize, text: &Boxes) -> Self {
        let data_id = data_id(service);
        Self {
            template: PushTemplate::new(&data_id),
            len: wire::list_len(text, publishers),
            complete: Vec::new(),
            publishers,
            data_id,
        }
    }

    /// Checks a push. Returns `None` if it is for another service or subscriber.
    pub(crate) fn check(&mut self, content: &[u8], register_id: &str) -> Option<CheckedPush> {
        let Some(push) = self.template.split(content) else {
            return self.check_decoded(content, register_id);
        };
        if !push.is_for(register_id) {
            return None;
        }
        let mut is_complete = push.list == self.complete;
        if push.list.len() >= self.len && !is_complete {
            is_complete = self.check_decoded(content, register_id)?.is_complete;
            if is_complete {
                self.complete = push.list.to_vec();
            }
        }
        Some(CheckedPush { version: push.version, is_complete })
    }

    /// Checks a push by decoding it, for output of another encoder or an unknown list.
    fn check_decoded(&self, content: &[u8], register_id: &str) -> Option<CheckedPush> {
        let push = ReceivedData::decode(content).ok()?;
        let is_mine = push.data_id == self.data_id && push.subscriber_regist_ids == [register_id];
        let boxes = push.data.iter().flat_map(|(_, boxes)| boxes.texts());
        let mut texts: Vec<_> = boxes.flatten().map(|text| text.to_string_lossy()).collect();
        texts.sort_unstable();
        texts.dedup();
        is_mine.then_some(CheckedPush {
            version: push.version.unwrap_or(0),
            is_complete: texts.len() == self.publishers,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: &str = "00000000-0000-4000-0002-000000000007";

    fn boxes<'a>(texts: impl IntoIterator<Item = &'a str>) -> Boxes {
        texts.into_iter().collect()
    }

    fn push(version: i64, boxes: &Boxes) -> Vec<u8> {
        wire::push_content(&data_id(3), ME, version, boxes)
    }

    #[test]
    fn a_list_is_complete_when_every_publisher_is_in_it() {
        let mut list = ListChecker::new(3, 2, &boxes(["a"]));
        let mut checked = |version, texts: &[&str]| {
            let push = push(version, &boxes(texts.iter().copied()));
            list.check(&push, ME).map(|checked| checked.is_complete)
        };

        assert_eq!(checked(1, &["a"]), Some(false));
        assert_eq!(checked(2, &["a", "a"]), Some(false));
        assert_eq!(checked(3, &["a", "b"]), Some(true));
        assert_eq!(checked(4, &["a", "b"]), Some(true));
        assert_eq!(checked(5, &["b", "a"]), Some(true));
        assert_eq!(checked(6, &["b", "b"]), Some(false));
    }

    #[test]
    fn a_push_for_another_subscriber_or_service_is_ignored() {
        let (mut mine, mut other) =
            (ListChecker::new(3, 1, &boxes(["a"])), ListChecker::new(4, 1, &boxes(["a"])));
        let push = push(1, &boxes(["a"]));

        assert_eq!(mine.check(&push, &ME.replace('7', "8")), None);
        assert_eq!(other.check(&push, ME), None);
    }
}
