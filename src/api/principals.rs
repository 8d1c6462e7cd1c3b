//! Judges whether a principal is one that somebody can be. A role for any other name looks granted, and
//! does nothing. Policies, roles at Muster, files and the console all ask here.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fmt;

use muster_identity::connectors::job::JOB_DOMAIN;
use muster_log::Account;
use muster_state::State;
use muster_state::auth::principal::{GROUP_PREFIX, HOLDER_PREFIXES};
use muster_state::auth::user_name::UserName;
use muster_state::identity::accounts::User;
use muster_state::identity::addresses::current_address;
use muster_state::management::policies::check_principal;
use muster_text::case;
use muster_views::users::principal_of;
use tonic::Status;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Known,
    /// Nobody has signed in with it yet.
    Unknown,
    Mistake(Mistake),
}

/// Each variant has the right principals, if Muster knows them.
#[derive(Debug, PartialEq, Eq)]
enum Mistake {
    OtherCase(String),
    LoginName(String),
    FormerAddress(String),
    SecondAddress(String),
    List(Vec<String>),
    NoAddress,
    /// Not one name, as with spaces around it or a second prefix.
    Malformed,
    /// A login name or a second address of several people.
    Ambiguous,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mistake::OtherCase(right) => write!(f, "the provider spells it {right}"),
            Mistake::LoginName(right) => write!(f, "it is the login name of {right}"),
            Mistake::FormerAddress(right) => write!(f, "it is a former address of {right}"),
            Mistake::SecondAddress(right) => write!(f, "it is a second address of {right}"),
            Mistake::List(parts) => {
                write!(f, "it is a list, so give {} one by one", parts.join(" and "))
            }
            Mistake::NoAddress => f.write_str("users are named by their e-mail addresses"),
            Mistake::Malformed => f.write_str("it must be exactly one name after one prefix"),
            Mistake::Ambiguous => {
                f.write_str("several users have this name beside their own addresses")
            }
        }
    }
}

pub(crate) struct Judge<'a> {
    state: &'a State,
    /// The names of all groups with a member. Collecting them reads all accounts.
    groups: OnceCell<BTreeSet<&'a str>>,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(state: &'a State) -> Judge<'a> {
        Judge { state, groups: OnceCell::new() }
    }

    /// Refuses a role for a name that is evidently a mistake.
    pub(crate) fn check(&self, principal: &str) -> Result<(), Status> {
        match self.verdict(principal) {
            Verdict::Mistake(mistake) => Err(Status::invalid_argument(format!(
                "a role for {principal} would have no effect: {mistake}; to use the name anyway, force the change (--force)"
            ))),
            Verdict::Known | Verdict::Unknown => Ok(()),
        }
    }

    /// What a plan says about a principal that gets a role.
    pub(crate) fn remark(&self, principal: &str) -> Option<String> {
        match self.verdict(principal) {
            Verdict::Known => None,
            Verdict::Unknown if UserName::is_user(principal) => {
                Some(format!("{principal} is unknown: nobody has signed in with this name yet"))
            }
            Verdict::Unknown => {
                Some(format!("{principal} is unknown: no member has signed in yet"))
            }
            Verdict::Mistake(mistake) => Some(format!("{principal} has no effect: {mistake}")),
        }
    }

    /// Why a principal that has a role at some `place`, such as `in policy readers`, gets nothing by it.
    pub(crate) fn problem(&self, principal: &str, place: &str) -> Option<String> {
        let Verdict::Mistake(mistake) = self.verdict(principal) else { return None };
        Some(format!("{principal} {place} has no effect: {mistake}"))
    }

    /// Whom a mistaken name evidently means.
    pub(crate) fn meant(&self, principal: &str) -> Vec<String> {
        match self.verdict(principal) {
            Verdict::Mistake(
                Mistake::OtherCase(right)
                | Mistake::LoginName(right)
                | Mistake::FormerAddress(right)
                | Mistake::SecondAddress(right),
            ) => vec![right],
            Verdict::Mistake(Mistake::List(parts)) => parts,
            _ => Vec::new(),
        }
    }

    fn verdict(&self, principal: &str) -> Verdict {
        if let Some(parts) = list_of_principals(principal) {
            Verdict::Mistake(Mistake::List(parts))
        } else if is_malformed(principal) {
            Verdict::Mistake(Mistake::Malformed)
        } else if let Some(name) = principal.strip_prefix(GROUP_PREFIX) {
            self.of_group(name)
        } else if UserName::is_user(principal) && !principal.ends_with(&format!("@{JOB_DOMAIN}")) {
            self.of_user(principal)
        } else {
            Verdict::Known
        }
    }

    fn of_group(&self, name: &str) -> Verdict {
        let known = self.groups.get_or_init(|| groups_with_members(self.state));
        if known.contains(name) {
            return Verdict::Known;
        }
        if let Some(right) = known.iter().find(|known| case::is_same(known, name)) {
            return Verdict::Mistake(Mistake::OtherCase(format!("{GROUP_PREFIX}{right}")));
        }

        // The commas of a name such as `cn=ops,ou=groups` separate nothing.
        let parts = || name.split([',', ';']).map(str::trim);
        if !name.contains('=') && parts().any(|part| known.contains(part)) {
            let groups = parts().map(|part| format!("{GROUP_PREFIX}{part}"));
            return Verdict::Mistake(Mistake::List(groups.collect()));
        }
        Verdict::Unknown
    }

    fn of_user(&self, principal: &str) -> Verdict {
        let Ok(person) = self.state.people().find_person(principal) else {
            return Verdict::Mistake(Mistake::Ambiguous);
        };
        if !person.is_known {
            // A directory can be set up to give plain names in the place of addresses.
            let is_mistake = !principal.contains('@') && all_have_addresses(self.state);
            return if is_mistake {
                Verdict::Mistake(Mistake::NoAddress)
            } else {
                Verdict::Unknown
            };
        }

        let present = present_names(self.state, &person);
        if present.iter().any(|name| name == principal) {
            return Verdict::Known;
        }
        if let Some(right) = present.iter().find(|name| UserName::are_same(name, principal)) {
            return Verdict::Mistake(Mistake::OtherCase(right.clone()));
        }
        let Some(right) = present.into_iter().next() else { return Verdict::Unknown };

        let address = UserName::without_prefix(principal);
        let had_it = |account: &Account| {
            account.addresses.iter().any(|it| UserName::are_same(&it.email, address))
        };
        Verdict::Mistake(if self.state.accounts().accounts_of(&person).into_iter().any(had_it) {
            Mistake::FormerAddress(right)
        } else if address.contains('@') {
            Mistake::SecondAddress(right)
        } else {
            Mistake::LoginName(right)
        })
    }
}

/// The principals as which a person signs in now.
pub(crate) fn present_names(state: &State, person: &User) -> Vec<String> {
    let accounts = state.accounts().accounts_of(person);
    if !accounts.is_empty() {
        let addresses =
            accounts.into_iter().filter_map(current_address).filter(|it| !it.is_passed_on);
        return addresses.map(|it| UserName::of_address(&it.email).into_principal()).collect();
    }

    // The users of another provider have no accounts, and are known only by their logins.
    let has_signed_in = |name: &&String| {
        let mut tokens = state.auth().tokens().by_subject_prefix(name);
        tokens.any(|(_, token)| *token.subject == ***name)
            || state.management().users().spellings(name).iter().any(|known| known.user == **name)
    };
    person.names.iter().filter(has_signed_in).cloned().collect()
}

fn is_malformed(principal: &str) -> bool {
    let Some(prefix) = HOLDER_PREFIXES.iter().find(|prefix| principal.starts_with(*prefix)) else {
        return false;
    };
    check_principal(principal).is_err() || principal.starts_with(&prefix.repeat(2))
}

fn all_have_addresses(state: &State) -> bool {
    let accounts = &state.identity().sign_ins().accounts;
    let mut addresses = accounts.iter().filter_map(current_address).peekable();
    addresses.peek().is_some() && addresses.all(|address| address.email.contains('@'))
}

fn groups_with_members(state: &State) -> BTreeSet<&str> {
    let accounts = state.identity().sign_ins().accounts.iter();
    let of_accounts = accounts.flat_map(|account| &account.groups).map(String::as_str);
    let memberships = state.auth().groups();
    let of_logins = memberships.principals().flat_map(|principal| memberships.of(principal));
    of_accounts.chain(of_logins.filter_map(|group| group.strip_prefix(GROUP_PREFIX))).collect()
}

/// Reads `user:a@x,user:b@x` and `user:a@x, b@x`. No address has a comma, but a group can.
fn list_of_principals(text: &str) -> Option<Vec<String>> {
    let parts: Vec<&str> = text.split([',', ';']).map(str::trim).collect();
    let has_prefix = |part: &&str| HOLDER_PREFIXES.iter().any(|prefix| part.starts_with(prefix));
    let is_list =
        parts.len() > 1 && (UserName::is_user(text) || parts.iter().skip(1).any(has_prefix));
    is_list.then(|| parts.into_iter().filter(|part| !part.is_empty()).map(principal_of).collect())
}
