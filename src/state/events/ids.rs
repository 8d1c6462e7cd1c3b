//! The IDs by which clients and receivers know events.

use super::Event;

/// Crockford's Base32.
const ULID_DIGITS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// The ID of an event: a ULID of its time and number. So IDs increase, and stay unique after an
/// older state was restored.
pub fn event_id(event: &Event) -> String {
    // A ULID has the milliseconds above its 80 low bits, and is written as 26 digits of 5 bits.
    let value = (u128::from(event.time.as_micros() / 1000) << 80) | u128::from(event.sequence);
    let digits = (0..26).rev().map(|digit| (value >> (digit * 5)) & 31);
    let letters = digits.filter_map(|digit| ULID_DIGITS.get(usize::try_from(digit).ok()?).copied());
    letters.map(char::from).collect()
}

/// The time in milliseconds and the number in an ID of [`event_id`].
pub fn parse_event_id(id: &str) -> Option<(u64, u64)> {
    if id.len() != 26 {
        return None;
    }
    let mut value = 0_u128;
    for letter in id.bytes() {
        let digit = ULID_DIGITS.iter().position(|it| *it == letter.to_ascii_uppercase())?;
        value = (value << 5) | u128::try_from(digit).ok()?;
    }
    Some((u64::try_from(value >> 80).ok()?, u64::try_from(value & ((1 << 80) - 1)).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LogTime;

    #[test]
    fn ids_contain_time_and_number() {
        let time = LogTime::from_micros(1_469_918_176_385_999);
        let id = event_id(&Event { sequence: 77, time, ..Event::default() });
        assert!(id.starts_with("01ARYZ6S41"), "{id}");
        assert_eq!(parse_event_id(&id), Some((1_469_918_176_385, 77)));
        assert_eq!(parse_event_id("01ARYZ6S4I"), None);
    }
}
