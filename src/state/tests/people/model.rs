//! Plays random events against a simple model of people. No locked person has access, and nobody else
//! loses any.

use muster_state::{State, level};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::site::{Login, Site};

#[derive(Debug, Default)]
struct Employee {
    id: String,
    /// The current one is the last.
    addresses: Vec<String>,
    groups: Vec<String>,
    is_locked: bool,
    tokens: Vec<Token>,
}

#[derive(Debug)]
struct Token {
    text: String,
    address: String,
    is_valid: bool,
}

struct Company {
    site: Site,
    rng: StdRng,
    people: Vec<Employee>,
}

impl Company {
    fn step(&mut self) {
        let at = self.rng.random_range(0..self.people.len());
        match self.rng.random_range(0..9) {
            0 => self.hire(),
            1 => self.enter(at),
            2 | 3 => self.visit_wiki(at),
            4 | 5 if !self.people[at].is_locked => self.rename(at),
            6 => {
                let groups = ["a", "b", "c"].into_iter().filter(|_| self.rng.random());
                self.people[at].groups = groups.map(str::to_owned).collect();
                self.enter(at);
            }
            7 => self.lock(at),
            _ => self.unlock(at),
        }

        // The token of a former address ends once the person's accounts at both connectors have left it.
        for person in &mut self.people {
            for former in
                person.tokens.iter_mut().filter(|it| person.addresses.last() != Some(&it.address))
            {
                former.is_valid &= self.site.groups_of(&former.text).is_some();
            }
        }
    }

    fn hire(&mut self) {
        let id = format!("person{}", self.people.len());
        self.people.push(Employee { id, groups: vec!["a".to_owned()], ..Employee::default() });
        self.rename(self.people.len() - 1);
    }

    /// The new address may be an earlier one of a colleague, or any of a locked one.
    fn rename(&mut self, at: usize) {
        let from = self.rng.random_range(0..self.people.len());
        let owner = &mut self.people[from];
        let kept = usize::from(!owner.is_locked);
        let mut address = format!("mail{}@x", self.site.replica.index);
        if from != at && owner.addresses.len() > kept {
            address = owner.addresses.remove(0);
            for token in owner.tokens.iter_mut().filter(|token| token.address == address) {
                token.is_valid = false;
            }
            if owner.is_locked {
                assert_eq!(self.site.enter(Login::ldap(&self.people[at].id, &address)), None);
                assert_eq!(self.site.run(&format!("user-release user:{address}")), "done");
            }
        }
        self.people[at].addresses.push(address);
        self.enter(at);
    }

    fn enter(&mut self, at: usize) {
        let person = &mut self.people[at];
        let address = person.addresses.last().cloned().unwrap_or(format!("{}@home", person.id));
        let token =
            self.site.enter(Login { groups: &person.groups, ..Login::ldap(&person.id, &address) });
        assert_eq!(token.is_none(), person.is_locked, "{person:?}");
        person.tokens.extend(token.map(|text| Token { text, address, is_valid: true }));
    }

    fn visit_wiki(&mut self, at: usize) {
        let person = &self.people[at];
        let Some(email) = person.addresses.last() else { return };
        let login = Login { connector: "other", ..Login::ldap(&person.id, email) };
        assert_eq!(self.site.log_in(login, "app", "wiki"), !person.is_locked, "{person:?}");
    }

    fn lock(&mut self, at: usize) {
        let person = &mut self.people[at];
        let name = person.addresses.get(self.rng.random_range(0..3)).unwrap_or(&person.id);
        self.site.run(&format!("user-lock user:{}", name.to_uppercase()));
        person.is_locked = true;
        for token in &mut person.tokens {
            token.is_valid = false;
        }
    }

    fn unlock(&mut self, at: usize) {
        let person = &mut self.people[at];
        let Some(address) = person.addresses.last() else { return };
        let name = if self.rng.random() { address } else { &person.id };
        self.site.run(&format!("user-unlock user:{name}"));
        person.is_locked = false;
    }

    fn check(&self) {
        for person in &self.people {
            for token in &person.tokens {
                let groups = self.site.groups_of(&token.text);
                assert_eq!(groups.is_some(), token.is_valid, "{token:?} of {person:?}");
                let Some(groups) = groups else { continue };
                assert!(
                    groups.iter().all(|group| person.groups.contains(group)),
                    "{token:?} of {person:?}"
                );
                if person.addresses.last() == Some(&token.address) {
                    assert_eq!(groups, person.groups, "{token:?} of {person:?}");
                }
            }
        }
    }
}

#[test]
fn no_locked_person_has_access_and_nobody_else_loses_any() {
    for seed in 0..60 {
        let mut company = Company {
            site: Site::new(level::NEWEST),
            rng: StdRng::seed_from_u64(seed),
            people: Vec::new(),
        };
        for _ in 0..3 {
            company.hire();
        }
        for _ in 0..40 {
            company.step();
            company.check();
        }

        let state = company.site.state();
        assert_eq!(State::from_records(state.records()).unwrap().digest(), state.digest());
    }
}
