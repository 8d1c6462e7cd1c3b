//! The state of a company: clusters, and people who each have an account, a browser session, a refresh
//! token, a token of Muster and a SCIM user.

use std::time::Duration;

use muster_log::command::Kind;
use muster_log::{
    BrowserSession, ChangeScimResource, Command, Grant, IssueCode, Person, RecordSyncs, RedeemCode,
    ScimContent, reply,
};
use muster_state::management::reports::ClientSecret;
use muster_state::{LogTime, State, level};
use muster_types::v1::{SyncReport, SyncRequest};

use crate::auth_commands::AUTH_ON;
use crate::{command, token_digest};

/// These differ from the names in the scripts, which must find their own names free.
pub(super) const CONNECTOR: &str = "company";
pub(super) const CLIENT: &str = "wiki";
pub(super) const GROUP: &str = "everybody";

/// Nothing of the company expires while a script runs.
const LIFETIME: Duration = Duration::from_hours(365 * 24);
/// The table of codes is full after twice as many logins, so the clock then moves on.
const LOGINS_AT_ONCE: usize = 10_000;

pub(super) struct Company {
    pub(super) state: State,
    pub(super) clusters: usize,
    pub(super) people: usize,
}

pub(super) fn internal(kind: Kind) -> Command {
    Command { kind: Some(kind), ..command("confirm-restore as=internal") }
}

pub(super) fn user_id(number: usize) -> String {
    format!("employee{number}")
}

pub(super) fn address(number: usize) -> String {
    format!("employee{number}@company.example")
}

pub(super) fn scim_id(number: usize) -> u64 {
    u64::try_from(number).unwrap() + 1_000
}

impl Company {
    pub(super) fn new(clusters: usize, people: usize) -> Company {
        let mut company = Company { state: State::default(), clusters, people };
        company.state.raise_level(level::NEWEST);
        let setup = AUTH_ON.replace("expires=1000", "expires=4000000000");
        for line in setup.lines().map(str::trim).filter(|line| !line.is_empty()) {
            company.apply(&command(line));
        }
        company.apply(&command(&format!("connector-create {CONNECTOR} name=n config=c as=root")));
        company.apply(&command(&format!("client-create {CLIENT} name=n secret=s as=root")));

        for number in 0..company.clusters {
            company.enroll(format!("site{number}"));
        }
        for number in 0..company.people {
            if number % LOGINS_AT_ONCE == 0 && number > 0 {
                let later = company.state.time() + Duration::from_secs(1000);
                company.apply_at(&command("grants-delete-expired as=internal"), later);
            }
            company.hire(number);
        }

        // Scripts count their time in whole seconds.
        let second = LogTime::from_seconds(company.state.time().as_seconds() + 1);
        company.apply_at(&command("grants-delete-expired as=internal"), second);
        company
    }

    pub(super) fn apply(&mut self, command: &Command) {
        self.apply_at(command, self.state.time().max(LogTime::from_micros(1)));
    }

    pub(super) fn apply_at(&mut self, command: &Command, time: LogTime) {
        let reply = self.state.apply(command, self.state.index() + 1, time);
        assert!(!matches!(reply.kind, Some(reply::Kind::Rejected(_))), "{command:?}: {reply:?}");
    }

    /// Adds a cluster whose agent has reported.
    fn enroll(&mut self, id: String) {
        self.apply(&command(&format!("enroll {id} agent=a secret=s as=root")));

        let report = Some(SyncReport::default());
        let request = SyncRequest { id, secret: "a".to_owned(), report, ..SyncRequest::default() };
        let record =
            self.state.agents().sync_record(&request, ClientSecret::Unknown, self.state.time());
        self.apply(&internal(Kind::RecordSyncs(RecordSyncs { records: vec![record.unwrap()] })));
    }

    fn hire(&mut self, number: usize) {
        let person = Person {
            user_id: user_id(number),
            email: address(number),
            email_verified: true,
            groups: vec![GROUP.to_owned()],
            claimed_us: self.state.time().as_micros(),
            ..Person::default()
        };
        let session = BrowserSession {
            connector_id: CONNECTOR.to_owned(),
            person: Some(person.clone()),
            ends_us: (self.state.time() + LIFETIME).as_micros(),
            ..BrowserSession::default()
        };
        let grant = Grant {
            client_id: CLIENT.to_owned(),
            connector_id: CONNECTOR.to_owned(),
            person: Some(person),
            scopes: vec!["openid".to_owned(), "groups".to_owned()],
            session_id: format!("browser{number}"),
            ..Grant::default()
        };

        let code_digest = token_digest(&format!("code-of-{number}"));
        self.apply(&internal(Kind::IssueCode(IssueCode {
            code_digest: code_digest.clone(),
            grant: Some(grant),
            session: Some(Box::new(session)),
            ..IssueCode::default()
        })));
        self.apply(&internal(Kind::RedeemCode(RedeemCode {
            code_digest,
            client_id: CLIENT.to_owned(),
            attempt: "a".into(),
            refresh_seconds: LIFETIME.as_secs(),
            ..RedeemCode::default()
        })));

        let user = format!("user:{}", address(number));
        self.apply(&command(&format!(
            "user {user} token=token-of-{number} ttl={} as=internal",
            LIFETIME.as_secs()
        )));
        self.apply(&internal(Kind::ChangeScimResource(ChangeScimResource {
            connector_id: CONNECTOR.to_owned(),
            id: scim_id(number),
            content: Some(ScimContent { name: address(number), ..ScimContent::default() }),
            ..ChangeScimResource::default()
        })));
    }
}
