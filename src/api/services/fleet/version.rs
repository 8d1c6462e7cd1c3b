//! The order of versions of Pachyderm.

/// The numbers of a version, in their order: `2.9` is before `2.11`, which equals `2.11.0`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(Vec<u64>);

impl Version {
    /// Ignores a leading `v`, and a suffix such as `-rc.1`.
    pub(super) fn parse(text: &str) -> Option<Version> {
        let release = text.strip_prefix('v').unwrap_or(text).split(['-', '+']).next()?;
        let mut numbers: Vec<u64> =
            release.split('.').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        while numbers.last() == Some(&0) {
            numbers.pop();
        }
        Some(Version(numbers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        let version = |text| Version::parse(text).unwrap();
        let ordered = ["1.13.4", "2", "2.0.1", "2.9.12", "v2.10", "2.11.0-rc.1", "2.11.6", "10.0"];
        assert!(ordered.map(version).is_sorted_by(|a, b| a < b));
        assert_eq!(version("2.11"), version("2.11.0+abc"));
        for invalid in ["", "latest", "<2.11", "2.", "2.x", "-1"] {
            assert_eq!(Version::parse(invalid), None, "{invalid}");
        }
    }
}
