//! The table of enrollments for one-time codes, and whose they are.

use muster_log::{Person, TotpEnrollment};

use super::Accounts;
use super::accounts::AccountRef;
use super::addresses::{current_address, has_given_up};
use super::table::{Row, Table};
use crate::LogTime;
use crate::auth::user_name::UserName;
use crate::level::Feature;

impl Row for TotpEnrollment {
    /// `EnrollTotp` is rejected at the limit instead.
    const MAX: usize = usize::MAX;

    fn id(&self) -> &str {
        &self.id
    }

    fn kept_until(&self) -> LogTime {
        LogTime::MAX
    }

    fn names(&self) -> Vec<String> {
        let names = self.accounts.iter().chain([&self.email]);
        names.filter(|name| !name.is_empty()).map(|name| UserName::folded(name)).collect()
    }
}

impl Table<TotpEnrollment> {
    /// Prepares for setting the clock back: times in the future would refuse every code.
    pub(super) fn without_times(&self) -> Table<TotpEnrollment> {
        let mut table = Table::default();
        for row in self.iter() {
            let enrollment = TotpEnrollment { used_step: 0, ..row.clone() };
            table.set(enrollment.with_blocked_until(LogTime::NEVER));
        }
        table
    }
}

impl<'a> Accounts<'a> {
    /// The enrollment of this account, or else of one of its addresses. Clusters know a user by the
    /// address, so neither a new user ID nor another connector may lead to a second enrollment.
    pub fn enrollment_of(
        self,
        account: AccountRef<'_>,
        email: &str,
        other_names: &[String],
    ) -> Option<&'a TotpEnrollment> {
        if let Some(own) = self.enrollments_named(&account.text()).first() {
            return Some(own);
        }
        let aliases = other_names.iter().map(String::as_str).filter(|name| name.contains('@'));
        let mut addresses = [email].into_iter().chain(aliases);
        addresses.find_map(|address| self.enrollments_at(address).into_iter().next())
    }

    pub fn enrollment_of_person(
        self,
        connector: &str,
        person: &Person,
    ) -> Option<&'a TotpEnrollment> {
        self.enrollment_of(
            AccountRef::new(connector, Some(person)),
            &person.email,
            &person.other_names,
        )
    }

    /// The address at the last correct code, unless the account of that code has moved on since.
    pub fn enrolled_address(self, enrollment: &'a TotpEnrollment) -> &'a str {
        let accounts = enrollment
            .accounts
            .first()
            .map(|id| self.identity.sign_ins.accounts.get(id, LogTime::NEVER));
        let moved = accounts.flatten().filter(|account| has_given_up(account, &enrollment.email));
        moved.and_then(current_address).map_or(&enrollment.email, |address| &address.email)
    }

    /// The enrollments that have this address today.
    pub(crate) fn enrollments_at(self, email: &str) -> Vec<&'a TotpEnrollment> {
        if !self.entry.has(Feature::MovingEnrollments) {
            return self.enrollments_named(email);
        }
        let mut found = self.enrollments_named(email);
        for account in self.accounts_named(email) {
            found.extend(self.enrollments_named(&account.id));
        }
        found.retain(|enrollment| UserName::are_same(self.enrolled_address(enrollment), email));
        found
    }

    /// The enrollments that store this account or address.
    pub(crate) fn enrollments_named(self, name: &str) -> Vec<&'a TotpEnrollment> {
        self.identity.sign_ins.totp.named(&UserName::folded(name))
    }
}
