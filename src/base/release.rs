//! The release of another Muster program, for responses that older clients must not misread.

use std::fmt;

/// Patch releases do not change the interface, and so are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    pub const V0_6: Release = Release { major: 0, minor: 6 };
    pub const V0_7: Release = Release { major: 0, minor: 7 };
    pub const V0_8: Release = Release { major: 0, minor: 8 };
    pub const V0_9: Release = Release { major: 0, minor: 9 };
    pub const V0_10: Release = Release { major: 0, minor: 10 };
    pub const V0_11: Release = Release { major: 0, minor: 11 };

    /// Accepts `0.6`, `0.6.1` and `0.7.0-rc.1`.
    pub fn parse(version: &str) -> Option<Release> {
        let mut numbers = version.split('.');
        let major = numbers.next()?.parse().ok()?;
        let minor = numbers.next()?.parse().ok()?;
        Some(Release { major, minor })
    }

    /// `None` if the client is not Muster's command line or agent.
    pub fn of_user_agent(header: &str) -> Option<Release> {
        header.split(' ').find_map(|product| Release::parse(product.strip_prefix("muster/")?))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_muster_has_a_release() {
        assert_eq!(Release::of_user_agent("muster/0.7.0-rc.1 tonic/0.14.2"), Some(Release::V0_7));
        assert!(Release::of_user_agent("muster/0.10.0") > Some(Release::V0_7));
        assert_eq!(Release::of_user_agent("grpc-go/1.64.1"), None);
        assert_eq!(Release::of_user_agent("muster/"), None);
    }
}
