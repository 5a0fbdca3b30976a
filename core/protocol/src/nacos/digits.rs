//! Writes ports and push numbers in decimal, without an allocation or a formatter.

/// The decimal form of a number.
pub(super) struct DecimalDigits {
    bytes: [u8; 10],
    start: usize,
}

impl DecimalDigits {
    #[inline]
    pub(super) fn of(mut number: u32) -> Self {
        let mut digits = Self { bytes: [0; 10], start: 10 };
        loop {
            digits.start -= 1;
            digits.bytes[digits.start] = b'0' + (number % 10) as u8;
            number /= 10;
            if number == 0 {
                return digits;
            }
        }
    }

    #[inline]
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}
