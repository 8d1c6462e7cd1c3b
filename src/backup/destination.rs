//! Where backups are stored.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use object_store::path::Path as ObjectPath;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    Folder(PathBuf),
    S3 { bucket: String, prefix: ObjectPath },
}

impl FromStr for Destination {
    type Err = &'static str;

    /// Errors do not contain the text, which may have credentials by mistake.
    fn from_str(text: &str) -> Result<Destination, &'static str> {
        let Some((scheme, rest)) = text.split_once("://") else {
            if text.is_empty() || text.starts_with("s3:") {
                return Err("must be a folder or s3://BUCKET/PREFIX");
            }
            return Ok(Destination::Folder(text.into()));
        };
        if scheme != "s3" {
            return Err(
                "must be a folder or s3://BUCKET/PREFIX; AWS_ENDPOINT_URL names the server",
            );
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ['.', '-', '_'].contains(&c);
        if bucket.is_empty() || !bucket.chars().all(is_allowed) {
            return Err("has an invalid bucket name; server and credentials are AWS_* variables");
        }
        let prefix = ObjectPath::parse(prefix).map_err(|_| "has an invalid prefix")?;
        Ok(Destination::S3 { bucket: bucket.to_owned(), prefix })
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Folder(path) => write!(f, "{}", path.display()),
            Destination::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_and_buckets_are_accepted() {
        for (text, shown) in [
            ("/var/backups", "/var/backups"),
            ("s3://bucket", "s3://bucket/"),
            ("s3://bucket/a/b/", "s3://bucket/a/b"),
        ] {
            assert_eq!(text.parse::<Destination>().unwrap().to_string(), shown);
        }
        for text in ["", "s3:/b", "s3://", "s3://key:secret@b/a", "s3://b/a/../c", "gs://b"] {
            assert!(text.parse::<Destination>().is_err(), "{text}");
        }
    }
}
