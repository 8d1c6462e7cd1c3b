//! Groups the tables of records about logins, so that one call saves, loads or cleans up
//! all of them.

use muster_log::{
    Account, AssertionRecord, BrowserSession, ConsoleSession, DeviceLogin, LogoutNotice,
    SignInRecords, TotpEnrollment, WrongPasswords,
};
use prost::Message;

use super::table::{Row, Table};
use crate::snapshot::RecordChunks;
use crate::time::LogTime;

#[derive(Clone, Debug, Default)]
pub struct SignIns {
    pub sessions: Table<BrowserSession>,
    pub assertions: Table<AssertionRecord>,
    pub logout_notices: Table<LogoutNotice>,
    pub wrong_passwords: Table<WrongPasswords>,
    pub device_logins: Table<DeviceLogin>,
    pub console_sessions: Table<ConsoleSession>,
    pub accounts: Table<Account>,
    pub totp: Table<TotpEnrollment>,
}

/// Defines the methods of `SignIns` that do the same for each table. A table has the same name as
/// its field in the snapshot record `SignInRecords`.
macro_rules! tables {
    ($($table:ident),+) => {
        impl SignIns {
            pub(crate) fn len(&self) -> usize {
                [$(self.$table.len()),+].iter().sum()
            }

            pub(super) fn has_expired(&self, now: LogTime) -> bool {
                $(self.$table.has_expired(now))||+
            }

            pub(super) fn delete_expired(&mut self, now: LogTime) {
                $(self.$table.delete_expired(now);)+
            }

            pub(super) fn records(&self) -> impl Iterator<Item = SignInRecords> + Send + '_ {
                std::iter::empty()$(.chain(
                    chunks(&self.$table).map(|$table| SignInRecords { $table, ..Default::default() })
                ))+
            }

            pub(crate) fn load(&mut self, records: SignInRecords) {
                $(for row in records.$table {
                    self.$table.set(row);
                })+
            }
        }
    };
}

tables!(
    sessions,
    assertions,
    logout_notices,
    wrong_passwords,
    device_logins,
    console_sessions,
    accounts,
    totp
);

fn chunks<R: Row + Message>(table: &Table<R>) -> impl Iterator<Item = Vec<R>> {
    RecordChunks::of(table.iter().cloned())
}
