//! How much the problems of a replica would harm the group if that replica were the leader.

use std::iter::Sum;

use crate::disk::DiskHealth;

/// The sum of the weights of a replica's problems. A leader yields only to a voter with a smaller
/// sum, so leadership settles, also if all voters have problems.
///
/// Each weight exceeds any realistic sum of smaller ones. Peers of other releases compare the values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Impairment(pub u32);

impl Impairment {
    pub const NONE: Self = Self(0);
    /// Another leader would be better, but nothing fails because this one leads.
    pub const MINOR: Self = Self(1);
    /// A task that only the leader has is not done.
    pub const FAILS_TASK: Self = Self(1 << 7);
    pub const DELAYS_REQUESTS: Self = Self(1 << 15);
    pub const FAILS_SOME_REQUESTS: Self = Self(1 << 19);
    pub const FAILS_ALL_REQUESTS: Self = Self(1 << 23);

    /// The part of the sum that makes something fail.
    #[must_use]
    pub const fn without_minor_problems(self) -> Self {
        Self(self.0 - self.0 % Self::FAILS_TASK.0)
    }

    /// The least impairment of a replica with this disk. It applies before the application has
    /// noticed the disk, and to releases that report nothing else.
    pub const fn of_disk(disk: DiskHealth) -> Self {
        match disk {
            DiskHealth::Healthy => Self::NONE,
            DiskHealth::Stalled | DiskHealth::Unknown => Self::DELAYS_REQUESTS,
            DiskHealth::Low => Self::FAILS_SOME_REQUESTS,
            DiskHealth::Full => Self::FAILS_ALL_REQUESTS,
        }
    }
}

impl Sum for Impairment {
    fn sum<I: Iterator<Item = Self>>(weights: I) -> Self {
        Self(weights.fold(0, |sum, weight| sum.saturating_add(weight.0)))
    }
}
