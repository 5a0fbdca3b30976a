//! Decoding helpers for all messages: objects by field name, and length-limited names.

use std::borrow::Cow;

use super::MessageError;
use crate::encoding::hessian::{Class, Definition, Reader, Text};
use crate::limits::NAME_BYTES_MAX;

/// Reads the single object of a body. `field` is called with each field's name. It either reads the
/// value and returns true, or reads nothing and returns false.
pub(super) fn read_message<'a>(
    body: &'a [u8],
    class_name: &str,
    field: impl FnMut(&[u8], &mut Reader<'a>) -> Result<bool, MessageError>,
) -> Result<(), MessageError> {
    let (class, mut reader) = begin_message(body, class_name, &[])?;
    read_fields(class, &mut reader, field)
}

/// Reads the header of the single object of a body. Its fields follow.
pub(super) fn begin_message<'a>(
    body: &'a [u8],
    class_name: &str,
    expected: &'static [Definition],
) -> Result<(Class<'a>, Reader<'a>), MessageError> {
    if body.is_empty() {
        return Err(MessageError::NoBody);
    }
    let mut reader = Reader::expecting(body, expected);
    let Some(class) = reader.object()? else {
        return Err(MessageError::NoBody);
    };
    if class.name() != class_name.as_bytes() {
        let class = String::from_utf8_lossy(class.name()).into_owned();
        return Err(MessageError::WrongClass { class });
    }
    Ok((class, reader))
}

/// Reads the fields of an object whose header has been read, as [`read_message`] does.
pub(super) fn read_fields<'a>(
    class: Class<'a>,
    reader: &mut Reader<'a>,
    mut field: impl FnMut(&[u8], &mut Reader<'a>) -> Result<bool, MessageError>,
) -> Result<(), MessageError> {
    for name in class.fields() {
        if !field(name.payload(), reader)? {
            reader.skip()?;
        }
    }
    Ok(())
}

/// Reads a name: a string of bounded length without lone surrogates.
pub(super) fn read_name<'a>(
    reader: &mut Reader<'a>,
    field: &'static str,
) -> Result<Option<Cow<'a, str>>, MessageError> {
    reader.text()?.map(|text| name(text, field)).transpose()
}

fn name<'a>(text: Text<'a>, field: &'static str) -> Result<Cow<'a, str>, MessageError> {
    let over_limit = |size| MessageError::OverLimit { field, size, limit: NAME_BYTES_MAX };
    if text.units() > NAME_BYTES_MAX {
        return Err(over_limit(text.units()));
    }
    let name = text.to_str().map_err(|_| MessageError::NotText { field })?;
    if name.len() > NAME_BYTES_MAX {
        return Err(over_limit(name.len()));
    }
    Ok(name)
}

/// Reads a string of any length, borrowed if it is valid UTF-8.
pub(super) fn read_text<'a>(
    reader: &mut Reader<'a>,
    field: &'static str,
) -> Result<Option<Cow<'a, str>>, MessageError> {
    let text = reader.text()?.map(|text| text.to_str());
    text.transpose().map_err(|_| MessageError::NotText { field })
}

/// Reads a string of any length as an owned value.
pub(super) fn read_string(
    reader: &mut Reader<'_>,
    field: &'static str,
) -> Result<Option<String>, MessageError> {
    Ok(read_text(reader, field)?.map(Cow::into_owned))
}

/// Reads a list of strings; null is an empty list.
pub(super) fn read_strings(
    reader: &mut Reader<'_>,
    field: &'static str,
) -> Result<Vec<String>, MessageError> {
    reader.follow(|reader| {
        let mut names = Vec::new();
        let Some(mut list) = reader.list()? else {
            return Ok(names);
        };
        while reader.has_item(&mut list)? {
            names.extend(read_string(reader, field)?);
        }
        Ok(names)
    })
}
