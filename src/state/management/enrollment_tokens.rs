//! Tokens that allow only enrolling clusters. They are stored apart from auth tokens, so no other
//! request accepts them.
//!
//! An ordinary token has a number of uses and a short lifetime. A *reusable* token is for one
//! cluster, whose agent can enroll with it again for years.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use muster_log::{
    CreateEnrollmentToken, EnrolledAttributes, EnrollmentToken, ManagedCluster, Rejection,
    RejectionKind, RevokeEnrollmentToken, SetClusterAttributes, UserLock,
};
use prost::Message as _;

use super::{ADMINISTRATOR, Management, require_management};
use crate::access::AccessRule;
use crate::auth::principal::Principal;
use crate::auth::user_name::UserName;
use crate::command::ReplicatedCommand;
use crate::fleet::attribute_changes::AttributeChange;
use crate::identity::accounts::User;
use crate::level::Feature;
use crate::names::{NoteRule, check_visible};
use crate::rejection::{self, invalid};
use crate::rpcs::{self, Rpc};
use crate::{LogTime, State, limits, owner, secret};

/// Bytes of a token's digest that form its ID.
const ID_BYTES: usize = 6;

#[derive(Clone, Debug, Default)]
pub struct EnrollmentTokens {
    by_id: OrdMap<String, Arc<EnrollmentToken>>,
}

pub fn id_of(digest: &[u8]) -> String {
    hex::encode(digest.get(..ID_BYTES).unwrap_or_default())
}

/// The name of a token in the audit log and in events.
pub(crate) fn token_name(id: &str) -> String {
    format!("enrollment-token:{id}")
}

fn is_usable(token: &EnrollmentToken, now: LogTime) -> bool {
    now <= token.expires() && !token.is_suspended
}

impl EnrollmentTokens {
    /// All tokens ordered by ID, including expired tokens that are not deleted yet.
    pub fn iter(&self) -> impl Iterator<Item = &EnrollmentToken> {
        self.by_id.values().map(Arc::as_ref)
    }

    /// The token with this digest, unless it has expired or is suspended. It may be used up.
    pub fn find(&self, digest: &[u8], now: LogTime) -> Result<&EnrollmentToken, Rejection> {
        let given_digest = secret::read("enrollment_token_digest", digest)?;
        if let Some(token) = self.by_id.get(&id_of(digest))
            && let Ok(stored_digest) = secret::read("digest", &token.digest)
            && secret::is_same(&stored_digest, &given_digest)
            && is_usable(token, now)
        {
            return Ok(token.as_ref());
        }
        Err(rejection::new(RejectionKind::EnrollmentTokenInvalid))
    }

    /// The valid tokens that can enroll only this cluster.
    pub fn for_cluster(&self, id: &str, now: LogTime) -> impl Iterator<Item = &EnrollmentToken> {
        self.iter().filter(move |it| !id.is_empty() && it.cluster == id && now <= it.expires())
    }

    pub(crate) fn set(&mut self, token: EnrollmentToken) {
        self.by_id.insert(id_of(&token.digest), Arc::new(token));
    }

    /// Deletes the reusable tokens that have enrolled this cluster, except the token `kept_id`.
    /// They must neither bring a deleted cluster back, nor undo an enrollment with a newer token.
    pub(crate) fn delete_used_reusable(&mut self, cluster: &str, kept_id: Option<&str>) {
        for (id, token) in &self.by_id.clone() {
            let has_enrolled = token.is_reusable && token.uses > 0 && token.cluster == cluster;
            if has_enrolled && kept_id != Some(id) {
                self.by_id.remove(id);
            }
        }
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(&EnrollmentToken) -> bool) {
        for (id, token) in &self.by_id.clone() {
            if !keeps(token) {
                self.by_id.remove(id);
            }
        }
    }

    /// Deletes the user's tokens, but keeps the reusable ones for the user's return. A directory may
    /// disable somebody for a minute, and the clusters need these tokens years later.
    pub(crate) fn suspend_those_of(&mut self, user: &User) {
        self.retain(|token| token.is_reusable || !user.has_name(&token.created_by));
        for token in self.clone().iter().filter(|token| user.has_name(&token.created_by)) {
            self.set(EnrollmentToken { is_suspended: true, ..token.clone() });
        }
    }

    /// Lets the tokens work again that were suspended with this lock.
    pub(crate) fn resume_after(&mut self, lock: &UserLock) {
        for token in self.clone().iter().filter(|token| token.is_suspended) {
            let mut names = lock.spellings.iter().chain([&lock.user]);
            if names.any(|name| UserName::are_same(name, &token.created_by)) {
                self.set(EnrollmentToken { is_suspended: false, ..token.clone() });
            }
        }
    }
}

impl Management {
    /// The clusters whose agents enroll themselves, but could not do so again after losing their
    /// credentials.
    pub fn clusters_without_token(&self, now: LogTime) -> impl Iterator<Item = &str> {
        let lacks_token = move |row: &&ManagedCluster| {
            let observation = row.report.as_ref().and_then(|report| report.observation.as_ref());
            let token = self.enrollment_tokens.by_id.get(&row.enrollment_token_id);
            observation.is_some_and(|observation| observation.enrolls_itself)
                && !token.is_some_and(|token| token.is_reusable && is_usable(token, now))
        };
        self.clusters.iter().filter(lacks_token).map(|row| row.id.as_str())
    }

    /// Runs when a request for a token was repeated, with the digests of both tokens. The earlier
    /// token is deleted, and its uses count against the new token.
    pub(crate) fn replace_enrollment_token(&mut self, earlier: &[u8], new: &[u8]) {
        let tokens = &mut self.enrollment_tokens.by_id;
        if let Some(earlier) = tokens.remove(&id_of(earlier))
            && let Some(new) = tokens.get_mut(&id_of(new))
        {
            Arc::make_mut(new).uses = earlier.uses;
        }
    }
}

impl ReplicatedCommand for CreateEnrollmentToken {
    type Owner = owner::Management;
    type Reply = ();

    /// The token decides about the attributes of its clusters, and so about their policies.
    const ACCESS: AccessRule = ADMINISTRATOR;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_CREATE_ENROLLMENT_TOKEN);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some(token_name(&self.token.as_ref().map_or_default(|token| id_of(&token.digest))))
    }

    fn audited_change(&self, _: &State) -> Option<String> {
        let EnrollmentToken { cluster, max_uses, is_reusable, .. } = self.token.as_ref()?;
        if *is_reusable {
            return Some(format!("reusable for {} seconds for {cluster}", self.seconds));
        }
        let clusters = if cluster.is_empty() { "new clusters" } else { cluster };
        Some(format!("{max_uses} uses in {} seconds for {clusters}", self.seconds))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        require_management(state)?;
        let token = self.token.clone().unwrap_or_default();
        check_token(state, &token, self.seconds)?;

        // Expired tokens are deleted from a copy, because a rejected command must change nothing.
        let now = state.time;
        let mut tokens = state.management.enrollment_tokens.clone();
        tokens.retain(|other| now <= other.expires());
        if tokens.by_id.contains_key(&id_of(&token.digest)) {
            return Err(rejection::new(RejectionKind::TokenTaken));
        }
        let limit = if token.is_reusable {
            limits::REUSABLE_TOKENS_MAX
        } else {
            limits::ENROLLMENT_TOKENS_MAX
        };
        if tokens.iter().filter(|other| other.is_reusable == token.is_reusable).count() >= limit {
            return Err(rejection::too_many("enrollment tokens", limit));
        }

        let token = EnrollmentToken {
            uses: 0,
            is_suspended: false,
            created_by: caller.name().to_owned(),
            ..token
        };
        tokens.set(token.with_created(now).with_expires(now + Duration::from_secs(self.seconds)));
        state.management.enrollment_tokens = tokens;
        Ok(())
    }
}

/// Checks the fields of a new token, and its lifetime in `seconds`.
fn check_token(state: &State, token: &EnrollmentToken, seconds: u64) -> Result<(), Rejection> {
    secret::read("digest", &token.digest)?;
    limits::check_text("description", &token.description, limits::NOTE_BYTES_MAX)?;
    NoteRule::of(state).check("description", &token.description)?;
    limits::check_text("cluster", &token.cluster, limits::TEXT_BYTES_MAX)?;
    check_visible("cluster", &token.cluster)?;
    AttributeChange::new(&attribute_change(token.attributes.as_ref()), NoteRule::of(state))?;

    if !(1..=limits::ENROLLMENT_TOKEN_USES_MAX).contains(&token.max_uses) {
        return Err(invalid("number of uses", "it must be 1 to 1000"));
    }
    if token.is_reusable {
        state.require(Feature::LastingEnrollments)?;
        check_reusable(token, seconds)?;
    } else if !(1..=limits::ENROLLMENT_TOKEN_SECONDS_MAX).contains(&seconds) {
        return Err(invalid("ttl", "it must be at least 1 second and at most 7 days"));
    }
    Ok(())
}

fn check_reusable(token: &EnrollmentToken, seconds: u64) -> Result<(), Rejection> {
    if token.cluster.is_empty() {
        return Err(invalid("cluster", "a reusable token must be for one cluster"));
    }
    if !(1..=limits::REUSABLE_TOKEN_SECONDS_MAX).contains(&seconds) {
        return Err(invalid("ttl", "it must be at least 1 second and at most 3650 days"));
    }
    limits::check_size("token", token.encoded_len(), limits::REUSABLE_TOKEN_BYTES_MAX)
}

impl ReplicatedCommand for RevokeEnrollmentToken {
    type Owner = owner::Management;
    type Reply = ();

    const ACCESS: AccessRule = ADMINISTRATOR;
    const RPC: Option<Rpc> = Some(rpcs::MANAGEMENT_REVOKE_ENROLLMENT_TOKEN);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    /// An unknown ID is not recorded, because the caller may have passed the secret token instead.
    fn audited_resource(&self, state: &State) -> Option<String> {
        let is_known = state.management.enrollment_tokens.by_id.contains_key(&self.id);
        Some(if is_known { token_name(&self.id) } else { "no known enrollment token".to_owned() })
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        require_management(state)?;

        if state.management.enrollment_tokens.by_id.remove(&self.id).is_none() {
            return Err(rejection::new(RejectionKind::EnrollmentTokenUnknown));
        }
        Ok(())
    }
}

/// Converts the attributes to the command that would set them. Its list of clusters stays empty.
pub(crate) fn attribute_change(attributes: Option<&EnrolledAttributes>) -> SetClusterAttributes {
    let EnrolledAttributes { region, tier, labels } = attributes.cloned().unwrap_or_default();
    SetClusterAttributes {
        region: if region.is_empty() { None } else { Some(region) },
        tier: if tier.is_empty() { None } else { Some(tier) },
        set_labels: labels,
        ..SetClusterAttributes::default()
    }
}
