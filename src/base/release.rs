//! The release of a Muster program. Programs work together if they are at most one release apart.

use std::fmt;

/// Patch releases do not change the interface, and so are equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    /// The release of this program.
    pub fn current() -> Release {
        Release::parse(env!("CARGO_PKG_VERSION")).unwrap_or_default()
    }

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

    /// Whether the two are at most one release apart.
    pub fn works_with(self, other: Release) -> bool {
        self.major == other.major && self.minor.abs_diff(other.minor) <= 1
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
        let candidate = Release::of_user_agent("muster/0.7.0-rc.1 tonic/0.14.2");
        assert_eq!(candidate, Some(Release { major: 0, minor: 7 }));
        assert!(Release::of_user_agent("muster/0.10.0") > candidate);
        assert_eq!(Release::of_user_agent("grpc-go/1.64.1"), None);
        assert_eq!(Release::of_user_agent("muster/"), None);
    }

    #[test]
    fn adjacent_releases_work_together() {
        let own = Release::parse("0.12.0").unwrap();
        for (other, works) in
            [("0.10.9", false), ("0.11.0", true), ("0.13.2", true), ("0.14.0", false)]
        {
            assert_eq!(own.works_with(Release::parse(other).unwrap()), works, "{other}");
        }
    }
}
