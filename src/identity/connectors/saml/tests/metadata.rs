//! The metadata of the identity provider: its variants, its refresh, and its certificates.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use x509_parser::public_key::PublicKey;

use super::super::metadata::MetadataReader;
use super::super::xml::METADATA;
use super::documents::{
    CALLBACK, DAY, IDP, NOW, OTHER, OWN, assertion, edit, element, metadata, own_key, response,
    signed,
};
use super::{Fixture, merge};

const INVALID: &str = "the signature is invalid";

fn entities(content: &str) -> String {
    format!("<EntitiesDescriptor xmlns=\"{METADATA}\">{content}</EntitiesDescriptor>")
}

fn by_other() -> String {
    response(&OTHER.sign(&assertion()))
}

#[tokio::test]
async fn variants_of_metadata_are_read() {
    let good = metadata(&[&IDP]);
    let (_, certificate) = x509_parser::parse_x509_certificate(&IDP.key.x509_chain[0]).unwrap();
    let Ok(PublicKey::RSA(rsa)) = certificate.public_key().parsed() else { panic!("not RSA") };
    let key_value = format!(
        "<ds:KeyValue><ds:RSAKeyValue><ds:Modulus>{}</ds:Modulus><ds:Exponent>AQAB</ds:Exponent>\
         </ds:RSAKeyValue></ds:KeyValue>",
        BASE64_STANDARD.encode(&rsa.modulus[1..])
    );
    let stranger = edit(&metadata(&[&OTHER]), "urn:example:idp", "urn:other");
    let foreign_role = format!(
        "<md:RoleDescriptor>{}</md:RoleDescriptor><md:IDPSSO",
        element(&stranger, "md:KeyDescriptor")
    );
    let two_keys = metadata(&[&OTHER, &IDP]);
    for text in [
        format!("\u{feff}<?xml version=\"1.0\" encoding=\"utf-8\"?><!-- a -->{good}"),
        edit(&good, "<ds:X509Certificate>", "<ds:X509Certificate>\n  <!-- b -->"),
        edit(&good, &IDP.certificate_base64(), &IDP.certificate_pem),
        edit(&good, " use=\"signing\"", ""),
        edit(&good, element(&good, "ds:X509Data"), &key_value),
        edit(&good, "<md:IDPSSO", &foreign_role),
        edit(&two_keys, "\"signing\"", "\"encryption\""),
        edit(&two_keys, &OTHER.certificate_base64(), "AAAA"),
        entities(&entities(&format!("{stranger}{good}"))),
    ] {
        let fixture = Fixture::new(&json!({"metadata": text, "ssoIssuer": "urn:example:idp"}));
        fixture.assert_accepts(&signed(&assertion())).await;
        fixture.assert_rejects(&by_other(), INVALID).await;
    }
}

#[test]
fn latin1_must_be_declared() {
    let reader = MetadataReader { entity_id: String::new(), signers: vec![], allows_sha1: false };
    let read = |encoding: &str| {
        let xml = edit(&metadata(&[&IDP]), "urn:example:idp", "urn:zürich");
        let text = format!("<?xml version=\"1.0\" encoding=\"{encoding}\"?>{xml}");
        let bytes: Vec<u8> = text.chars().map(|c| u8::try_from(c).unwrap()).collect();
        reader.read(&bytes, NOW).map(|provider| provider.entity_id.unwrap())
    };
    assert_eq!(read("ISO-8859-1").as_deref(), Ok("urn:zürich"));
    assert_eq!(read("UTF-8").unwrap_err(), "it is not text in UTF-8, UTF-16 or ISO-8859-1");
}

#[test]
fn unusable_metadata_is_rejected_with_the_reason() {
    let good = metadata(&[&IDP]);
    for (config, reason) in [
        (json!({"metadata": "<html/>"}), "no identity provider"),
        (json!({"metadata": format!("<!DOCTYPE x>{good}")}), "has a DTD"),
        (json!({"metadata": edit(&good, "2.0:protocol", "1.1:protocol")}), "no identity provider"),
        (json!({"metadata": metadata(&[])}), "no signing key"),
        (json!({"metadata": metadata(&[&*IDP; 17])}), "more than 16"),
        (json!({"metadata": edit(&good, "urn:example:idp", "")}), "no entityID"),
        (json!({"metadata": entities(&good.repeat(2))}), "several providers: set ssoIssuer"),
        (json!({"metadata": good, "ssoIssuer": "urn:other"}), "ssoIssuer is not the entityID"),
    ] {
        let error = Fixture::from_config(&config).err().map(|it| it.to_string());
        assert!(error.as_ref().is_some_and(|it| it.contains(reason)), "{reason}: {error:?}");
    }
}

/// The status and the body of the responses, and the number of requests.
type Served = Arc<Mutex<(u16, String, usize)>>;

async fn serve(body: String, more: &Value) -> (Fixture, Served) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/metadata", listener.local_addr().unwrap());
    let served = Arc::new(Mutex::new((200, body, 0)));
    let shared = Arc::clone(&served);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(&mut stream).lines();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            shared.lock().2 += 1;
            let (status, body, _) = shared.lock().clone();
            let head = format!("connection: close\r\ncontent-length: {}", body.len());
            let response = format!("HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}");
            // The client does not read a body that is too large.
            stream.write_all(response.as_bytes()).await.unwrap_or_default();
        }
    });
    (Fixture::from_config(&merge(json!({"metadataURL": url}), more)).unwrap(), served)
}

async fn check_error(fixture: &Fixture) -> String {
    let report = fixture.connector.check(Some(CALLBACK), None).await;
    report.steps.into_iter().find_map(|it| it.error).map_or_default(|it| it.to_string())
}

#[tokio::test]
async fn new_keys_work_at_once_and_withdrawn_ones_end() {
    let (fixture, served) = serve(metadata(&[&IDP]), &json!({"clockSkew": "5m"})).await;
    let (old, new) = (signed(&assertion()), by_other());
    fixture.set_time(NOW - 300);
    fixture.assert_accepts(&old).await;
    fixture.assert_accepts(&old).await;
    assert_eq!(served.lock().2, 1);
    for _ in 0..3 {
        fixture.assert_rejects(&new, INVALID).await;
    }
    assert_eq!(served.lock().2, 2, "strangers cannot cause a request with each response");

    served.lock().1 = metadata(&[&IDP, &OTHER]);
    fixture.set_time(NOW - 290);
    fixture.assert_accepts(&new).await;
    served.lock().1 = metadata(&[&OTHER]);
    fixture.set_time(NOW + 309);
    fixture.assert_accepts(&old).await;
    fixture.set_time(NOW + 310);
    fixture.assert_rejects(&old, INVALID).await;
    fixture.assert_accepts(&new).await;
}

#[tokio::test]
async fn the_last_good_metadata_outlasts_failures() {
    let (fixture, served) = serve(String::new(), &json!({})).await;
    let xml = signed(&assertion());
    served.lock().0 = 503;
    fixture.assert_rejects(&xml, "the request for metadataURL failed").await;
    *served.lock() = (200, metadata(&[&IDP]), 0);
    fixture.set_time(NOW + 2);
    fixture.assert_accepts(&xml).await;
    for (status, body, reason) in [
        (503, String::new(), "unavailable"),
        (404, String::new(), "404"),
        (302, String::new(), "use the URL that it redirects to"),
        (200, "<html/>".to_owned(), "no identity provider"),
        (200, metadata(&[&OTHER]) + &" ".repeat(2 << 20), "metadataURL: "),
    ] {
        *served.lock() = (status, body, 0);
        let error = check_error(&fixture).await;
        assert!(error.contains(reason), "{reason}: {error}");
        fixture.assert_accepts(&xml).await;
    }
}

#[tokio::test]
async fn with_a_pinned_certificate_metadata_must_be_signed_and_current() {
    let good = metadata(&[&IDP]);
    let until = |time: &str| edit(&good, " entityID", &format!(" validUntil=\"{time}\" entityID"));
    let pinned = json!({"metadataCertificate": OWN.certificate_pem});
    let (fixture, served) = serve(OWN.sign(&until("2027-01-16T00:00:00Z")), &pinned).await;
    fixture.assert_accepts(&signed(&assertion())).await;
    let unsigned = "no valid signature of metadataCertificate";
    for (body, reason) in [
        (good.clone(), unsigned),
        (IDP.sign(&good), unsigned),
        (edit(&OWN.sign(&good), &IDP.certificate_base64(), &OTHER.certificate_base64()), unsigned),
        (entities(&OWN.sign(&good)), unsigned),
        (OWN.sign(&until("2027-01-15T08:00:00Z")), "validUntil has passed"),
    ] {
        served.lock().1 = body;
        let error = check_error(&fixture).await;
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[tokio::test]
async fn a_file_is_read_again_and_its_errors_tell_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("idp.xml");
    let fixture = Fixture::from_config(&json!({"metadataFile": path})).unwrap();
    let missing = check_error(&fixture).await;
    assert!(missing.contains("metadataFile cannot be read"), "{missing}");
    std::fs::write(&path, "<private/>").unwrap();
    assert_eq!(check_error(&fixture).await, missing);
    std::fs::write(&path, metadata(&[&IDP])).unwrap();
    assert_eq!(check_error(&fixture).await, "");
    fixture.assert_accepts(&signed(&assertion())).await;
    std::fs::write(&path, metadata(&[&OTHER])).unwrap();
    fixture.assert_accepts(&by_other()).await;
}

#[tokio::test]
async fn browsers_are_sent_only_to_http_urls() {
    let text = metadata(&[&IDP]).replace("https://idp.example", "javascript:alert(1)//");
    let error = check_error(&Fixture::new(&json!({"metadata": text}))).await;
    assert!(error.contains("no SingleSignOnService"), "{error}");
}

#[tokio::test]
async fn a_check_warns_of_the_certificate_that_has_no_successor() {
    let two_keys = json!({"metadata": metadata(&[&IDP, &OTHER])});
    for (config, days, name) in [
        (json!({}), 100, "the provider's last signing certificate"),
        (two_keys.clone(), 400, "the provider's last signing certificate"),
        (merge(two_keys, &own_key()), 200, "the connector's certificate"),
    ] {
        let (fixture, end) = (Fixture::new(&config), NOW + days * DAY);
        for (now, verb) in [(end - 30 * DAY, ""), (end - DAY, "expires"), (end + 1, "expired")] {
            fixture.set_time(now);
            let report = fixture.connector.check(Some(CALLBACK), None).await;
            assert_eq!(report.certificate_expires_at, Some(end));
            let warnings = report.warnings.concat();
            assert_eq!(warnings.is_empty(), verb.is_empty(), "{warnings}");
            assert!(verb.is_empty() || warnings.starts_with(&format!("{name} {verb} at 20")));
        }
    }
}
