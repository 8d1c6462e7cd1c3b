//! Writes the auth state to the records of a snapshot, and loads it from them.

use std::sync::Arc;

use muster_log::record::Kind;
use muster_log::{
    BindingRecord, BindingRecords, EndedTokenRecord, EndedTokenRecords, LoginRecords,
    MembershipRecord, MembershipRecords, RevocationRecord, RevocationRecords, TokenRecord,
    TokenRecords,
};

use crate::auth::bindings::{Resource, RoleSet};
use crate::auth::groups::MembershipSource;
use crate::auth::revocation_list::RevokedToken;
use crate::auth::{AuthState, bindings};
use crate::secret::Digest;
use crate::snapshot::{RecordChunks, StateLoadError, read_digest};

impl AuthState {
    pub(crate) fn records(&self) -> impl Iterator<Item = Kind> + Send + '_ {
        let configuration = self.configuration.as_deref().cloned().map(Kind::AuthConfiguration);
        let bindings = RecordChunks::of(self.binding_records())
            .map(|entries| Kind::Bindings(BindingRecords { entries }));
        let revocations = RecordChunks::of(self.subject_revocation_records())
            .map(|revocations| Kind::Revocations(RevocationRecords { revocations }));
        let tokens = RecordChunks::of(self.token_records())
            .map(|tokens| Kind::Tokens(TokenRecords { tokens }));
        let memberships = RecordChunks::of(self.membership_records())
            .map(|memberships| Kind::Memberships(MembershipRecords { memberships }));
        let logins = RecordChunks::of(self.logins.records())
            .map(|logins| Kind::Logins(LoginRecords { logins }));
        let revocation_list = RecordChunks::of(self.revocation_list_records())
            .map(|tokens| Kind::EndedTokens(EndedTokenRecords { tokens }));
        let unused_root =
            self.unused_root.map(|unused_root| Kind::UnusedRootToken(unused_root.record()));

        configuration
            .into_iter()
            .chain(bindings)
            .chain(revocations)
            .chain(tokens)
            .chain(revocation_list)
            .chain(memberships)
            .chain(logins)
            .chain(unused_root)
    }

    /// Each resource starts with a record without a principal, so that an empty binding is saved
    /// too.
    fn binding_records(&self) -> impl Iterator<Item = BindingRecord> {
        self.bindings.iter().flat_map(|(resource, binding)| {
            let header =
                BindingRecord { resource: Some(resource.to_proto()), ..BindingRecord::default() };
            let entries = binding.iter().map(|(principal, roles)| BindingRecord {
                resource: Some(resource.to_proto()),
                principal: principal.as_ref().to_owned(),
                roles: roles.iter().map(|role| role.name.to_owned()).collect(),
            });
            std::iter::once(header).chain(entries)
        })
    }

    fn token_records(&self) -> impl Iterator<Item = TokenRecord> {
        self.tokens.iter().map(|(digest, token)| TokenRecord {
            digest: digest.to_vec().into(),
            subject: token.subject.as_ref().to_owned(),
            expires_us: token.expires.as_micros(),
            issued_index: token.issued_index,
            created_by: token.created_by.as_deref().unwrap_or_default().to_owned(),
            issued_us: token.issued.as_micros(),
            browser_session_id: token.browser_session.as_deref().unwrap_or_default().to_owned(),
        })
    }

    fn subject_revocation_records(&self) -> impl Iterator<Item = RevocationRecord> {
        self.tokens.subject_revocations().iter().map(|(subject, revocation)| RevocationRecord {
            subject: subject.as_ref().to_owned(),
            before_index: revocation.before_index,
        })
    }

    fn revocation_list_records(&self) -> impl Iterator<Item = EndedTokenRecord> {
        self.tokens.revocation_list().iter().map(|(digest, token)| EndedTokenRecord {
            digest: digest.to_vec().into(),
            expires_us: token.expires.as_micros(),
            revoked_index: token.revoked_index,
        })
    }

    /// Each principal starts with a record without a group, which holds the time of its claim.
    fn membership_records(&self) -> impl Iterator<Item = MembershipRecord> {
        self.groups.iter().flat_map(|(principal, groups)| {
            let header = MembershipRecord {
                principal: principal.as_ref().to_owned(),
                claim_reduced_us: self
                    .groups
                    .claim_times
                    .get(principal)
                    .map_or(0, |time| time.as_micros()),
                ..MembershipRecord::default()
            };
            let memberships = groups.iter().map(|(group, source)| MembershipRecord {
                principal: principal.as_ref().to_owned(),
                group: group.as_ref().to_owned(),
                by_hand: source.by_hand,
                by_claim: source.by_claim,
                claim_reduced_us: 0,
            });
            std::iter::once(header).chain(memberships)
        })
    }

    pub(crate) fn load_bindings(&mut self, records: BindingRecords) -> Result<(), StateLoadError> {
        for record in records.entries {
            let resource = record
                .resource
                .and_then(|resource| Resource::from_proto(&resource).ok())
                .ok_or(StateLoadError::FieldDamaged("resource"))?;
            if record.principal.is_empty() {
                self.bindings.create(resource);
                continue;
            }
            let roles = bindings::find_roles(&record.roles, resource.kind(), RoleSet::ALL)
                .map_err(|_| StateLoadError::FieldDamaged("roles"))?;
            self.bindings.set(&resource, &record.principal, roles);
        }
        Ok(())
    }

    pub(crate) fn load_tokens(&mut self, records: TokenRecords) -> Result<(), StateLoadError> {
        for record in records.tokens {
            let digest = read_digest("digest", &record.digest)?;
            if self.tokens.last_digest().is_some_and(|last| *last >= digest) {
                return Err(StateLoadError::OrderWrong("tokens"));
            }
            let expires = record.expires();
            self.tokens.insert(digest, &record.subject, expires, record.issued_index);
            self.tokens.set_creator(&digest, &record.created_by);
            let issued = crate::LogTime::from_micros(record.issued_us);
            self.tokens.set_origin(&digest, issued, &record.browser_session_id);
        }
        Ok(())
    }

    /// Revocations must be loaded before the tokens, so that each token is counted as valid or
    /// revoked.
    pub(crate) fn load_subject_revocations(
        &mut self,
        records: RevocationRecords,
    ) -> Result<(), StateLoadError> {
        for record in records.revocations {
            let last = self.tokens.subject_revocations().last();
            let is_misplaced = last.is_some_and(|last| last.as_ref() >= record.subject.as_str());
            if is_misplaced || !self.tokens.is_empty() {
                return Err(StateLoadError::OrderWrong("revocations"));
            }
            self.tokens.load_subject_revocation(&record.subject, record.before_index);
        }
        Ok(())
    }

    pub(crate) fn load_revocation_list(
        &mut self,
        records: EndedTokenRecords,
    ) -> Result<(), StateLoadError> {
        for record in records.tokens {
            let digest = read_digest("digest", &record.digest)?;
            if self.tokens.revocation_list().last().is_some_and(|last| *last >= digest) {
                return Err(StateLoadError::OrderWrong("ended tokens"));
            }
            let expires = record.expires();
            self.tokens.load_revoked_token(
                digest,
                RevokedToken { expires, revoked_index: record.revoked_index },
            );
        }
        Ok(())
    }

    pub(crate) fn load_memberships(&mut self, records: MembershipRecords) {
        for record in records.memberships {
            if record.group.is_empty() {
                self.groups.add_principal(&record.principal);
                if record.claim_reduced_us > 0 {
                    let claim_time = record.claim_reduced();
                    self.groups.claim_times.insert(Arc::from(record.principal), claim_time);
                }
            } else {
                let source =
                    MembershipSource { by_hand: record.by_hand, by_claim: record.by_claim };
                self.groups.set(&record.principal, &record.group, source);
            }
        }
    }

    pub(crate) fn load_logins(&mut self, records: LoginRecords) -> Result<(), StateLoadError> {
        for record in records.logins {
            let digest: Digest = read_digest("digest", &record.digest)?;
            let loaded = self.logins.load(digest, record);
            loaded.map_err(|_| StateLoadError::FieldDamaged("nonce_digest"))?;
        }
        Ok(())
    }

    pub(crate) fn load_configuration(&mut self, configuration: muster_log::OidcConfig) {
        self.configuration = Some(Arc::new(configuration));
    }
}
