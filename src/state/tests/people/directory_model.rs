//! Plays random events of an LDAP directory with two servers, of which the second lags, and restores of
//! Muster. Whenever the directory is ok and lists no gap for a person, that person's access agrees with
//! it. And the lagging server does no harm.

use std::time::Duration;

use muster_log::command::Kind;
use muster_log::{Absence, Account, DirectoryServer, Finding, RecordFindings, RoundResult};
use muster_state::directory::coverage::Protocol;
use muster_state::directory::findings::{ends_access, is_absent};
use muster_state::directory::lag::LagGuard;
use muster_state::identity::accounts::AccountRef;
use muster_state::{LogTime, State, level};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::site::{ISSUER, Login, Site};

#[derive(Clone, Debug, PartialEq)]
struct Entry {
    email: String,
    absence: Absence,
    groups: Vec<String>,
    changed: LogTime,
}

struct Company {
    site: Site,
    rng: StdRng,
    /// The truth. It does not change while this server is down.
    first: Vec<Entry>,
    second: Vec<Entry>,
    is_first_down: bool,
    backup: State,
    /// Each with the position of its owner's entry.
    tokens: Vec<(usize, String)>,
    /// The last round had no possibly stale finding.
    is_ok: bool,
}

impl Company {
    fn new(seed: u64) -> Company {
        let site = Site::new(level::NEWEST);
        let mut company = Company {
            backup: site.state().clone(),
            site,
            rng: StdRng::seed_from_u64(seed),
            first: Vec::new(),
            second: Vec::new(),
            is_first_down: false,
            tokens: Vec::new(),
            is_ok: true,
        };
        for at in 0..2 {
            company.hire();
            let Entry { email, groups, .. } = &company.first[at];
            company.tokens.push((at, company.site.enter_without_muster(email, groups)));
        }
        company.second = company.first.clone();
        company.round();
        company.backup = company.site.state().clone();
        company
    }

    fn step(&mut self) {
        self.site.replica.now += 5;
        let at = self.rng.random_range(0..self.first.len());
        match self.rng.random_range(0..14) {
            0 | 1 => self.switch_server(),
            2 => self.second = self.first.clone(),
            _ if self.is_first_down => {}
            3 => self.backup = self.site.state().clone(),
            4 => self.restore(),
            5 => self.hire(),
            6..=8 => self.enter(at),
            9 => self.change(at, |entry| entry.absence = Absence::Disabled),
            10 => self.change(at, |entry| entry.absence = Absence::NotFound),
            11 => self.change(at, |entry| entry.absence = Absence::None),
            _ => {
                let groups = ["a", "b", "c"].into_iter().filter(|_| self.rng.random());
                let groups = groups.map(str::to_owned).collect();
                self.change(at, |entry| entry.groups = groups);
            }
        }
    }

    fn switch_server(&mut self) {
        self.is_first_down = !self.is_first_down;
    }

    fn hire(&mut self) {
        self.first.push(Entry {
            email: format!("person{}@x", self.first.len()),
            absence: Absence::None,
            groups: vec!["a".to_owned()],
            changed: self.site.state().time(),
        });
    }

    fn change(&mut self, at: usize, change: impl FnOnce(&mut Entry)) {
        change(&mut self.first[at]);
        self.first[at].changed = self.site.state().time();
    }

    fn enter(&mut self, at: usize) {
        let Entry { email, absence, groups, .. } = &self.first[at];
        if *absence == Absence::None {
            let token = self.site.enter(Login { groups, ..Login::ldap(email, email) });
            self.tokens.push((at, token.unwrap()));
        }
    }

    /// A restore takes hours, in which the second server catches up.
    fn restore(&mut self) {
        self.site.replica.now += 2 * 60 * 60;
        self.second = self.first.clone();
        self.site.restore(self.backup.clone());
    }

    fn answering(&self) -> &[Entry] {
        if self.is_first_down { &self.second } else { &self.first }
    }

    fn entry(&self, email: &str) -> Option<&Entry> {
        self.answering().iter().find(|it| it.email == email && it.absence != Absence::NotFound)
    }

    /// None if the account agrees with the answering server.
    fn news(&self, account: &Account) -> Option<(Finding, Option<LogTime>)> {
        let entry = self.entry(&account.addresses[0].email);
        let user_id = AccountRef::of_row(account).user_id.to_owned();
        let mut finding = Finding { user_id, ..Finding::default() };
        finding.set_absence(entry.map_or(Absence::NotFound, |entry| entry.absence));
        if let Some(entry) = entry.filter(|entry| entry.absence == Absence::None) {
            finding.lost_groups.clone_from(&account.groups);
            finding.lost_groups.retain(|group| !entry.groups.contains(group));
        }

        let has_returned = finding.absence() == Absence::None;
        let is_news = if is_absent(account) { has_returned } else { ends_access(&finding) };
        is_news.then_some((finding, entry.map(|entry| entry.changed)))
    }

    fn round(&mut self) {
        self.site.sign_out(ISSUER);

        let is_first = !self.is_first_down;
        let server = DirectoryServer { name: format!("first: {is_first}"), is_first };
        let state = self.site.state().clone();
        let lag_guard =
            LagGuard::new(state.directory_view().directory_status("ldap"), &server, state.time());
        let mut findings = Vec::new();
        self.is_ok = true;
        for account in state.accounts().accounts_at("ldap") {
            match self.news(account) {
                Some((finding, changed)) if lag_guard.may_be_stale(account, &finding, changed) => {
                    self.is_ok = false;
                }
                news => findings.extend(news.map(|(finding, _)| finding)),
            }
        }

        let result = Some(RoundResult { server: Some(server), ..RoundResult::default() });
        self.site
            .apply(Kind::RecordFindings(RecordFindings { result, ..self.site.findings(findings) }));
        self.site.remove_due();
        self.is_ok &= self.site.review().held.is_empty();
    }

    /// The groups of each token, and whether each person is locked.
    fn access(&self) -> (Vec<Option<Vec<String>>>, Vec<bool>) {
        let groups = self.tokens.iter().map(|(_, token)| self.site.groups_at_cluster(token));
        let locks = self.site.state().management().locks();
        let locked =
            self.first.iter().map(|entry| locks.is_locked(&format!("user:{}", entry.email)));
        (groups.collect(), locked.collect())
    }

    fn check_agreement(&self, seed: u64) {
        let gaps = self.site.gaps(&Protocol::Ldap).concat();
        for (at, token) in &self.tokens {
            let email = &self.first[*at].email;
            let Some(groups) = self.site.groups_at_cluster(token) else { continue };
            if !self.is_ok || gaps.contains(email) {
                continue;
            }
            // The lag of the directory itself delays a removal.
            let entry = self.entry(email).unwrap();
            assert_eq!(entry.absence, Absence::None, "seed {seed}: {entry:?}");
            assert!(
                groups.iter().all(|group| entry.groups.contains(group)),
                "seed {seed}: {groups:?} {entry:?}"
            );
        }
    }
}

#[test]
fn access_agrees_with_an_ok_directory_and_a_lagging_server_changes_none() {
    let mut stale_rounds = 0;
    for seed in 0..60 {
        let mut company = Company::new(seed);
        for _ in 0..40 {
            company.step();
            let before = company.access();
            company.round();
            if company.is_first_down {
                assert_eq!(company.access(), before, "seed {seed}");
            }
            company.check_agreement(seed);
            stale_rounds += usize::from(!company.is_ok);
        }
    }
    assert!(stale_rounds > 0);
}

#[test]
fn a_login_at_another_server_is_protected_until_it_is_replicated() {
    let mut site = Site::new(level::NEWEST);
    site.login_server = "near".to_owned();
    site.enter(Login::ldap("new", "new@x")).unwrap();
    let awaits = |site: &Site, server: &str, hours: u64| {
        let state = site.state();
        let server = DirectoryServer { name: server.to_owned(), is_first: false };
        let now = state.time() + Duration::from_secs(hours * 3600);
        let lag_guard =
            LagGuard::new(state.directory_view().directory_status("ldap"), &server, now);
        lag_guard.awaits_replication(state.accounts().accounts_at("ldap").next().unwrap())
    };
    assert!(awaits(&site, "far", 5));
    assert!(!awaits(&site, "far", 7) && !awaits(&site, "near", 0));

    let replicated = vec!["id-of-new".to_owned()];
    site.apply(Kind::RecordFindings(RecordFindings { replicated, ..site.findings(Vec::new()) }));
    assert!(!awaits(&site, "far", 0));
}
