//! Activation codes with their three layers.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bolero::check;
use muster_base::license::{Claims, TrustRoot, TrustRoots, issue, keygen, redact};
use muster_fuzz::Mutation;

struct Signed {
    roots: TrustRoots,
    /// In base64.
    codes: Vec<Vec<u8>>,
    /// Decoded: token and signature.
    inner: Vec<Vec<u8>>,
}

static SIGNED: LazyLock<Signed> = LazyLock::new(|| {
    let pair = keygen(2_048).unwrap();
    let roots = TrustRoots::new(vec![TrustRoot::from_pem("fuzz", &pair.public).unwrap()]);
    let claims = [
        r#"{"expiry":"2099-01-31T22:13:42.101Z"}"#,
        r#"{"expiry":"2099-01-31T22:13:42Z","customer":"Acme","max_clusters":3,"grace_days":14}"#,
    ];
    let issue = |claims: &&str| {
        let claims: Claims = Claims::parse(claims).unwrap();
        issue(&pair.private, &claims).unwrap().into_bytes()
    };
    let codes: Vec<Vec<u8>> = claims.iter().map(issue).collect();
    let inner = codes.iter().map(|code| BASE64_STANDARD.decode(code).unwrap()).collect();
    Signed { roots, codes, inner }
});

/// Accepted codes have the signed token. Other parts of a code may be changed.
#[test]
fn activation_codes() {
    let signed = &*SIGNED;
    let genuine: Vec<(Claims, String)> = signed
        .codes
        .iter()
        .map(|code| {
            let code = std::str::from_utf8(code).unwrap();
            let claims = signed.roots.verify_even_if_expired(code).unwrap().claims;
            (claims, signed.roots.inspect(code).unwrap().token)
        })
        .collect();
    check!().with_iterations(6_000).with_type::<(bool, Mutation)>().for_each(|(within, damage)| {
        let text = if *within {
            BASE64_STANDARD.encode(damage.apply(&signed.inner))
        } else {
            String::from_utf8_lossy(&damage.apply(&signed.codes)).into_owned()
        };
        let inspected = signed.roots.inspect(&text);
        drop(redact(&text));
        if let Ok(accepted) = signed.roots.verify_even_if_expired(&text) {
            let said = (accepted.claims, inspected.unwrap().token);
            assert!(genuine.contains(&said), "{text}");
        }
    });
}

#[test]
fn claims() {
    let texts: Vec<Vec<u8>> = [
        r#"{"expiry":"2099-01-31T22:13:42.101Z"}"#,
        r#"{"expiry":"2099-01-31T22:13:42+02:00","customer":"Acme","max_clusters":3,"grace_days":14}"#,
        r#"{"scopes":{"basic":true},"expiry":"1969-12-31T23:59:59.999999999Z"}"#,
        "null",
    ]
    .map(|text| text.as_bytes().to_vec())
    .to_vec();
    check!().with_iterations(20_000).with_type::<Mutation>().for_each(|damage| {
        drop(Claims::parse(&String::from_utf8_lossy(&damage.apply(&texts))));
    });
}
