//! CRC-32C (Castagnoli). Records carry it so that corruption on an SD card is detected. It does not protect
//! against tampering.

pub use crc32c::crc32c;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_the_sum_that_everybody_calls_crc32c() {
        // RFC 3720, B.4, and the customary check value.
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(crc32c(&[0; 32]), 0x8A91_36AA);
        assert_eq!(crc32c(&[0xFF; 32]), 0x62A8_AB43);
        assert_eq!(crc32c(b""), 0);
        // Compare with the bitwise definition for every length and alignment.
        let bytes: Vec<u8> = (0..100).collect();
        for cut in 0..bytes.len() {
            let mut slow = !0u32;
            for byte in &bytes[cut..] {
                slow = (0..8).fold(slow ^ u32::from(*byte), |crc, _| (crc >> 1) ^ ((crc & 1) * 0x82F6_3B78));
            }
            assert_eq!(crc32c(&bytes[cut..]), !slow);
        }
    }
}
