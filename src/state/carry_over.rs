//! What a restore takes from the group's newest backup, whichever backup was chosen: locks, sign-outs,
//! revocations of tokens, offboardings, the end of roles at Muster, and accounts. So a restore gives no access back.
//! Unlocks are not taken, because they would.

use std::collections::BTreeSet;

use muster_log::command::Kind;
use muster_log::{
    AccountId, CarriedOver, ChangeOffboarding, FleetEventKind, Internal, LockUser, Offboarding,
    RecordRollback, Rejection, ReleaseFromLock, RevokeEnrollmentToken, RevokeToken,
    RotateRootToken, UserLock, WithdrawRoles, WithheldRoles,
};
use muster_types::sync_report::within;

use crate::access::AccessRule;
use crate::auth::bindings::Resource;
use crate::auth::principal::{self, Principal};
use crate::auth::tokens::AuthToken;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::identity::accounts::AccountRef;
use crate::level::Feature;
use crate::management::enrollment_tokens::id_of;
use crate::management::policies::Policy;
use crate::management::rollbacks;
use crate::people::offboarding::plan::{Successor, set_roles};
use crate::rpcs::Rpc;
use crate::secret::Digest;
use crate::{LogTime, State, command, limits, owner};

const LISTED_MAX: usize = 1_000;
/// The record has six lists, and some texts.
const LIST_BYTES_MAX: usize = limits::CARRIED_OVER_BYTES_MAX / 7;

/// The access that a state still gives, although a newer one has ended it.
#[derive(Debug, Default)]
pub struct EndedAccess {
    locks: Vec<UserLock>,
    /// An agent that was away has yet to revoke their tokens.
    signed_out: Vec<String>,
    robot_tokens: Vec<(Digest, String)>,
    /// By their IDs.
    enrollment_tokens: Vec<String>,
    /// It replaces a revoked one.
    root_token: Option<Digest>,
    /// The addresses whose release this state lacks.
    released: Vec<String>,
    /// The commands that tell who owns each address: the offboardings that have ended, and then the accounts.
    handovers: Vec<Kind>,
    /// The commands for the other offboardings.
    offboardings: Vec<Kind>,
    /// Their earlier owners have returned, and may have new roles.
    undone_offboardings: Vec<Offboarding>,
    roles: Vec<EndedRoles>,
    returning_policies: Vec<String>,
    /// For each lock, a name by which this state finds its person.
    lock_names: Vec<String>,
}

#[derive(Debug)]
struct EndedRoles {
    resource: Resource,
    principal: String,
    kept: Vec<&'static str>,
    ended: Vec<&'static str>,
}

impl State {
    pub fn access_ended_in(&self, newer: &State) -> EndedAccess {
        let mut ended = EndedAccess::default();
        for offboarding in
            newer.management.offboardings().iter().filter(|it| self.lacks_offboarding(it))
        {
            let own = self.management.offboardings().get(&offboarding.user);
            if own.is_none_or(|own| own.begun() < offboarding.begun()) {
                ended.released.push(offboarding.user.clone());
            }
            let steps =
                if offboarding.is_ended { &mut ended.handovers } else { &mut ended.offboardings };
            steps.push(Kind::from(ChangeOffboarding {
                user: offboarding.user.clone(),
                begun: Some(Offboarding { is_ended: false, ..offboarding.clone() }),
                added_entries: offboarding.entries.clone(),
                removed_entries: Vec::new(),
                ends: offboarding.is_ended,
            }));
        }

        // A lock of an address that has a new owner is that owner's, so the handovers come first.
        let mut handed_over = self.clone();
        handed_over.execute_all(&ended.handovers);
        for user in handed_over.addresses_passed_on_in(newer, &ended.released) {
            let release = Kind::from(ReleaseFromLock { user, account: String::new() });
            handed_over.execute_all(std::slice::from_ref(&release));
            ended.handovers.push(release);
        }
        let adoptions = handed_over.adoptions_from(newer);
        handed_over.execute_all(&adoptions);
        ended.handovers.extend(adoptions);
        handed_over.compare_with(newer, ended)
    }

    /// The addresses with a lock, here or in `newer`, that have got a new owner there. An address without
    /// roles passes on without an offboarding.
    fn addresses_passed_on_in(&self, newer: &State, released: &[String]) -> BTreeSet<String> {
        let has_passed_on = |user: &str, still_locked: &[AccountId]| {
            let email = UserName::without_prefix(user);
            let [holders, later_holders] = [self, newer].map(|state| {
                let holders = state.accounts().holders_of(email);
                Vec::from_iter(holders.iter().map(|it| AccountRef::of_row(it.account).to_id()))
            });
            let is_gone = |id| !later_holders.contains(id) && !still_locked.contains(id);
            !holders.is_empty() && !later_holders.is_empty() && holders.iter().all(is_gone)
        };

        // A next owner whom this state does not get to know takes the address at their next login.
        let is_adopting = self.has(Feature::AdoptedAccounts);
        let own = self.management.locks().active();
        let own = own.filter(|lock| is_adopting && has_passed_on(&lock.user, &[]));
        let later = newer.management.locks().active().filter(|lock| {
            has_passed_on(&lock.user, &lock.accounts) && !released.contains(&lock.user)
        });
        own.chain(later).map(|lock| lock.user.clone()).collect()
    }

    fn compare_with(&self, newer: &State, ended: EndedAccess) -> EndedAccess {
        let own_locks = self.management.locks();
        // After a rollback, somebody may have unlocked the user here.
        let is_missing = |lock: &&UserLock| match own_locks.get(&lock.user) {
            Some(own) if own.is_unlocked => own.is_sign_out || own.unlocked() < lock.locked(),
            Some(own) => own.connector_id != lock.connector_id && lock.connector_id.is_empty(),
            None => true,
        };

        let revoked = |prefix| {
            let tokens = self.auth.tokens().by_subject_prefix(prefix);
            tokens.filter(|(digest, _)| newer.auth.tokens().is_revoked(digest))
        };
        let with_subject =
            |(digest, token): (&Digest, &AuthToken)| (*digest, token.subject.to_string());
        // The revoked root token stays if there is none to replace it.
        let new_root_token = newer.auth.tokens().by_subject_prefix(principal::ROOT).next();
        let root_token = revoked(principal::ROOT).next().and(new_root_token);

        let remaining = newer.management.enrollment_tokens();
        let enrollment_tokens = self.management.enrollment_tokens().iter().filter(|token| {
            (token.created()..=token.expires()).contains(&newer.time)
                && remaining.iter().all(|it| it.digest != token.digest)
        });
        let locks: Vec<UserLock> =
            newer.management.locks().active().filter(is_missing).cloned().collect();
        let is_lost_sign_out = |lock: &&UserLock| {
            let own = own_locks.get(&lock.user);
            lock.is_unlocked && own.is_none_or(|own| own.locked() < lock.locked())
        };
        let sign_outs = newer.management.locks().iter_after("").filter(is_lost_sign_out);
        let mut signed_out: Vec<String> = sign_outs.map(|lock| lock.user.clone()).collect();
        // After a rollback, a lock reaches only the addresses that this state knows.
        let names = locks.iter().flat_map(|lock| lock.spellings.iter().chain([&lock.user]));
        let unknown = names.filter(|name| {
            let email = UserName::without_prefix(name);
            !self.accounts().is_held(email) && newer.accounts().is_held(email)
        });
        signed_out.extend(unknown.cloned());
        let is_undone = |own: &&Offboarding| {
            own.begun() <= newer.time && newer.management.offboardings().get(&own.user).is_none()
        };
        let is_kept = |own: &Policy| {
            newer
                .management
                .policies()
                .get(&own.definition.name)
                .is_some_and(|it| it.definition == own.definition)
        };
        let returning = self.management.policies().iter().filter(|policy| !is_kept(policy));
        EndedAccess {
            lock_names: locks.iter().map(|lock| self.name_for_lock(lock)).collect(),
            locks,
            signed_out,
            undone_offboardings: self
                .management
                .offboardings()
                .all_active()
                .filter(is_undone)
                .cloned()
                .collect(),
            roles: self.roles_ended_in(newer),
            returning_policies: returning.map(|policy| policy.definition.name.clone()).collect(),
            robot_tokens: revoked(principal::ROBOT_PREFIX).map(with_subject).collect(),
            enrollment_tokens: enrollment_tokens.map(|token| id_of(&token.digest)).collect(),
            root_token: root_token.map(|(digest, _)| *digest),
            ..ended
        }
    }

    /// The lock of a person whose address has a new owner is named after no address.
    fn name_for_lock(&self, lock: &UserLock) -> String {
        let mut accounts = lock.accounts.iter().map(AccountRef::of_id);
        match accounts.find(|key| self.accounts().stored_account(*key).is_some()) {
            Some(key) if !self.people().find_user(&lock.user).has_account(key) => {
                UserName::of_address(&key.name()).into_principal()
            }
            Some(_) | None => lock.user.clone(),
        }
    }

    fn lacks_offboarding(&self, newer: &Offboarding) -> bool {
        let Some(own) = self.management.offboardings().get(&newer.user) else {
            return self.has(Feature::Offboardings);
        };
        own.begun() < newer.begun()
            || (own.begun() == newer.begun() && own != newer && !own.is_ended)
    }

    fn roles_ended_in(&self, newer: &State) -> Vec<EndedRoles> {
        let mut all = Vec::new();
        // Without auth, a group has no roles at all.
        if !newer.auth.is_on() {
            return all;
        }
        for (resource, binding) in self.auth.bindings().iter() {
            for (principal, roles) in binding {
                let remaining =
                    newer.auth.bindings().get(resource).and_then(|it| it.get(principal));
                let remains = |name: &&str| {
                    remaining.is_some_and(|it| it.iter().any(|role| role.name == *name))
                };
                let (kept, ended): (Vec<_>, Vec<_>) =
                    roles.iter().map(|role| role.name).partition(remains);
                if !ended.is_empty() {
                    all.push(EndedRoles {
                        resource: resource.clone(),
                        principal: principal.to_string(),
                        kept,
                        ended,
                    });
                }
            }
        }
        all
    }

    /// The commands that follow the locks. This state must know of its restore, so that agents keep newer policies.
    pub fn steps_after_locks(&self, ended: &EndedAccess, newer: &State) -> Vec<Kind> {
        let mut steps: Vec<Kind> = Vec::new();
        for roles in &ended.roles {
            steps.push(set_roles(&roles.resource, &roles.principal, roles.kept.iter().copied()));
        }

        for undone in &ended.undone_offboardings {
            let begun = Some(Offboarding { is_ended: true, ..undone.clone() });
            let removed_entries = undone.entries.clone();
            steps.push(Kind::from(ChangeOffboarding {
                user: undone.user.clone(),
                begun,
                removed_entries,
                ..ChangeOffboarding::default()
            }));
        }

        let mut rehearsed = self.clone();
        for user in &ended.released {
            let policy_steps =
                rehearsed.policy_steps(user, |policy| newer.successor_in(policy, user));
            rehearsed.execute_all(&policy_steps);
            steps.extend(policy_steps);
            // An agent that was away still has to withdraw the roles, and to hand them over.
            steps.extend(newer.pending_withdrawals_of(user));
        }
        steps.extend(ended.offboardings.iter().cloned());
        steps
    }

    /// The new address of a user who has moved, if this state's policy names it.
    fn successor_in(&self, policy: &str, user: &str) -> Successor<'_> {
        let offboarding = self.management.offboardings().get(user);
        let Some(present) = offboarding.and_then(|it| self.people().present_name(it)) else {
            return Successor::Nobody;
        };
        let policy = self.management.policies().get(policy);
        let mut principals = policy.into_iter().flat_map(|it| &it.definition.principals);
        match principals.find(|name| UserName::are_same(name, &present)) {
            Some(name) => Successor::NewAddress(name),
            None => Successor::Nobody,
        }
    }

    fn pending_withdrawals_of(&self, user: &str) -> Vec<Kind> {
        let mut steps = Vec::new();
        for row in self.management.clusters().iter() {
            for pending in
                row.withdrawals.iter().filter(|it| UserName::are_same(&it.principal, user))
            {
                let withdrawal = Some(pending.clone());
                steps.push(WithdrawRoles { clusters: vec![row.id.clone()], withdrawal }.into());
            }
        }
        steps
    }

    /// A rejected step leaves the others in force.
    fn execute_all(&mut self, steps: &[Kind]) {
        for step in steps {
            drop(command::execute(step, self, &Principal::Internal(Internal::AuthServer)));
        }
    }

    /// Follows [`State::restore`]. `found` has the name of the `newer` backup, and why the newest one
    /// could not be used.
    pub fn carry_over(&mut self, newer: Option<&State>, found: CarriedOver) {
        let Some(newer) = newer else { return self.quarantine.set_carried_over(found) };
        let ended = self.access_ended_in(newer);
        let listed = ended.listed_in(found, self);
        self.quarantine.set_carried_over(listed.clone());

        let index = self.index;
        for (digest, _) in &ended.robot_tokens {
            self.auth.tokens.revoke(digest, index);
        }
        if let Some(digest) = ended.root_token {
            self.auth.tokens.revoke_subject(principal::ROOT, index, usize::MAX);
            self.auth.tokens.insert(digest, principal::ROOT, LogTime::NEVER, index);
        }
        // So that neither a replica's file nor an import brings back a token from the lost time.
        self.auth.tokens.add_revocations_of(newer.auth.tokens(), index);
        self.management
            .enrollment_tokens
            .retain(|token| !ended.enrollment_tokens.contains(&id_of(&token.digest)));
        self.execute_all(&ended.handovers);
        for lock in &ended.locks {
            self.take_lock(lock.clone());
        }
        self.repeat_sign_outs_of(&listed);
        self.execute_all(&self.steps_after_locks(&ended, newer));
    }

    fn repeat_sign_outs_of(&mut self, carried_over: &CarriedOver) {
        let now = self.time;
        for name in &carried_over.signed_out_users {
            let user = self.people().find_user(name);
            self.people_handler().withdraw_keys_of(&user);
            self.people_handler().sign_out_of_clusters(name, now, "a restore has lost a sign-out");
        }
    }

    /// The lock keeps its author, its reason and its accounts, which may be newer than this state.
    fn take_lock(&mut self, mut lock: UserLock) {
        let Some(earlier) = self.management.locks.stored_or_new(&lock.user) else { return };
        lock.user = earlier.user;
        // The clock may have been reset.
        lock.set_locked(lock.locked().min(self.time));
        lock.set_id_tokens_until(self.management.id_token_expiry(&self.identity, self.time));

        let author = Principal::Internal(Internal::AuthServer);
        self.events.record_change(self.entry(), FleetEventKind::UserLocked, &lock.user, &author);
        let person = self.people().find_person(&lock.user).unwrap_or_default();
        self.people_handler().enforce_lock(lock, person);
    }
}

impl ReplicatedCommand for RecordRollback {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(format!("restore noticed by {}", rollbacks::name_of(self)))
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        if rollbacks::record(self, state)?
            && let Some(carried_over) = &self.carried_over
        {
            state.repeat_sign_outs_of(carried_over);
        }
        Ok(())
    }
}

impl EndedAccess {
    /// `state` is the one that will store the list.
    pub fn listed_in(&self, mut found: CarriedOver, state: &State) -> CarriedOver {
        if state.has(Feature::WithheldRoles) {
            let at_muster = self.roles.iter().filter(|it| it.resource == Resource::Cluster);
            let withheld = at_muster.take(LISTED_MAX).map(|it| WithheldRoles {
                principal: it.principal.clone(),
                roles: it.ended.iter().map(|role| (*role).to_owned()).collect(),
            });
            found.withheld_roles = within(LIST_BYTES_MAX, withheld);
            found.returning_policies = first(self.returning_policies.iter());
            found.signed_out_users = first(self.signed_out.iter());
        }

        let mut robots: Vec<&String> = self.robot_tokens.iter().map(|(_, robot)| robot).collect();
        robots.dedup();
        CarriedOver {
            locked_users: first(self.locks.iter().map(|lock| &lock.user)),
            robots: first(robots.into_iter()),
            enrollment_tokens: first(self.enrollment_tokens.iter()),
            has_new_root_token: self.root_token.is_some(),
            ..found
        }
    }

    /// These are repeated once a rollback is recorded. Only then does a lock know that its user may have an ID
    /// token from the lost time, and withdraw the key.
    pub fn lock_commands(&self) -> Vec<Kind> {
        let locks = self.locks.iter().zip(&self.lock_names);
        locks
            .map(|(lock, name)| LockUser { user: name.clone(), reason: lock.reason.clone() }.into())
            .collect()
    }

    /// For a group that is already running, as after a rollback of its volumes. [`State::steps_after_locks`] follow.
    pub fn commands(&self) -> Vec<Kind> {
        let robot_tokens = self.robot_tokens.iter().map(|(digest, _)| {
            Kind::RevokeToken(RevokeToken { token_digest: digest.to_vec().into() })
        });
        let enrollment_tokens = self
            .enrollment_tokens
            .iter()
            .map(|id| Kind::RevokeEnrollmentToken(RevokeEnrollmentToken { id: id.clone() }));
        let root_token = self.root_token.map(|digest| {
            let token_digest = digest.to_vec().into();
            Kind::RotateRootToken(RotateRootToken { token_digest, ..RotateRootToken::default() })
        });
        let handovers = self.handovers.iter().cloned();
        handovers
            .chain(self.lock_commands())
            .chain(robot_tokens)
            .chain(enrollment_tokens)
            .chain(root_token)
            .collect()
    }
}

fn first<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    within(LIST_BYTES_MAX, names.take(LISTED_MAX).cloned())
}
