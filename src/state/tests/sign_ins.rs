//! Sessions, assertions, wrong passwords and devices.

use expect_test::expect;
use muster_log::command::Kind;
use muster_log::{
    AcceptAssertion, AssertionRecord, ConsoleSession, CountWrongPassword, DenyDeviceLogin,
    DeviceLogin, EndConsoleSession, EndSessions, Person, StartConsoleSession, StartDeviceLogin,
    UnlockPassword,
};

use super::grants::{check, check_at_level};
use super::{ScriptLine, token_digest};

impl ScriptLine<'_> {
    pub(super) fn sign_in_command(&self, verb: &str) -> Option<Kind> {
        let (id, user) = (self.word(1), self.text("user"));
        Some(match verb {
            "assertion" => Kind::AcceptAssertion(AcceptAssertion {
                assertion: Some(AssertionRecord {
                    id,
                    ticket_digest: token_digest(&self.text("ticket")),
                    person: Some(Person { email: user, ..Person::default() }),
                    ..AssertionRecord::default()
                }),
            }),
            "sessions-end" => Kind::EndSessions(EndSessions { ids: vec![id], user }),
            "wrong-password" => {
                Kind::CountWrongPassword(CountWrongPassword { id, interval_us: 20_000_000 })
            }
            "unlock" => Kind::UnlockPassword(UnlockPassword { ids: vec![id.clone()], name: id }),
            "device-start" => Kind::StartDeviceLogin(StartDeviceLogin {
                login: Some(DeviceLogin {
                    user_code: id,
                    code_digest: token_digest(&self.text("code")),
                    ..DeviceLogin::default()
                }),
            }),
            "device-deny" => Kind::DenyDeviceLogin(DenyDeviceLogin { user_code: id }),
            "console-start" | "console-link" => Kind::StartConsoleSession(StartConsoleSession {
                session: Some(ConsoleSession {
                    id,
                    is_link: verb == "console-link",
                    ..<_>::default()
                }),
                seconds: 60,
                link_id: self.text("link"),
            }),
            "console-end" => Kind::EndConsoleSession(EndConsoleSession { id }),
            _ => return None,
        })
    }
}

#[test]
fn a_session_serves_only_its_user_until_it_ends() {
    check(
        "at=10 code-issue a client=app user=ann session=s
         code-issue a client=app user=ann session=s until=100
         code-redeem a client=app attempt=1 refresh=1000
         code-issue b client=app user=bob session=s
         code-issue b client=app user=ann session=s
         code-issue c client=app user=bob session=t until=100
         sessions-end s as=nobody
         sessions-end s as=root
         sessions-end s as=root
         refresh a client=app with=1
         code-redeem b client=app attempt=1
         code-issue d client=app user=ann session=s
         code-issue e client=app user=bob session=t
         at=101 code-issue f client=app user=bob session=t",
        &expect![[r#"
            rejected: GRANT_INVALID session
            done
            granted ann generation=1
            rejected: GRANT_INVALID session
            done
            done
            rejected: TOKEN_UNKNOWN
            1 ended
            0 ended
            rejected: GRANT_INVALID refresh_token
            rejected: GRANT_INVALID code
            rejected: GRANT_INVALID session
            done
            rejected: GRANT_INVALID session
        "#]],
    );
}

#[test]
fn an_assertion_and_a_device_code_belong_to_one_login() {
    check(
        "at=10 assertion x ticket=1 user=ann
         assertion x ticket=1 user=ann
         at=900 assertion x ticket=2 user=ann
         device-start A code=a
         device-start A code=a
         device-start A code=b
         code-issue b client=app user=ann device=A
         code-issue a client=app user=ann device=A
         device-deny A
         device-start B code=b
         device-deny B
         code-issue b client=app user=ann device=B
         device-start C code=c
         at=1501 code-issue c client=app user=ann device=C
         wrong-password ann
         unlock ann as=root",
        &expect![[r#"
            done
            done
            rejected: GRANT_INVALID assertion
            done
            done
            rejected: GRANT_INVALID user_code
            rejected: GRANT_INVALID login
            done
            rejected: GRANT_INVALID user_code
            done
            done
            rejected: GRANT_INVALID login
            done
            rejected: GRANT_INVALID login
            done
            done
        "#]],
    );
}

#[test]
fn older_replicas_in_the_group_prevent_these_records() {
    check_at_level(
        2,
        "code-issue a client=app user=ann session=s until=100
         assertion x ticket=1 user=ann
         sessions-end s as=root
         wrong-password ann
         unlock ann as=root
         device-start A code=a
         console-start s as=root
         device-deny A",
        &expect![[r#"
            rejected: COMMAND_INCOMPLETE feature level 3
            rejected: COMMAND_INCOMPLETE feature level 3
            rejected: COMMAND_INCOMPLETE feature level 3
            rejected: COMMAND_INCOMPLETE feature level 3
            rejected: COMMAND_INCOMPLETE feature level 3
            rejected: COMMAND_INCOMPLETE feature level 3
            rejected: COMMAND_INCOMPLETE feature level 3
            rejected: GRANT_INVALID user_code
        "#]],
    );
}

#[test]
fn a_link_to_the_console_works_once_and_only_for_a_while() {
    check(
        "at=10 console-link a as=root
         console-start s link=a as=nobody
         console-start s link=a as=root
         console-start s link=a as=root
         console-start t link=a as=root
         console-start t link=s as=root
         console-end s as=root
         console-end s
         console-link b as=root
         at=71 console-start t link=b as=root",
        &expect![[r#"
            done
            rejected: TOKEN_UNKNOWN
            done
            done
            rejected: LOGIN_UNKNOWN
            rejected: LOGIN_UNKNOWN
            rejected: INTERNAL_ONLY
            done
            done
            rejected: LOGIN_UNKNOWN
        "#]],
    );
}
