//! Correctly signed responses that are meant for another login, server or time.

use serde_json::json;

use super::super::request::request_id;
use super::Fixture;
use super::documents::{
    CALLBACK, DAY, IDP, NOW, STATE, assertion, edit, element, response, signed,
};
use crate::connectors::LoginRequirements;

#[tokio::test]
async fn the_response_must_answer_this_request() {
    let (fixture, id) = (Fixture::new(&json!({})), request_id(STATE));
    let in_response_to = format!(" InResponseTo=\"{id}\"");
    for (from, to, reason) in [
        ("urn:example:idp", "urn:other", "issuer: expected urn:example:idp, received urn:other"),
        (CALLBACK, "urn:other", &format!("destination: expected {CALLBACK}, received urn:other")),
        (&id, "_other", &format!("request ID: expected {id}, received _other")),
        (&in_response_to, "", &format!("request ID: expected {id}, received none")),
    ] {
        let xml = edit(&signed(&assertion()), from, to);
        fixture.assert_rejects(&IDP.sign(&xml), reason).await;
        // Values that nobody has signed are not repeated.
        fixture.assert_rejects(&xml, "differs from the assertion's").await;
    }
    let good = signed(&assertion());
    let no_destination = edit(&good, &format!(" Destination=\"{CALLBACK}\""), "");
    fixture.assert_accepts(&no_destination).await;
    fixture.assert_rejects(&IDP.sign(&no_destination), "wrong destination").await;
    fixture.assert_accepts(&edit(&good, element(&good, "saml:Issuer"), "")).await;
}

#[tokio::test]
async fn the_status_of_the_provider_is_shown() {
    let fixture = Fixture::new(&json!({}));
    let failed = "Requester\"><samlp:StatusCode \
                  Value=\"urn:oasis:names:tc:SAML:2.0:status:InvalidNameIDPolicy\"/>\
                  </samlp:StatusCode><samlp:StatusMessage>no\nformat</samlp:StatusMessage>";
    let error = edit(&response(""), "Success\"/>", failed);
    let codes = "status: expected Success, received Requester/InvalidNameIDPolicy";
    fixture.assert_rejects(&IDP.sign(&error), &format!("{codes} (no\\nformat)")).await;
    assert!(fixture.verify(&error).await.unwrap_err().to_string().ends_with(codes));
    let good = signed(&assertion());
    fixture.assert_rejects(&edit(&good, "Success\"/>", failed), codes).await;
    fixture.assert_rejects(&edit(&good, "Success", "call 555"), "received other").await;
    fixture.assert_rejects(&edit(&good, element(&good, "samlp:Status"), ""), "no status").await;
}

#[tokio::test]
async fn the_assertion_must_be_meant_for_this_login() {
    let (fixture, good, id) = (Fixture::new(&json!({})), assertion(), request_id(STATE));
    let part = |name| element(&good, name);
    let restriction = part("saml:AudienceRestriction");
    let foreign = edit(restriction, CALLBACK, "urn:other");
    let audience = format!("audience: expected {CALLBACK}, received urn:other");
    let confirmation = part("saml:SubjectConfirmation");
    let halves = edit(confirmation, CALLBACK, "urn:other") + &edit(confirmation, &id, "_other");
    let (recipient, answer) =
        (format!(" Recipient=\"{CALLBACK}\""), format!(" InResponseTo=\"{id}\""));
    for (from, to, reason) in [
        ("Version=\"2.0\"", "Version=\"3.0\"", "version: expected 2.0, received 3.0"),
        (" ID=\"_a\"", "", "no valid ID"),
        ("\"_a\"", "\"a b\"", "no valid ID"),
        ("urn:example:idp", "urn:other", "issuer: expected urn:example:idp, received urn:other"),
        (part("saml:Issuer"), "", "must have one issuer"),
        (part("saml:Subject"), "", "must have one subject"),
        (part("saml:Subject"), &part("saml:Subject").repeat(2), "must have one subject"),
        ("ann-1", " ", "must have one NameID"),
        ("ann-1", "ann<x/>-1", "must have one NameID"),
        (part("saml:NameID"), &part("saml:NameID").repeat(2), "must have one NameID"),
        ("cm:bearer", "cm:holder-of-key", "no bearer confirmation"),
        (CALLBACK, "urn:other", &format!("recipient: expected {CALLBACK}, received urn:other")),
        (&recipient, "", "wrong recipient"),
        (&id, "_other", &format!("request ID: expected {id}, received _other")),
        (&answer, "", "wrong request ID"),
        (confirmation, &halves, "wrong request ID"),
        (part("saml:Conditions"), "", "one element Conditions"),
        (restriction, "", "wrong audience"),
        (restriction, &foreign, &audience),
        (restriction, &format!("{restriction}{foreign}"), &audience),
        (restriction, &format!("{restriction}<saml:Condition/>"), "received Condition"),
    ] {
        fixture.assert_rejects(&IDP.sign(&response(&edit(&good, from, to))), reason).await;
    }
}

#[tokio::test]
async fn traits_of_real_providers_are_accepted() {
    let (fixture, good) = (Fixture::new(&json!({})), assertion());
    let confirmation = element(&good, "saml:SubjectConfirmation");
    for (from, to) in [
        (element(&good, "saml:AuthnStatement"), ""),
        ("\"_a\"", "\"1a-2b\""),
        (" Recipient", " NotBefore=\"2027-01-15T08:00:00Z\" Address=\"192.0.2.1\" Recipient"),
        ("08:03:00Z", "08:03:00"),
        ("08:03:00Z", "09:03:00.1234567+01:00"),
        ("<saml:Audience>", "<saml:Audience>urn:other</saml:Audience><saml:Audience>\n "),
        ("</saml:Conditions>", "<saml:OneTimeUse/></saml:Conditions>"),
        (confirmation, &(edit(confirmation, CALLBACK, "urn:other") + confirmation)),
    ] {
        fixture.assert_accepts(&signed(&edit(&good, from, to))).await;
    }
}

#[tokio::test]
async fn times_are_checked_with_a_skew() {
    let (fixture, good) = (Fixture::new(&json!({})), assertion());
    let early = "NotBefore: expected at most 2027-01-15T08:01:00Z, received 2027-01-15T08:01:01Z";
    let late = "NotOnOrAfter: expected after 2027-01-15T07:59:00Z, received 2027-01-15T07:59:00Z";
    for (from, to, reason) in [
        ("07:59:50.123Z", "08:01:01Z", early),
        (" Recipient", " NotBefore=\"2027-01-15T08:01:01Z\" Recipient", early),
        ("09:00:00Z", "07:59:00Z", late),
        ("08:03:00Z", "07:59:00Z", late),
        ("08:00:00Z", "08:01:01Z", "IssueInstant: expected at most 2027-01-15T08:01:00Z"),
        ("08:00:00Z", "07:54:00Z", "IssueInstant: expected after 2027-01-15T07:54:00Z"),
        (" AuthnInstant", " SessionNotOnOrAfter=\"2027-01-15T07:59:00Z\" AuthnInstant", "Session"),
        (" NotOnOrAfter=\"2027-01-15T08:03:00Z\"", "", "has no NotOnOrAfter"),
        (" IssueInstant=\"2027-01-15T08:00:00Z\"", "", "has no IssueInstant"),
        ("09:00:00Z", "never", "invalid format"),
    ] {
        fixture.assert_rejects(&signed(&edit(&good, from, to)), reason).await;
    }
    let xml = signed(&good);
    for (skew, first, last) in [("", NOW - 60, NOW + 239), ("0s", NOW, NOW + 179)] {
        let fixture = Fixture::new(&json!({"clockSkew": skew}));
        for (now, is_valid) in [(first - 1, false), (first, true), (last, true), (last + 1, false)]
        {
            fixture.set_time(now);
            assert_eq!(fixture.verify(&xml).await.is_ok(), is_valid, "{skew} {now}");
        }
    }
}

#[tokio::test]
async fn no_assertion_outlives_the_record_of_its_use() {
    let fixture = Fixture::new(&json!({"clockSkew": "5m"}));
    let xml = signed(&edit(&assertion(), "08:03:00Z", "23:00:00Z"));
    let first = NOW - 300;
    let forgotten = first + muster_state::limits::CODE_RETENTION.as_secs();
    for (now, is_valid) in [(first - 1, false), (first, true), (forgotten, false)] {
        fixture.set_time(now);
        assert_eq!(fixture.verify(&xml).await.is_ok(), is_valid, "{now}");
    }
}

#[tokio::test]
async fn the_id_for_single_use_is_that_of_the_assertion() {
    let fixture = Fixture::new(&json!({}));
    let id = async |xml: String| fixture.verify(&xml).await.unwrap().id;
    let first = id(signed(&assertion())).await;
    assert_eq!(id(edit(&signed(&assertion()), "\"_r\"", "\"_other\"")).await, first);
    assert_ne!(id(signed(&edit(&assertion(), "\"_a\"", "\"_b\""))).await, first);
}

#[tokio::test]
async fn refreshes_end_with_the_session_or_after_a_day() {
    let bounded = " SessionNotOnOrAfter=\"2027-01-15T09:00:00Z\" AuthnInstant";
    for (session, end) in [(bounded, Some(NOW + 3600)), (" AuthnInstant", None)] {
        let fixture = Fixture::new(&json!({}));
        let xml = signed(&edit(&assertion(), " AuthnInstant", session));
        let verified = fixture.verify(&xml).await.unwrap();
        assert_eq!(verified.session_expires_at, end);
        assert_eq!(verified.identity.authenticated_at, Some(NOW - 3600));
        let end = end.unwrap_or(NOW + DAY);
        for (now, expected) in [(end - 1, Some(verified.identity.clone())), (end, None)] {
            fixture.set_time(now);
            let known = verified.identity.clone();
            let refreshed = fixture.connector.refresh(known, LoginRequirements::default()).await;
            assert_eq!(refreshed, Ok(expected));
        }
    }
}

#[tokio::test]
async fn requested_formats_and_contexts_are_enforced() {
    let good = assertion();
    let format = " Format=\"urn:oasis:names:tc:SAML:2.0:nameid-format:persistent\"";
    let address = Fixture::new(&json!({"nameIDPolicyFormat": "emailAddress"}));
    address.assert_rejects(&signed(&good), "wrong NameID format").await;
    address.assert_accepts(&signed(&edit(&good, format, ""))).await;
    for format in ["persistent", "unspecified"] {
        Fixture::new(&json!({"nameIDPolicyFormat": format})).assert_accepts(&signed(&good)).await;
    }
    let strong = Fixture::new(&json!({"requireAuthnContext": ["urn:mfa", "urn:card"]}));
    let reason = "expected urn:mfa or urn:card, received urn:password";
    strong.assert_rejects(&signed(&good), reason).await;
    let without = edit(&good, element(&good, "saml:AuthnStatement"), "");
    strong.assert_rejects(&signed(&without), "received none").await;
    strong.assert_accepts(&signed(&edit(&good, "urn:password", "urn:card"))).await;
}
