//! The table of enrollments for one-time codes.

use muster_log::{Person, TotpEnrollment};

use super::accounts::AccountRef;
use super::table::{Row, Table};
use crate::LogTime;
use crate::auth::user_name::UserName;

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
    /// The enrollment of this account, or else of one of its addresses. Clusters know a user by the address,
    /// so neither a new user ID nor another connector may lead to a second enrollment.
    pub fn of_user(
        &self,
        account: AccountRef<'_>,
        email: &str,
        other_names: &[String],
    ) -> Option<&TotpEnrollment> {
        let account = account.text();
        let aliases = other_names.iter().map(String::as_str).filter(|name| name.contains('@'));
        let mut names = [account.as_str(), email].into_iter().chain(aliases);
        names.find_map(|name| self.named(&UserName::folded(name)).into_iter().next())
    }

    pub fn of_person(&self, connector: &str, person: &Person) -> Option<&TotpEnrollment> {
        self.of_user(AccountRef::new(connector, Some(person)), &person.email, &person.other_names)
    }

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
