//! Conversions of counts, sizes and durations that cannot fail.

/// An integer type with a greatest value.
pub trait Bounded {
    const MAX: Self;
}

/// An integer type without negative values, so that a value that does not fit is always too large.
pub trait Unsigned {}

macro_rules! impl_bounded {
    ($($integer:ty),*) => {$(
        impl Bounded for $integer {
            const MAX: $integer = <$integer>::MAX;
        }
    )*};
}
impl_bounded!(u16, u32, u64, usize, i64);

impl Unsigned for u32 {}
impl Unsigned for u64 {}
impl Unsigned for u128 {}
impl Unsigned for usize {}

/// The value as a `T`, or the greatest `T` if it is too large.
pub fn saturating_cast<T: Bounded>(value: impl Unsigned + TryInto<T>) -> T {
    value.try_into().unwrap_or(T::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_too_large_becomes_the_greatest_one() {
        assert_eq!(saturating_cast::<u16>(65_534_u64), 65_534);
        assert_eq!(saturating_cast::<u16>(65_536_u64), u16::MAX);
        assert_eq!(saturating_cast::<i64>(u128::MAX), i64::MAX);
    }
}
