//! Explains the errors of all stores.

use std::error::Error as _;

use muster_base::secrets::redact;

use super::element;

/// In the responses of the services to the deletion of a protected object.
const PROTECTION_WORDS: [&str; 6] =
    ["objectlock", "worm", "retention", "immutable", "legalhold", "activehold"];

/// In the responses of S3-compatible servers and of Azure to an upload for which there is no room.
const FULL_WORDS: [&str; 5] =
    ["quotaexceeded", "storagefull", "insufficientstorage", "capexceeded", "sizelimitreached"];

/// One line with the root cause, and without credentials.
pub(crate) fn explain(error: &object_store::Error) -> String {
    let mut text = error.to_string();
    let root = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    if let Some(root) = root.map(ToString::to_string).filter(|root| !text.contains(root)) {
        text = format!("{text}: {root}");
    }
    let text = without_error_document(&text);
    let text = redact::url_credentials(&text).split_whitespace().collect::<Vec<_>>().join(" ");
    failed_request(&text).unwrap_or(text)
}

/// Shortens the text of `object_store` for a failed request to its method, URL and result.
fn failed_request(text: &str) -> Option<String> {
    let (before, result) = text.split_once(" - ")?;
    let (purpose, request) = before.rsplit_once("Error performing ")?;
    let (request, attempts) = request.split_once(" in ")?;
    let request = request.split('?').next()?.trim_end_matches(" REDACTED");
    let purpose = if purpose.contains("token request") { "cannot get a token: " } else { "" };
    let repeated = if attempts.contains("retries") { " after retries" } else { "" };
    let result = result.trim_start_matches("Server returned non-2xx status code: ");
    let result = result.trim_start_matches("HTTP error: ").trim_end_matches(':');
    Some(format!("{purpose}{request} failed{repeated}: {result}"))
}

/// Like [`explain`], with the remedy if the server lacks a feature of uploads.
pub(crate) fn explain_upload(error: &object_store::Error) -> String {
    const NO_CHECKSUM: &str = "set AWS_REQUEST_CHECKSUM_CALCULATION=when_required";
    let text = explain(error);
    let words = plain_words(&text);
    if words.contains("x-amz-checksum") {
        format!("{text}; if the server does not support checksums, {NO_CHECKSUM}")
    } else if words.contains("notimplemented") {
        format!(
            "{text}; the server must support multipart uploads; if it only lacks checksums, {NO_CHECKSUM}"
        )
    } else {
        text
    }
}

/// Whether a lock, a hold or an immutability policy is the reason in an explanation. `object_store`
/// has no kind of error for that.
pub(crate) fn is_protection(explanation: &str) -> bool {
    let words = plain_words(explanation);
    PROTECTION_WORDS.iter().any(|word| words.contains(word))
}

/// Whether a quota or a full disk is the reason in an explanation.
pub(crate) fn is_full(explanation: &str) -> bool {
    let words = plain_words(explanation);
    FULL_WORDS.iter().any(|word| words.contains(word))
}

/// In lower case and without spaces. URLs, paths and the names of users and buckets are left out,
/// because they may contain any word.
fn plain_words(explanation: &str) -> String {
    let is_name =
        |word: &str| word.contains(['/', '@', '"', '\'', '&']) || word.starts_with("arn:");
    explanation.split(' ').filter(|word| !is_name(word)).collect::<String>().to_lowercase()
}

/// Replaces the XML document in the text of an error by its code and message. The other elements can
/// repeat the request, including its session token.
fn without_error_document(text: &str) -> String {
    let Some((before, document)) = text.split_once('<') else { return text.to_owned() };
    // Azure continues its message with the ID and time of the request.
    let first_line = |name| element(document, name)?.lines().next();
    let parts: Vec<&str> = ["Code", "Message"].into_iter().filter_map(first_line).collect();
    format!("{}{}", before.trim_end_matches('\u{feff}'), parts.join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_do_not_repeat_the_request() {
        let text = "403 Forbidden: <?xml version=\"1.0\"?>\n<Error><Code>SignatureDoesNotMatch</Code>\
                    <Message>Check your key.</Message>\
                    <CanonicalRequest>x-amz-security-token:planted</CanonicalRequest></Error>";
        let expected = "403 Forbidden: SignatureDoesNotMatch: Check your key.";
        assert_eq!(without_error_document(text), expected);
    }

    #[test]
    fn a_failed_request_is_named_with_its_result() {
        for (text, expected) in [
            (
                "Generic S3 error: Error performing list request: Error performing GET \
                 http://h/b?(secret) in 3ms - Server returned non-2xx status code: 404 Not Found:",
                Some("GET http://h/b failed: 404 Not Found"),
            ),
            (
                "Error performing token request: Error performing POST REDACTED in 1s, after 2 \
                 retries, max_retries: 2, retry_timeout: 15s - HTTP error: refused - really",
                Some("cannot get a token: POST failed after retries: refused - really"),
            ),
            ("Unable to open file a - b", None),
        ] {
            assert_eq!(failed_request(text).as_deref(), expected);
        }
    }

    #[test]
    fn a_full_bucket_is_told_apart_from_other_refusals() {
        let refused =
            |response| is_full(&format!("PUT https://h/storagefull/a failed: {response}"));
        assert!(refused("400 Bad Request: XMinioAdminBucketQuotaExceeded: Bucket quota exceeded"));
        assert!(refused("507 Insufficient Storage"));
        assert!(refused("403 Forbidden: QuotaExceeded"));
        assert!(refused("403 Forbidden: AccessDenied: Cannot upload files, storage cap exceeded."));
        assert!(!refused("403 Forbidden: AccessDenied: Access Denied"));
    }

    #[test]
    fn protection_is_told_apart_from_a_missing_permission() {
        let refused = |response| {
            is_protection(&format!("DELETE https://h/immutable/a - status code: {response}"))
        };
        assert!(refused("403 Forbidden: AccessDenied: object protected by object lock."));
        assert!(refused("403 Forbidden: RetentionPolicyNotMet: Object is subject to a policy."));
        assert!(is_protection("key a/b: not permitted as the blob is immutable. (code: 409)"));
        assert!(!refused("403 Forbidden: AccessDenied: Access Denied"));
        assert!(!refused(
            "403 Forbidden: AccessDenied: no s3:DeleteObject on \"arn:aws:s3:::worm\""
        ));
    }
}
