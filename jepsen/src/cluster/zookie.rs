//! Reads and writes zookies by their documented format, without code of the product.
//!
//! `version (u8) | lineage (u64) | shard (u16) | index (u64) | crc32c of what precedes (u32)`, big-endian, in base64url.
//! Version 1 is that of the default store; version 2, that of all others, has the store (u32) before the checksum.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// The length of a token without a store.
const BYTES: usize = 23;

/// Names one state of one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Zookie {
    /// The cluster.
    pub lineage: u64,
    pub index: u64,
    /// The number of the store; 0 for the default one.
    pub store: u32,
}

impl Zookie {
    /// The token.
    pub fn encode(self) -> String {
        let mut bytes = vec![if self.store == 0 { 1_u8 } else { 2 }];
        bytes.extend(self.lineage.to_be_bytes());
        bytes.extend([0, 0]);
        bytes.extend(self.index.to_be_bytes());
        if self.store != 0 {
            bytes.extend(self.store.to_be_bytes());
        }
        let sum = crc32c::crc32c(&bytes);
        bytes.extend(sum.to_be_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Reads a token; `None` if it is invalid or not in its one spelling.
    pub fn decode(token: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok().filter(|bytes| bytes.len() >= BYTES)?;
        let number =
            |from: usize, to: usize| bytes[from..to].iter().fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte));
        let store = if bytes.len() == BYTES { 0 } else { u32::try_from(number(19, bytes.len() - 4)).ok()? };
        let zookie = Self { lineage: number(1, 9), index: number(11, 19), store };
        // Version, shard and checksum are right if encoding gives the same token.
        (zookie.encode() == token).then_some(zookie)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_example_is_read_and_written() {
        let zookie = Zookie { lineage: 0x0102_0304_0506_0708, index: 9, store: 0 };
        assert_eq!(Zookie::decode(&zookie.encode()), Some(zookie));
        assert_eq!(zookie.encode().len(), 31);
        assert_eq!(Zookie::decode("AQECAwQFBgcICQoAAAAACwwNDiuVmO0"), None, "of another shard");
        assert_eq!(Zookie::decode(""), None);
        assert_eq!(Zookie::decode(&zookie.encode().replace('A', "B")), None);
        let elsewhere = Zookie { store: 7, ..zookie };
        assert_eq!(Zookie::decode(&elsewhere.encode()), Some(elsewhere));
        assert_eq!(elsewhere.encode().len(), 36);
        assert_eq!(Zookie::decode(&format!("{}AAAA", elsewhere.encode())), None, "too long for any store");
    }
}
