//! Decodes the Huffman code of HPACK (RFC 7541, section 5.2).
//!
//! Only the code table comes from `httlib_huffman`. Its decoder accepts invalid padding.

use httlib_huffman::encoder::table::ENCODE_TABLE;

use crate::grpc::error::Http2Error;

/// The code of one byte, or of the end-of-string symbol 256.
#[derive(Clone, Copy)]
struct Code {
    /// The code, in the top bits.
    bits: u32,
    len: u8,
    symbol: u16,
}

/// All codes in ascending order. No code is a prefix of another and none is unused, so any input
/// starts with the last code that is not above it.
static CODES: [Code; 257] = sorted_codes();

const fn code_of(symbol: usize) -> Code {
    let (len, bits) = ENCODE_TABLE[symbol];
    Code { bits: bits << (32 - len), len, symbol: symbol as u16 }
}

const fn sorted_codes() -> [Code; 257] {
    let mut codes = [code_of(0); 257];
    let mut symbol = 1;
    while symbol < codes.len() {
        let (code, mut at) = (code_of(symbol), symbol);
        while at > 0 && codes[at - 1].bits > code.bits {
            codes[at] = codes[at - 1];
            at -= 1;
        }
        codes[at] = code;
        symbol += 1;
    }
    codes
}

/// Decodes a string.
pub(super) fn decode(coded: &[u8]) -> Result<Vec<u8>, Http2Error> {
    // The shortest code has five bits.
    let mut text = Vec::with_capacity(coded.len() * 8 / 5);
    let mut bytes = coded.iter();
    // The unread bits are the top `len` bits of `window`.
    let (mut window, mut len) = (0_u64, 0_u32);
    loop {
        while len <= 56
            && let Some(&byte) = bytes.next()
        {
            window |= u64::from(byte) << (56 - len);
            len += 8;
        }
        if len < 8 && window.leading_ones() == len {
            return Ok(text);
        }
        let next = (window >> 32) as u32;
        let code = CODES[CODES.partition_point(|code| code.bits <= next) - 1];
        let rest = len.checked_sub(code.len.into());
        len = rest.ok_or(Http2Error::Compression)?;
        window <<= code.len;
        text.push(u8::try_from(code.symbol).map_err(|_| Http2Error::Compression)?);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pair_of_bytes_round_trips() {
        for pair in (0..=u16::MAX).map(u16::to_be_bytes) {
            let mut coded = Vec::new();
            httlib_huffman::encode(&pair, &mut coded).expect("any text");
            assert_eq!(decode(&coded), Ok(pair.to_vec()));
        }
    }

    #[test]
    fn padding_is_at_most_seven_set_bits() {
        // The code of `a` is 00011.
        assert_eq!(decode(&[0b0001_1111]), Ok(b"a".to_vec()));
        assert_eq!(decode(&[]), Ok(Vec::new()));
        let end_of_string = &[0xff; 4][..];
        for wrong in [
            &[0b0001_1000][..],
            &[0b0001_1011],
            &[0b0001_1110],
            &[0b0001_1111, 0xff],
            &[0xff],
            end_of_string,
        ] {
            assert_eq!(decode(wrong), Err(Http2Error::Compression), "{wrong:?}");
        }
    }
}
