//! Removes foreign objects from the listing of a bucket. `object_store` rejects the whole listing if
//! one name has a control character or an empty segment, such as `Icon\r` or `a//`.

use super::element;
use crate::store::is_own_file;

/// Objects and folders, in S3 and Google Cloud Storage, and in Azure.
const ENTRIES: [&str; 4] = ["Contents", "CommonPrefixes", "Blob", "BlobPrefix"];
const ROOTS: [&str; 2] = ["ListBucketResult", "EnumerationResults"];

pub(super) fn is_listing(query: &str) -> bool {
    query.split('&').any(|pair| ["list-type=2", "comp=list"].contains(&pair))
}

/// `None` for another document, such as the page of a web console or the list of all buckets.
/// `object_store` would take it for an empty bucket, beside which an empty group may start.
pub(super) fn only_backups(listing: &str) -> Option<String> {
    ROOTS.iter().find(|root| listing.contains(*root))?;
    let kept = ENTRIES.iter().fold(listing.to_owned(), |listing, tag| {
        let start = format!("<{tag}>");
        let end = format!("</{tag}>");
        let mut kept = String::new();
        let mut rest = listing.as_str();
        while let Some((before, after)) = rest.split_once(&start)
            && let Some((entry, after)) = after.split_once(&end)
        {
            kept.push_str(before);
            let path = element(entry, "Key").or_else(|| element(entry, "Name"));
            if path.and_then(|path| path.rsplit('/').next().map(is_own_file)) == Some(true) {
                kept.extend([&start, entry, &end]);
            }
            rest = after;
        }
        kept + rest
    });
    Some(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_and_the_token_of_the_next_page_stay() {
        let name = "muster-20300131T020000Z-00000000000000ab.snap";
        let backup = format!("<Contents><Key>a/{name}</Key><Size>1</Size></Contents>");
        let next = "<NextContinuationToken>t</NextContinuationToken>";
        let listing = format!(
            "<ListBucketResult><Contents><Key>a/{name}&#13;</Key></Contents>{backup}{next}\
             <CommonPrefixes><Prefix>a//</Prefix></CommonPrefixes>"
        );
        assert_eq!(only_backups(&listing).unwrap(), format!("<ListBucketResult>{backup}{next}"));
    }
}
