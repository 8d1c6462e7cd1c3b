//! What the state still knows after 400 days.

use std::ops::Range;
use std::time::Duration;

use muster_log::command::Kind;
use muster_log::{RecordCalls, ServedCall};
use muster_state::fleet::health::totals::Totals;
use muster_state::{LogTime, State, invariants, level, limits};
use prost::Message as _;

use super::auth_commands::AUTH_ON;
use super::company::{Company, internal};
use super::monitoring::{evaluate, monitored};
use super::{ScriptLine, ScriptReplica, command};

const HOUR: u64 = 60 * 60;
const DAY: u64 = 24 * HOUR;
const DAYS: u64 = 400;

/// A company with 300 clusters and 2,000 users, and with 1,000 logins and 20 changes a day.
struct Years {
    company: Company,
    /// The size of the company, in percent of that one.
    percent: u64,
    logins: u64,
    grants: usize,
}

impl Years {
    fn new(percent: u64, audit_records: u64) -> Years {
        let count = |number: u64| usize::try_from(number * percent / 100).unwrap();
        let company = Company::new(count(300), count(2000));
        let mut years = Years { company, percent, logins: 0, grants: 0 };

        years.run(0, &format!("configure-audit records={audit_records} as=internal"));
        years.run(0, "add unsteady grpc://u secret=s as=root");
        for number in 0..years.scaled(2000) {
            years.run(0, &format!("robot caller{number} token=t{number} as=root"));
        }
        // The administrator is one of those who sign in.
        years.run(0, "bind robot:caller0 clusterAdmin as=root");
        years
    }

    fn scaled(&self, number: u64) -> u64 {
        number * self.percent / 100
    }

    fn run(&mut self, second: u64, line: &str) {
        self.company.apply_at(&command(line), at(second));
    }

    fn play_day(&mut self, day: u64) {
        for hour in 0..24 {
            let report = if [3, 11, 19].contains(&hour) { "down=database" } else { "" };
            self.run(day * DAY + hour * HOUR, &format!("heartbeat unsteady/s every=3600 {report}"));
        }

        let logins: Vec<ServedCall> = (0..self.scaled(1000)).flat_map(|_| self.login()).collect();
        for calls in logins.chunks(limits::AUDIT_CALLS_MAX) {
            self.company.apply(&internal(Kind::RecordCalls(RecordCalls { calls: calls.to_vec() })));
        }

        for _ in 0..self.scaled(20).max(1) {
            let role = ["debugger", "licenseAdmin"][self.grants / 7 % 2];
            let line = format!("bind user:granted{} {role} as=t0 from=10.0.0.1:1", self.grants % 7);
            self.company.apply(&command(&line));
            self.grants += 1;
        }
    }

    /// A login at the provider, and the token of Muster for it.
    fn login(&mut self) -> [ServedCall; 2] {
        self.logins += 1;
        // Real requests have random IDs and ports, which cannot be compressed.
        let random = muster_state::secret::token_digest(self.logins.to_string());
        let port = u16::from_le_bytes([random[0], random[1]]);
        let user = u64::from(u16::from_le_bytes([random[2], random[3]])) % self.scaled(2000);
        let peer = format!("10.20.{}.{}:{port}", user / 250, user % 250);
        [
            (
                "dex/callback",
                "login-to-client:pachd-by-connector:company".to_owned(),
                hex::encode(&random[..16]),
            ),
            (
                "auth_v2.API/Authenticate",
                format!("token-of-user:employee{user}@company.example"),
                hex::encode(&random[16..]),
            ),
        ]
        .map(|(method, resource, id)| {
            let line =
                format!("record-calls {method} by=t{user} peer={peer} id={id} about={resource}");
            let mut call = ScriptLine::parse(&line).calls().calls.remove(0);
            if let Some(context) = call.context.as_mut().filter(|it| it.rpc.contains("callback")) {
                "GET /callback".clone_into(&mut context.rpc);
            }
            call
        })
    }

    fn totals(&self, days: &Range<u64>) -> Totals {
        let cluster = self.company.state.fleet().get("unsteady").unwrap();
        cluster.health.timeline().totals(&(at(days.start * DAY)..at(days.end * DAY)))
    }

    /// Plays all days, and checks what must be kept.
    fn play(mut self) -> State {
        let first_month = 1..31;
        let mut figures = None;
        for day in 1..=DAYS {
            self.play_day(day);
            if day == first_month.end {
                figures = Some(self.totals(&first_month));
            }
        }

        let totals = self.totals(&first_month);
        assert_eq!(Some(totals), figures);
        assert_eq!((totals.downtimes, totals.down), (90, Duration::from_hours(90)));

        let state = self.company.state;
        assert_eq!(invariants::first_broken(&state), None);
        let records = state.audit().newest_before(u64::MAX);
        assert_eq!(records.filter(|it| it.resource.contains("user:granted")).count(), self.grants);
        assert_eq!(State::from_records(state.records()).unwrap().digest(), state.digest());
        let outline = State::outline_of_records(&mut state.records()).unwrap();
        assert_eq!(
            (outline.audit().last(), invariants::first_broken(&outline)),
            (state.audit().last(), None)
        );
        assert!(outline.audit().iter().count() < 2000);
        state
    }
}

fn at(second: u64) -> LogTime {
    LogTime::from_seconds(second)
}

#[test]
fn every_grant_and_the_first_month_are_known_after_400_days() {
    let deleted = Years::new(2, 1000).play().audit_deletions();
    assert!(deleted.records_until > at(250 * DAY), "logins have filled the log");
    assert!(deleted.changes_until < at(DAY), "only the setup has expired");
}

#[test]
fn the_default_retention_keeps_all_logins_for_400_days() {
    let deleted = Years::new(2, limits::AUDIT_RECORDS_MAX * 2 / 100).play().audit_deletions();
    assert!(deleted.records_until < at(DAY), "only the setup has expired");
}

#[test]
#[ignore = "takes minutes; prints the figures of docs/reference/limits.md"]
fn size_after_400_days() {
    let state = Years::new(100, limits::AUDIT_RECORDS_MAX).play();
    let bytes: usize = state.records().map(|record| record.encoded_len()).sum();
    let complete = state.time().as_micros() - state.audit_deletions().records_until.as_micros();
    println!(
        "{} MB, {} audit records, all logins of {} days",
        bytes / 1_000_000,
        state.audit().len(),
        complete / at(DAY).as_micros()
    );
}

#[test]
fn the_upgrade_keeps_the_changes_that_are_still_there_and_admits_the_others() {
    let mut replica = ScriptReplica::at_level(7);
    for line in AUTH_ON.lines().map(str::trim).filter(|line| !line.is_empty()) {
        replica.run_line(line);
    }
    replica.run_line("configure-audit records=10 as=internal");
    let sign_in = |replica: &mut ScriptReplica| {
        for _ in 0..40 {
            replica.now += 1;
            replica.run_line("record-calls auth_v2.API/Authenticate by=root as=internal");
        }
    };
    let has_grant = |replica: &ScriptReplica, user: &str| {
        replica.state.audit().newest_before(u64::MAX).any(|it| it.resource.contains(user))
    };

    replica.run_line("bind user:early debugger as=root");
    sign_in(&mut replica);
    replica.run_line("bind user:late debugger as=root");
    let before = replica.state.audit_deletions();
    assert!(before.changes_until > LogTime::NEVER);

    replica.state.raise_level(level::NEWEST);
    sign_in(&mut replica);
    assert!(has_grant(&replica, "user:late"));
    assert_eq!(replica.state.audit_deletions().changes_until, before.changes_until);
}

#[test]
fn a_deleted_cluster_keeps_its_figures_for_400_days() {
    let script = "1 add a x secret=s
        1 add unheard x secret=s
        1 heartbeat a/s every=60
        2 heartbeat a/s every=60 down=database
        3 delete a
        3 delete unheard
        4 add a x secret=s";
    let mut replica = monitored(script, 5);
    let state = State::from_records(replica.state.records()).unwrap();
    assert_eq!(state.digest(), replica.state.digest());

    let deleted: Vec<_> = state.fleet().deleted().iter().collect();
    assert_eq!((deleted.len(), deleted[0].deleted_at), (2, at(180)));
    assert_eq!(deleted[0].cluster.health.timeline().totals(&(at(0)..at(300))).down.as_secs(), 60);

    replica.now += DAYS * DAY;
    evaluate(&mut replica, 1);
    let deleted = replica.state.fleet().deleted();
    assert_eq!((deleted.iter().count(), deleted.forgotten_until()), (0, at(180)));
}

#[test]
fn an_outage_of_muster_is_its_own_downtime_but_an_election_is_not() {
    let mut replica = monitored("1 add a x secret=s\n1 heartbeat a/s", 2);
    for (seconds, term) in [(5, 2), (600, 3), (30 * DAY, 3)] {
        replica.now += seconds;
        evaluate(&mut replica, term);
        replica.now += 5;
        evaluate(&mut replica, term);
    }

    let state = State::from_records(replica.state.records()).unwrap();
    let totals = state.monitoring().own_timeline().unwrap().totals(&(at(0)..at(735)));
    assert_eq!((totals.downtimes, totals.down), (1, Duration::from_mins(10)));
}

#[test]
fn musters_own_registration_counts_in_no_disruption() {
    let mut script = "1 add localhost x es secret=s\n1 heartbeat localhost/s".to_owned();
    for number in 0..10 {
        script.extend([format!("\n1 add c{number} x secret=s\n1 heartbeat c{number}/s every=60")]);
    }
    let replica = monitored(&script, 6);
    let mut events = replica.state.events().after(0);
    let start = events.find(|it| it.kind() == muster_log::FleetEventKind::FleetDisrupted).unwrap();
    let record = start.record();
    assert_eq!((record.count, record.current.as_str()), (10, "10"));
}
