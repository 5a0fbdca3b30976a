//! A Hessian body as a tree of values, for tests, fuzzing and tools. Message decoding does not use
//! it.

use super::cursor::Scalar;
use super::text::unit_at;
use super::{Class, HessianError, Reader, Text, Writer};

/// One Hessian value, borrowed from its body.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// Null.
    Null,
    /// A boolean.
    Bool(bool),
    /// A 32-bit integer.
    Int(i32),
    /// A 64-bit integer.
    Long(i64),
    /// A floating-point number.
    Double(f64),
    /// A date in Unix milliseconds.
    Date(i64),
    /// A string.
    Text(Text<'a>),
    /// Binary data, with all chunks joined.
    Binary(Vec<u8>),
    /// A list; arrays and sets are lists, too.
    List {
        /// The type name, if present.
        type_name: Option<&'a [u8]>,
        /// The items.
        items: Vec<Self>,
    },
    /// A map.
    Map {
        /// The type name, if present.
        type_name: Option<&'a [u8]>,
        /// The entries, in the order in which they were sent.
        entries: Vec<(Self, Self)>,
    },
    /// An object.
    Object {
        /// The object's class.
        class: Class<'a>,
        /// The values of the class's fields.
        fields: Vec<Self>,
    },
    /// A reference to the list, map or object with this index in the body, from 0. It may enclose
    /// this value.
    Reference(usize),
}

impl<'a> Value<'a> {
    /// Decodes the single value of a body. Trailing bytes are ignored, as in Java.
    pub fn decode(body: &'a [u8]) -> Result<Self, HessianError> {
        Reader::new(body).value(0)
    }

    /// Appends the value as the Java library would write it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let tables = Tables { classes: Vec::new(), types: Vec::new() };
        Encoder { tables, out }.value(self);
    }
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Value<'a>, HessianError> {
        self.check_depth(depth)?;
        let tag = self.tag()?;
        match tag {
            0..=0x1f | b'S' | b's' => self.cursor.text_after(tag).map(Value::Text),
            0x20..=0x2f | b'B' | b'b' => {
                let mut bytes = Vec::new();
                self.cursor.binary_after(tag, |chunk| bytes.extend_from_slice(chunk))?;
                Ok(Value::Binary(bytes))
            }
            b'J' | b'K' | b'R' => self.reference_after(tag).map(Value::Reference),
            b'V' | b'v' => self.list_value(tag, depth),
            b'M' => self.map_value(depth),
            b'o' => {
                let class = self.object_after()?;
                let fields = (0..class.field_count()).map(|_| self.value(depth + 1));
                Ok(Value::Object { class, fields: fields.collect::<Result<_, _>>()? })
            }
            tag => match self.cursor.scalar_after(tag)? {
                Some(scalar) => Ok(scalar.into()),
                None => Err(HessianError::UnknownTag { at: self.offset() - 1, tag }),
            },
        }
    }

    fn list_value(&mut self, tag: u8, depth: usize) -> Result<Value<'a>, HessianError> {
        let mut list = self.list_after(tag)?;
        let mut items = Vec::new();
        while self.has_item(&mut list)? {
            items.push(self.value(depth + 1)?);
        }
        Ok(Value::List { type_name: list.type_name, items })
    }

    fn map_value(&mut self, depth: usize) -> Result<Value<'a>, HessianError> {
        let type_name = self.map_after()?;
        let mut entries = Vec::new();
        while self.has_entry()? {
            entries.push((self.value(depth + 1)?, self.value(depth + 1)?));
        }
        Ok(Value::Map { type_name, entries })
    }
}

impl From<Scalar> for Value<'_> {
    fn from(scalar: Scalar) -> Self {
        match scalar {
            Scalar::Null => Self::Null,
            Scalar::Bool(value) => Self::Bool(value),
            Scalar::Int(value) => Self::Int(value),
            Scalar::Long(value) => Self::Long(value),
            Scalar::Double(value) => Self::Double(value),
            Scalar::Date(ms) => Self::Date(ms),
        }
    }
}

/// The classes and types written so far.
struct Tables<'v> {
    classes: Vec<&'v [u8]>,
    types: Vec<&'v [u8]>,
}

struct Encoder<'v, 'o> {
    tables: Tables<'v>,
    out: &'o mut Vec<u8>,
}

impl<'v> Encoder<'v, '_> {
    fn writer(&mut self) -> Writer<'_> {
        Writer::new(self.out)
    }

    fn value(&mut self, value: &'v Value<'_>) {
        match value {
            Value::Null => self.writer().null(),
            Value::Bool(value) => self.writer().boolean(*value),
            Value::Int(value) => self.writer().int(*value),
            Value::Long(value) => self.writer().long(*value),
            Value::Double(value) => self.writer().double(*value),
            Value::Date(ms) => self.writer().date(*ms),
            Value::Text(text) => {
                let units: Vec<u16> = text.utf16().collect();
                self.writer().utf16(&units);
            }
            Value::Binary(bytes) => self.writer().binary(bytes),
            Value::List { type_name, items } => self.list(*type_name, items),
            Value::Map { type_name, entries } => self.map(*type_name, entries),
            Value::Object { class, fields } => self.object(*class, fields),
            Value::Reference(index) => {
                let index = u32::try_from(*index).expect("a body has fewer than 2^32 bytes");
                self.writer().reference(index);
            }
        }
    }

    fn list(&mut self, type_name: Option<&'v [u8]>, items: &'v [Value<'_>]) {
        match self.known_type(type_name) {
            Some(Ok(index)) => {
                self.writer().list_of_known_type(index, items.len());
                return items.iter().for_each(|item| self.value(item));
            }
            Some(Err(name)) => self.writer().typed_list(&name, items.len()),
            None => self.writer().list(items.len()),
        }
        items.iter().for_each(|item| self.value(item));
        self.writer().end();
    }

    fn map(&mut self, type_name: Option<&'v [u8]>, entries: &'v [(Value<'_>, Value<'_>)]) {
        match self.known_type(type_name) {
            Some(Ok(index)) => self.writer().map_of_known_type(index),
            Some(Err(name)) => self.writer().typed_map(&name),
            None => self.writer().map(),
        }
        for (key, value) in entries {
            self.value(key);
            self.value(value);
        }
        self.writer().end();
    }

    /// Returns the index of a type that was already written, or the name of a new one. An empty
    /// name means no type.
    fn known_type(&mut self, name: Option<&'v [u8]>) -> Option<Result<usize, String>> {
        let name = name.filter(|name| !name.is_empty())?;
        if let Some(index) = self.tables.types.iter().position(|known| *known == name) {
            return Some(Ok(index));
        }
        self.tables.types.push(name);
        Some(Err(decode_name(name)))
    }

    fn object(&mut self, class: Class<'v>, fields: &'v [Value<'_>]) {
        let known = self.tables.classes.iter().position(|known| *known == class.name());
        let index = known.unwrap_or_else(|| {
            let names: Vec<_> = class.fields().map(|field| field.to_string_lossy()).collect();
            let name = decode_name(class.name());
            self.writer().class(&name, names.iter().map(AsRef::as_ref));
            self.tables.classes.push(class.name());
            self.tables.classes.len() - 1
        });
        self.writer().object(index);
        fields.iter().for_each(|field| self.value(field));
    }
}

/// Decodes a type or class name unit by unit. Read as UTF-8, each surrogate would become three characters, and the name could outgrow its length field.
fn decode_name(mut bytes: &[u8]) -> String {
    let mut units = Vec::new();
    while let Some((unit, len)) = unit_at(bytes) {
        units.push(unit);
        bytes = &bytes[len..];
    }
    String::from_utf16_lossy(&units)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(body: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        Value::decode(body).unwrap().encode(&mut out);
        out
    }

    #[test]
    fn references_and_classes_survive_a_round_trip() {
        let cars: &[u8] =
            b"Vn\x03O\x98demo.Car\x91\x05colorO\x98demo.Bus\x90o\x90\x03redJ\x01o\x91z";
        let canonical: &[u8] =
            b"Vn\x03O\x98demo.Car\x91\x05coloro\x90\x03redJ\x01O\x98demo.Bus\x90o\x91z";

        assert_eq!(round_trip(cars), canonical);
        assert_eq!(round_trip(canonical), canonical);
    }

    #[test]
    fn a_named_type_is_referred_to_afterwards() {
        let lists: &[u8] = b"Vn\x02Vt\x00\x04[intn\x01\x91zv\x90\x92\x92\x93z";

        assert_eq!(round_trip(lists), lists);
    }

    #[test]
    fn every_truncation_is_an_error() {
        let body: &[u8] = b"Vn\x05O\x98demo.Car\x91\x05coloro\x90\x03redJ\x00Mt\x00\x01k\x91S\x00\x02abzs\x00\x01a\x01bBzz";
        let body = &body[..body.len() - 2];

        for len in 0..body.len() {
            assert!(Value::decode(&body[..len]).is_err(), "{len}");
        }
    }

    #[test]
    fn a_long_type_name_of_surrogate_pairs_survives_a_round_trip() {
        let name = b"\xed\xa0\xbd\xed\xb8\x80".repeat(0x4000);
        let body = [b"Mt\x80\x00", &name[..], b"z"].concat();

        assert_eq!(round_trip(&body), body);
    }
}
