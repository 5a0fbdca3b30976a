//! Hessian decoding errors, with their offsets.

/// An error in a Hessian body, and the offset at which it was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "`at` is the offset in the body in every variant")]
pub enum HessianError {
    /// The body ends in the middle of a value.
    #[error("end of data: need {need} bytes, have {have} at offset {at}")]
    End { at: usize, need: usize, have: usize },
    /// No value begins with this byte in the 3.x dialect.
    #[error("unknown tag {tag:#04x} at offset {at}")]
    UnknownTag { at: usize, tag: u8 },
    /// A value of another type was found where `wanted` was expected.
    #[error("tag {tag:#04x} instead of {wanted} at offset {at}")]
    Unexpected { at: usize, tag: u8, wanted: &'static str },
    /// A byte in a string is not valid in the 1 to 3 bytes of a UTF-16 unit.
    #[error("invalid byte {byte:#04x} in a string at offset {at}")]
    BadText { at: usize, byte: u8 },
    /// A length or count is negative, or larger than the remaining input allows.
    #[error("{what} {length}: must be 0 to {limit} at offset {at}")]
    BadLength { at: usize, what: &'static str, length: i64, limit: usize },
    /// An index is beyond the end of its table.
    #[error("{table} index {index} is out of range ({len} defined) at offset {at}")]
    BadIndex { at: usize, table: &'static str, index: i64, len: usize },
    /// Lists, maps or objects are nested too deep.
    #[error("values nested deeper than {limit} at offset {at}")]
    TooDeep { at: usize, limit: usize },
    /// The body has too many values.
    #[error("more than {limit} values at offset {at}")]
    TooManyValues { at: usize, limit: usize },
    /// The body has too many class definitions.
    #[error("more than {limit} class definitions at offset {at}")]
    TooManyClasses { at: usize, limit: usize },
    /// References repeat more bytes than a body may have.
    #[error("references repeat more than {limit} bytes at offset {at}")]
    TooMuchRepeated { at: usize, limit: usize },
}

impl HessianError {
    /// Returns the offset in the body at which the error was found.
    pub fn offset(&self) -> usize {
        match *self {
            Self::End { at, .. }
            | Self::UnknownTag { at, .. }
            | Self::Unexpected { at, .. }
            | Self::BadText { at, .. }
            | Self::BadLength { at, .. }
            | Self::BadIndex { at, .. }
            | Self::TooDeep { at, .. }
            | Self::TooManyValues { at, .. }
            | Self::TooManyClasses { at, .. }
            | Self::TooMuchRepeated { at, .. } => at,
        }
    }
}
