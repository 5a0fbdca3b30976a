//! Reads and writes Hessian lists of `DataBox` objects, the published strings in a message.
//!
//! [`Boxes`] stores the strings in their wire form, so a list is mostly copied, not converted.

use std::ops::Range;

use super::MessageError;
use crate::encoding::hessian::{
    Class, Definition, Reader, Skim, Text, Writer, definition, definition_len,
};
use crate::limits::{BOXES_PER_PUBLISHER_MAX, HESSIAN_VALUES_MAX};
use crate::model::boxes::{Boxes, OBJECT};

const CLASS: &str = "com.alipay.sofa.registry.core.model.DataBox";
const FIELDS: &[&str] = &["data"];

/// The class definition of `DataBox`. It must be definition 1 of its message, and precede the first
/// box.
pub(super) const DEFINITION: [u8; definition_len(CLASS, FIELDS)] = definition(CLASS, FIELDS);

/// That definition as most messages contain it.
pub(super) const EXPECTED: Definition = Definition::new(&DEFINITION, CLASS, FIELDS);

/// Reads a publisher's list of boxes; null is an empty list. Null boxes are dropped, because
/// clients fail on them.
pub(super) fn read(reader: &mut Reader<'_>, body: &[u8]) -> Result<Boxes, MessageError> {
    read_up_to(BOXES_PER_PUBLISHER_MAX, reader, body)
}

/// Reads a non-empty list of boxes that are already in their stored form, with their class
/// definition.
pub(crate) fn skim(skim: &mut Skim<'_>) -> Option<Boxes> {
    let count = skim.list().filter(|&count| count > 0)?;
    skim.consume(&DEFINITION)?;
    let from = skim.0;
    for _ in 0..count {
        skim.consume(&OBJECT)?;
        skim.skip_text()?;
    }
    let bytes = &from[..from.len() - skim.0.len()];
    skim.consume(b"z")?;
    Some(Boxes::new(count.into(), bytes))
}

/// Reads the boxes of all publishers of a zone in a push.
pub(super) fn read_any_number(reader: &mut Reader<'_>, body: &[u8]) -> Result<Boxes, MessageError> {
    read_up_to(HESSIAN_VALUES_MAX, reader, body)
}

fn read_up_to(limit: usize, reader: &mut Reader<'_>, body: &[u8]) -> Result<Boxes, MessageError> {
    reader.follow(|reader| {
        let Some(mut list) = reader.list()? else {
            return Ok(Boxes::default());
        };
        if let Some(size) = list.left().filter(|&size| size > limit) {
            return Err(MessageError::OverLimit { field: "dataList", size, limit });
        }
        let mut collector =
            BoxCollector { body, limit, bytes: Vec::new(), run: 0..0, count: 0, data_at: None };
        while reader.has_item(&mut list)? {
            reader.follow(|reader| collector.read_box(reader))?;
        }
        Ok(collector.finish())
    })
}

/// Collects the boxes of a list. All known clients send them consecutively in the stored form, so
/// whole runs are copied at once, into one allocation of the exact size.
struct BoxCollector<'a> {
    body: &'a [u8],
    limit: usize,
    bytes: Vec<u8>,
    run: Range<usize>,
    count: usize,
    /// The class of the last box and the index of its string field. Boxes share one class, so its
    /// field names are read once.
    data_at: Option<(usize, Option<usize>)>,
}

impl BoxCollector<'_> {
    fn read_box(&mut self, reader: &mut Reader<'_>) -> Result<(), MessageError> {
        let Some(class) = reader.object()? else {
            return Ok(());
        };
        if self.count == self.limit {
            return Err(MessageError::OverLimit {
                field: "dataList",
                size: self.count + 1,
                limit: self.limit,
            });
        }
        self.count += 1;
        let data_at = self.data_at(class);
        let text = read_field(reader, class, data_at)?;
        let end = reader.offset();
        let begin = end - text.map_or(1, |text| text.raw().len()) - OBJECT.len();
        let is_stored_form = class.field_count() == 1
            && data_at.is_some()
            && self.body.get(begin..).is_some_and(|box_| box_.starts_with(&OBJECT));
        if is_stored_form {
            self.add_range(begin..end);
        } else {
            self.add_range(0..0);
            self.bytes.extend(OBJECT);
            self.bytes.extend_from_slice(text.map_or(b"N", |text| text.raw()));
        }
        Ok(())
    }

    fn data_at(&mut self, class: Class<'_>) -> Option<usize> {
        match self.data_at {
            Some((index, data_at)) if index == class.index() => data_at,
            _ => {
                let found = data_field(class);
                self.data_at = Some((class.index(), found));
                found
            }
        }
    }

    fn add_range(&mut self, range: Range<usize>) {
        if range.start == self.run.end {
            self.run.end = range.end;
        } else {
            self.bytes.extend_from_slice(&self.body[self.run.clone()]);
            self.run = range;
        }
    }

    fn finish(mut self) -> Boxes {
        let count =
            u32::try_from(self.count).expect("the limit on boxes per publisher fits in u32");
        if self.bytes.is_empty() {
            return Boxes::new(count, &self.body[self.run]);
        }
        self.add_range(0..0);
        Boxes::new(count, &self.bytes)
    }
}

/// Reads the string of a box whose header has been read.
pub(super) fn read_data<'a>(
    reader: &mut Reader<'a>,
    class: Class<'a>,
) -> Result<Option<Text<'a>>, MessageError> {
    read_field(reader, class, data_field(class))
}

/// Returns the index of the string field. If several fields have that name, the last one wins, as
/// in Java.
fn data_field(class: Class<'_>) -> Option<usize> {
    let texts =
        class.fields().enumerate().filter(|(_, name)| name.payload() == FIELDS[0].as_bytes());
    texts.map(|(index, _)| index).last()
}

fn read_field<'a>(
    reader: &mut Reader<'a>,
    class: Class<'a>,
    data_at: Option<usize>,
) -> Result<Option<Text<'a>>, MessageError> {
    let mut data = None;
    for index in 0..class.field_count() {
        if Some(index) == data_at {
            data = reader.text()?;
        } else {
            reader.skip()?;
        }
    }
    Ok(data)
}

/// Writes the boxes of several publishers as one list. The class is defined before the first box of
/// the message.
pub(super) fn write_list<'a>(
    out: &mut Vec<u8>,
    boxes: impl Iterator<Item = &'a Boxes> + Clone,
    is_defined: &mut bool,
) {
    let count = boxes.clone().map(Boxes::count).sum();
    Writer::new(out).list(count);
    if count > 0 && !std::mem::replace(is_defined, true) {
        out.extend(DEFINITION);
    }
    boxes.for_each(|boxes| out.extend_from_slice(boxes.bytes()));
    Writer::new(out).end();
}

/// Returns the number of bytes that [`write_list`] appends.
pub(super) fn list_len<'a>(boxes: impl Iterator<Item = &'a Boxes>, is_defined: &mut bool) -> usize {
    let (count, bytes) = boxes
        .fold((0, 0), |(count, bytes), boxes| (count + boxes.count(), bytes + boxes.bytes().len()));
    let is_first = count > 0 && !std::mem::replace(is_defined, true);
    let definition = if is_first { DEFINITION.len() } else { 0 };
    let head = if count <= usize::from(u8::MAX) { 3 } else { 6 };
    head + definition + bytes + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: Option<Text<'_>>) -> Option<String> {
        text.map(|text| text.to_string_lossy().into_owned())
    }

    #[test]
    fn strings_are_in_order_and_an_empty_box_is_none() {
        let list = b"VO\x91B\x91\x04datao\x90\x01ao\x90No\x90\x03x\xed\xa0\x80yz";

        let boxes = read(&mut Reader::new(list), list).unwrap();

        let texts: Vec<_> = boxes.texts().map(text).collect();
        assert_eq!(texts, [Some("a".into()), None, Some("x\u{fffd}y".into())]);
        assert_eq!(boxes.bytes(), b"o\x91\x01ao\x91No\x91\x03x\xed\xa0\x80y");
    }

    #[test]
    fn written_texts_are_those_that_are_read() {
        let long = "\u{1f600}".repeat(20_000);
        let boxes: Boxes = ["", "a", &long].into_iter().collect();
        let mut list = Vec::new();

        write_list(&mut list, std::iter::once(&boxes), &mut false);
        // The boxes refer to class definition 1, so another definition must precede theirs.
        let body = [b"O\x91A\x90", &list[..]].concat();
        let read = read(&mut Reader::new(&body), &body).unwrap();

        assert_eq!(read, boxes);
        assert_eq!(list.len(), list_len(std::iter::once(&boxes), &mut false));
        assert_eq!(text(read.texts().last().flatten()), Some(long));
    }

    #[test]
    fn all_empty_boxes_are_equal() {
        let mut empty = Vec::new();
        write_list(&mut empty, std::iter::empty(), &mut false);

        let read = read(&mut Reader::new(&empty), &empty).unwrap();

        assert_eq!(read, Boxes::default());
        assert_eq!(Boxes::from_encoded(0, b""), Boxes::default());
        assert_ne!(["a"].into_iter().collect::<Boxes>(), Boxes::default());
    }

    #[test]
    fn a_box_whose_only_field_is_not_data_is_kept_as_a_box_without_text() {
        let list = b"VO\x91A\x90O\x91B\x91\x01xo\x91Tz";

        let boxes = read(&mut Reader::new(list), list).unwrap();

        assert_eq!(boxes.bytes(), b"o\x91N");
        assert!(Boxes::is_valid_encoding(1, boxes.bytes()));
    }
}
