//! The `AWS_*` variables.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};

use super::variables::{Variables, endpoint};

/// The first one that is set counts.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];

pub(super) fn builder(bucket: &str, variables: &Variables) -> Result<AmazonS3Builder, String> {
    // Not all compatible servers implement the request that deletes several objects.
    let mut builder = AmazonS3Builder::new().with_config(Key::DisableBulkDelete, "true");
    // Buckets with Object Lock require a checksum. This one is the default of AWS's command line, and some
    // stores refuse SHA-256 for parts.
    let calculation = variables.get("AWS_REQUEST_CHECKSUM_CALCULATION").unwrap_or_default();
    if !calculation.eq_ignore_ascii_case("when_required") {
        builder = builder.with_checksum_algorithm(Checksum::CRC64NVME);
    }
    // `object_store` ignores a key without the kind of encryption.
    if let Some(key) = variables.get("AWS_SSE_KMS_KEY_ID") {
        builder = builder.with_sse_kms_encryption(key);
    }
    for (key, value) in variables.options("")? {
        builder = builder.with_config(key, value);
    }
    if let Some((name, url)) = ENDPOINTS.iter().find_map(|it| Some((it, variables.get(it)?))) {
        builder = builder.with_endpoint(endpoint(name, url)?);
    }
    if variables.get("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() {
        variables.require_https("AWS_ENDPOINT_URL_STS")?;
    }
    Ok(with_chinese_endpoints(builder, bucket).with_bucket_name(bucket))
}

/// The regions in China have another domain, which `object_store` does not know.
fn with_chinese_endpoints(mut builder: AmazonS3Builder, bucket: &str) -> AmazonS3Builder {
    let region = builder.get_config_value(&Key::Region).filter(|it| it.starts_with("cn-"));
    let Some(region) = region else { return builder };
    let style = builder.get_config_value(&Key::VirtualHostedStyleRequest).unwrap_or_default();
    let is_virtual = ["1", "true", "on", "yes", "y"].contains(&style.to_lowercase().as_str());
    let s3 = if is_virtual { format!("{bucket}.s3") } else { "s3".to_owned() };
    for (key, service) in [(Key::Endpoint, s3.as_str()), (Key::StsEndpoint, "sts")] {
        if builder.get_config_value(&key).is_none() {
            builder =
                builder.with_config(key, format!("https://{service}.{region}.amazonaws.com.cn"));
        }
    }
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No client is built.
    fn value(key: &str, variables: &[(&str, &str)]) -> Result<Option<String>, String> {
        let builder = builder("b", &Variables::new("AWS_", variables.iter().copied()))?;
        Ok(builder.get_config_value(&key.parse().unwrap()))
    }

    #[test]
    fn regions_in_china_have_their_own_domain() {
        let china = ("AWS_REGION", "cn-north-1");
        let virtual_hosts = ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "True");
        for (key, variables, expected) in [
            ("endpoint", &[china][..], Some("https://s3.cn-north-1.amazonaws.com.cn")),
            ("endpoint_url_sts", &[china], Some("https://sts.cn-north-1.amazonaws.com.cn")),
            ("endpoint", &[china, virtual_hosts], Some("https://b.s3.cn-north-1.amazonaws.com.cn")),
            ("endpoint", &[china, ("AWS_ENDPOINT_URL", "http://h/\n")], Some("http://h")),
            ("endpoint", &[china, ("AWS_ENDPOINT", "http://h")], Some("http://h")),
            ("endpoint", &[china, ("AWS_ENDPOINT_URL_S3", "http://h")], Some("http://h")),
            ("endpoint", &[("AWS_REGION", "eu-west-1")], None),
        ] {
            assert_eq!(value(key, variables).unwrap().as_deref(), expected);
        }
    }

    #[test]
    fn the_token_of_a_workload_is_not_sent_in_plaintext() {
        let sts = |url, allow| {
            let file = ("AWS_WEB_IDENTITY_TOKEN_FILE", "token");
            value("region", &[file, ("AWS_ENDPOINT_URL_STS", url), ("AWS_ALLOW_HTTP", allow)])
        };
        assert!(sts("http://sts.example", "").unwrap_err().contains("in plaintext"));
        sts("http://sts.example", "true").unwrap();
        sts("https://sts.example", "").unwrap();
        sts("http://[::1]:9000", "").unwrap();
    }

    #[test]
    fn values_that_would_break_a_url_are_named() {
        for variable in [("AWS_REGION", "\"eu west\""), ("AWS_ENDPOINT_URL", "http://a:planted@h")]
        {
            let error = value("region", &[variable]).unwrap_err();
            assert!(error.starts_with(variable.0) && !error.contains(variable.1), "{error}");
        }
    }
}
