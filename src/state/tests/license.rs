use expect_test::expect;
use muster_log::License;
use muster_state::{LogTime, State, license, limits};
use prost_types::Timestamp;

use super::{ScriptReplica, check};

#[test]
fn license_expires_after_its_expiry() {
    check(
        "show
         activate code=code-1 expires=100
         at=100 show
         at=101 show",
        &expect![[r#"
            license=NONE enterprise=NONE
            activated until=100
            license=ACTIVE enterprise=NONE
            license=EXPIRED enterprise=NONE
        "#]],
    );
}

#[test]
fn activation_replaces_the_license_even_with_an_expired_one() {
    check(
        "at=10 activate code=code-1 expires=100
         add c1 grpc://c1:1650 secret=s
         activate code=code-2 expires=5
         show
         heartbeat c1/s version=2.11.6",
        &expect![[r#"
            activated until=100
            done
            activated until=5
            license=EXPIRED enterprise=NONE
              c1 at grpc://c1:1650 for "" deployment="" version=unknown auth=false client="" created=10 heartbeat=0
            RECORDED license=Some("code-2")
        "#]],
    );
}

#[test]
fn d07_deleting_all_keeps_the_own_registration() {
    check(
        "activate code=code-1 expires=100
         add localhost grpc://localhost:1653 es secret=s
         activate-enterprise localhost/s
         remove-all
         show
         remove-all
         activate code=code-1 expires=100
         show",
        &expect![[r#"
            activated until=100
            done
            done
            done
            license=NONE enterprise=ACTIVE
            done
            activated until=100
            license=ACTIVE enterprise=ACTIVE
        "#]],
    );
}

#[test]
fn incomplete_licenses_are_rejected() {
    check(
        "activate code=code-1
         activate expires=100
         show",
        &expect![[r#"
            rejected: COMMAND_INCOMPLETE expires
            rejected: FIELD_EMPTY activation_code
            license=NONE enterprise=NONE
        "#]],
    );
}

#[test]
fn encrypted_activation_codes_are_not_stored_in_plaintext() {
    let mut replica = ScriptReplica::default();
    for line in [
        "activate code-sealed=envelope expires=100",
        "add localhost grpc://localhost:1653 es secret=s",
        "activate-enterprise localhost/s",
    ] {
        replica.run_line(line);
    }
    let loaded = State::from_records(replica.state.records()).unwrap();
    assert_eq!(loaded.digest(), replica.state.digest());
    for license in [loaded.licensing().record().unwrap(), loaded.enterprise().license().unwrap()] {
        assert!(license::is_encrypted(license));
        assert_eq!(license.activation_code, "");
        assert_eq!(license.activation_code_sealed, "envelope");
    }
    assert_eq!(
        replica.run_line("activate code=a code-sealed=b expires=100"),
        "rejected: COMMAND_INCOMPLETE activation_code"
    );
    // Without and with a data key.
    assert_eq!(replica.run_line("activate code=a expires=100"), "activated until=100");
    assert_eq!(replica.run_line("activate code-sealed=a expires=100"), "activated until=100");
    let too_long =
        "x".repeat(limits::ACTIVATION_CODE_BYTES_MAX + limits::ENCRYPTION_OVERHEAD_BYTES_MAX + 1);
    assert_eq!(
        replica.run_line(&format!("activate code-sealed={too_long} expires=100")),
        "rejected: FIELD_TOO_LONG activation_code limit=65536"
    );
}

#[test]
fn license_stays_active_in_the_grace_period() {
    check(
        "activate code=a expires=100 grace=1
         add localhost grpc://localhost:1653 es secret=s
         activate-enterprise localhost/s
         at=86500 show
         add c1 grpc://c1:1650 secret=s
         at=86501 show
         add c2 grpc://c2:1650 secret=s",
        &expect![[r#"
            activated until=100
            done
            done
            license=ACTIVE enterprise=ACTIVE
              localhost at grpc://localhost:1653 for "" deployment="" version= auth=false client="" created=0 heartbeat=0 es
            done
            license=EXPIRED enterprise=EXPIRED
              c1 at grpc://c1:1650 for "" deployment="" version=unknown auth=false client="" created=86500 heartbeat=0
              localhost at grpc://localhost:1653 for "" deployment="" version= auth=false client="" created=0 heartbeat=0 es
            rejected: LICENSE_NOT_ACTIVE EXPIRED
        "#]],
    );
}

#[test]
fn grace_period_starts_after_the_expiry() {
    let license = License {
        expires: Some(Timestamp { seconds: 100, nanos: 0 }),
        grace_days: Some(1),
        ..License::default()
    };
    let is_in_grace = |second: u64| license::is_in_grace(&license, LogTime::from_seconds(second));
    assert!(!is_in_grace(100));
    assert!(is_in_grace(101));
    assert!(is_in_grace(86_500));
    assert!(!is_in_grace(86_501));
    let endless = License { grace_days: Some(u32::MAX), ..license };
    assert_eq!(
        license::effective_expiry(&endless).unwrap().seconds,
        253_402_300_799,
        "a year that can be shown"
    );
}
