//! Enrollments for one-time codes. In the scripts, the first word after the verb names the login.

use expect_test::expect;
use muster_log::command::Kind;
use muster_log::{
    EnrollTotp, Grant, Person, RecordTotpAttempt, ReencryptTotp, ResetTotp, RestoreCause,
    TotpAttempt, TotpEnrollment,
};
use muster_state::restore::{INDEX_MARGIN, RestoreOptions};
use muster_state::{LogTime, level};

use super::ScriptLine;
use super::grants::{check, check_at_level, prepared_replica};

impl ScriptLine<'_> {
    pub(super) fn totp_command(&self, verb: &str) -> Option<Kind> {
        let secret_sealed = self.text("key").into_bytes().into();
        Some(match verb {
            "totp-enroll" => {
                Kind::EnrollTotp(EnrollTotp { attempt: Some(self.totp_attempt()), secret_sealed })
            }
            "totp" => Kind::RecordTotpAttempt(RecordTotpAttempt {
                attempt: Some(self.totp_attempt()),
                enrollment_id: self.text("of"),
            }),
            "totp-reset" => Kind::ResetTotp(ResetTotp { user: self.word(1) }),
            "totp-reencrypt" => Kind::ReencryptTotp(ReencryptTotp {
                enrollments: vec![TotpEnrollment {
                    id: self.word(1),
                    secret_sealed,
                    ..<_>::default()
                }],
            }),
            _ => return None,
        })
    }

    fn totp_attempt(&self) -> TotpAttempt {
        let value = |key, default| self.values.get(key).copied().unwrap_or(default).to_owned();
        let person = Person {
            user_id: value("uid", "ann"),
            email: value("mail", "ann@x"),
            other_names: vec![self.text("alias")],
            ..Person::default()
        };
        TotpAttempt {
            login: Some(Grant {
                connector_id: value("by", "ldap"),
                person: Some(person),
                ..<_>::default()
            }),
            login_id: self.word(1),
            password_checked_us: self.number("password").map_or(u64::MAX, |at| at * 1_000_000),
            step: self.number("step"),
        }
    }
}

#[test]
fn a_code_works_once_and_wrong_ones_block_for_ever_longer() {
    check(
        "at=10 totp-enroll a key=k step=5
         totp-enroll a key=k step=5
         totp b of=a step=5
         totp b of=a step=7
         totp b of=a step=7
         totp c of=a step=6
         totp c of=a
         totp c of=a
         totp c of=a
         totp d of=a
         at=100 totp e of=a
         totp e of=a
         at=159 totp e of=a step=8
         at=161 totp e of=a
         at=280 totp e of=a step=8
         at=282 totp e of=a step=8
         totp f of=a
         totp f of=a step=9",
        &expect![[r#"
            done
            done
            rejected: TOTP_USED
            done
            done
            rejected: TOTP_USED
            done
            done
            done
            done
            done
            rejected: TOTP_BLOCKED
            rejected: TOTP_BLOCKED
            done
            rejected: TOTP_BLOCKED
            done
            done
            done
        "#]],
    );
}

#[test]
fn only_a_reset_allows_a_second_enrollment() {
    let mut replica = prepared_replica(level::NEWEST);
    assert_eq!(replica.run_line("at=10 totp-enroll a key=k step=5 as=internal"), "done");

    for event in [
        "code-issue c client=app user=ann@x as=internal",
        "user-lock user:ann@x as=root\nuser-unlock user:ann@x as=root",
        "connector-delete ldap as=root\naccounts-forget ldap as=root",
        "totp-reencrypt a key=new as=internal",
        "at=900000000 grants-delete-expired as=internal",
    ] {
        for line in event.lines() {
            assert!(!replica.run_line(line).starts_with("rejected"), "{line}");
        }
        for user in [
            "",
            "uid=ANN mail=new@x",
            "uid=new mail=Ann@X",
            "uid=new mail=new@x alias=ann@x",
            "by=other",
        ] {
            let reply = replica.run_line(&format!("totp-enroll b key=k step=6 {user} as=internal"));
            assert_eq!(reply, "rejected: GRANT_INVALID login", "{event}, {user}");
        }
    }
    assert!(replica.state.identity().sign_ins().accounts.is_empty());

    let mut restored = replica.state.clone();
    let now = LogTime::from_seconds(20);
    restored.restore(RestoreOptions {
        cause: RestoreCause::default(),
        index: INDEX_MARGIN,
        now,
        drop_tokens: true,
    });
    let restored = restored.with_clock_at(now).unwrap();
    let kept: Vec<_> =
        restored.identity().sign_ins().totp.iter().map(|it| &it.secret_sealed).collect();
    assert_eq!(kept, ["new"]);

    assert_eq!(replica.run_line("totp-reset user:ANN@x as=root"), "0 ended");
    assert_eq!(replica.run_line("totp-enroll b key=k step=6 as=internal"), "done");
}

#[test]
fn a_reset_ends_the_sessions_and_pending_logins_of_its_user_only() {
    check(
        "at=10 totp-enroll a key=k step=5
         totp-enroll a key=k step=5 uid=bob mail=bob@x
         totp-enroll b key=k step=5 uid=bob mail=bob@x
         code-issue c client=app user=ann@x session=s until=100
         totp-reset user:ann@x as=nobody
         at=20 totp-reset user:ann@x as=root
         totp-reset user:ann@x as=root
         totp d of=a step=6
         totp-enroll d key=k step=6 password=19
         totp e of=b step=6 uid=bob mail=bob@x password=19",
        &expect![[r#"
            done
            rejected: GRANT_INVALID login
            done
            done
            rejected: TOKEN_UNKNOWN
            1 ended
            rejected: TOTP_UNKNOWN user:ann@x
            rejected: GRANT_INVALID login
            rejected: GRANT_INVALID login
            done
        "#]],
    );
}

#[test]
fn a_locked_user_and_a_group_below_level_9_cannot_enroll() {
    let mut replica = prepared_replica(level::NEWEST);
    replica.run_line("user-lock user:ann@x as=root");
    assert!(replica.run_line("totp-enroll a key=k step=5 as=internal").contains("USER_LOCKED"));

    check_at_level(
        8,
        "totp-enroll a key=k step=5",
        &expect![[r#"
        rejected: COMMAND_INCOMPLETE feature level 9
    "#]],
    );
}

#[test]
fn an_enrollment_follows_its_account_to_a_new_address() {
    check(
        "at=10 totp-enroll a key=k step=5
         code-issue c client=app user=ann@x uid=ann
         at=20 code-issue d client=app user=lee@x uid=ann
         totp-reset user:ann@x as=root
         totp b of=a uid=anna
         totp-enroll b key=k step=5 uid=anna
         totp-enroll e key=k step=5 by=other mail=lee@x
         totp-reset user:ann@x as=root
         totp f of=a step=6 mail=lee@x",
        &expect![[r#"
            done
            done
            done
            rejected: TOTP_UNKNOWN user:ann@x
            rejected: GRANT_INVALID login
            done
            rejected: GRANT_INVALID login
            0 ended
            done
        "#]],
    );
}
