//! Where backups are stored.

use std::path::PathBuf;
use std::str::FromStr;
use std::{env, fmt};

use object_store::path::Path as ObjectPath;

use super::cloud::Cloud;

const FORMS: &str = "must be a directory or s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX; \
     environment variables name the server";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    Folder(PathBuf),
    Bucket { cloud: Cloud, bucket: String, prefix: ObjectPath },
}

impl FromStr for Destination {
    type Err = &'static str;

    /// Errors do not contain the text, which may have credentials by mistake.
    fn from_str(text: &str) -> Result<Destination, &'static str> {
        let (scheme, rest) = text.trim().split_once(':').unwrap_or_default();
        let cloud = Cloud::ALL.into_iter().find(|it| it.scheme().eq_ignore_ascii_case(scheme));
        let Some(cloud) = cloud else { return folder(text).map(Destination::Folder) };
        let rest = rest.strip_prefix("//").ok_or(FORMS)?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ['.', '-', '_'].contains(&c);
        if bucket.is_empty() || !bucket.chars().all(is_allowed) {
            return Err(
                "has an invalid bucket name; set the server and credentials in environment \
                 variables",
            );
        }
        if cloud == Cloud::Azure && (bucket.contains('.') || prefix.contains('?')) {
            return Err("must be az://CONTAINER/PREFIX; AZURE_STORAGE_ACCOUNT names the account, \
                        and AZURE_STORAGE_SAS_TOKEN holds a shared access signature");
        }
        let prefix = ObjectPath::parse(prefix).map_err(|_| "has an invalid prefix")?;
        Ok(Destination::Bucket { cloud, bucket: bucket.to_owned(), prefix })
    }
}

/// No shell expands `~` in a file, in quotes or after `--to=`.
fn folder(text: &str) -> Result<PathBuf, &'static str> {
    if text.is_empty() || text.contains("://") {
        return Err(FORMS);
    }
    let path = PathBuf::from(text);
    let Ok(below) = path.strip_prefix("~") else { return Ok(path) };
    let home = env::home_dir().ok_or("starts with ~, but there is no home directory")?;
    Ok(home.join(below))
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Folder(path) => write!(f, "{}", path.display()),
            Destination::Bucket { cloud, bucket, prefix } => {
                write!(f, "{}://{bucket}/{prefix}", cloud.scheme())
            }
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
            ("~old/a:b", "~old/a:b"),
            ("s3://bucket", "s3://bucket/"),
            ("s3://bucket/a/b/", "s3://bucket/a/b"),
            ("GS://my.bucket/a\n", "gs://my.bucket/a"),
            ("az://container/a", "az://container/a"),
        ] {
            assert_eq!(text.parse::<Destination>().unwrap().to_string(), shown);
        }
        for text in ["", "s3:/b", "s3://", "s3://key:secret@b/a", "s3://b/a/../c", "gcs://b"] {
            assert!(text.parse::<Destination>().is_err(), "{text}");
        }
        for text in ["gs:b", "az://a.blob.example/c", "az://c/a?sig=x", "https://a.example/c"] {
            assert!(text.parse::<Destination>().is_err(), "{text}");
        }
    }
}
