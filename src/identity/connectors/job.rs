//! The connector for jobs, which present the token that their platform has given them. One connector is
//! one identity, and all jobs that match it share that identity.

use std::sync::Arc;

use async_trait::async_trait;
use muster_base::runtime::clock::Clock;
use muster_text::case;
use serde_json::Value;

use super::config_object::{ConfigObject, check_required};
use super::error::{ConnectorConfigError, ConnectorError, invalid_setting};
use super::interface::{CheckRequest, IdentitySource, LoginMethod};
use super::oidc::connector_error;
use super::rest::parse_url;
use super::{CheckReport, ConnectorIdentity, ConnectorOptions, limits};
use crate::oidc_client::{IssuerKeys, OidcError};

/// Clusters know everybody by an address. No mail can have this domain (RFC 2606).
pub const JOB_DOMAIN: &str = "jobs.muster.invalid";

/// The claims that say whose job it is. Everybody on a platform can have a branch `main`, or an
/// environment `production`.
const NARROWING_CLAIMS: [&str; 13] = [
    "sub",
    "repository",
    "repository_id",
    "repository_owner",
    "repository_owner_id",
    "workflow_ref",
    "enterprise_id",
    "project_path",
    "project_id",
    "namespace_path",
    "namespace_id",
    "/kubernetes.io/namespace",
    "/kubernetes.io/serviceaccount/uid",
];

/// The claims that tell an auditor which run or pod has signed in, each with its name in the audit log.
const RUN_CLAIMS: [(&str, &str); 11] = [
    ("sub", "/sub"),
    ("repository", "/repository"),
    ("run_id", "/run_id"),
    ("run_attempt", "/run_attempt"),
    ("actor", "/actor"),
    ("event_name", "/event_name"),
    ("project_path", "/project_path"),
    ("pipeline_id", "/pipeline_id"),
    ("job_id", "/job_id"),
    ("user_login", "/user_login"),
    ("pod", "/kubernetes.io/pod/name"),
];
/// A long subject must not push the run out of the audit record.
const RUN_CLAIM_CHARS_MAX: usize = 160;

/// Anybody can cause these events, and their runs get a token. A fork's `pull_request` gets none.
const EVENTS_OF_STRANGERS: [&str; 8] = [
    "pull_request_target",
    "workflow_run",
    "issue_comment",
    "issues",
    "discussion",
    "discussion_comment",
    "fork",
    "watch",
];
const ADMITS_FORKS: &str = "the rule also admits events such as pull_request_target or workflow_run, which a fork or a \
    stranger can start with the ref of the main branch: restrict event_name or workflow_ref in claims, or set allowForks: true";

const TOKEN_BYTES_MAX: usize = 16 << 10;

pub(super) fn is_job_address(email: &str) -> bool {
    email.trim().rsplit_once('@').is_some_and(|(_, domain)| case::is_same(domain, JOB_DOMAIN))
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JobRefusal {
    #[error("the token is invalid: {0}")]
    InvalidToken(&'static str),
    /// The signature is valid. The caller may learn `received`, which is in its own token.
    #[error("the claim {claim} does not match: the token has {received}")]
    Mismatch { claim: String, received: String },
    #[error(transparent)]
    Failed(#[from] ConnectorError),
}

impl JobRefusal {
    /// A few words without any text from the token, so that the number of different causes is small.
    pub fn cause(&self) -> &str {
        match self {
            JobRefusal::InvalidToken(why) => why,
            JobRefusal::Mismatch { claim, .. } => claim,
            JobRefusal::Failed(ConnectorError::AdmitsNobody) => "faulty connector",
            JobRefusal::Failed(_) => "no keys",
        }
    }
}

struct RequiredClaim {
    /// A name that begins with `/` is a JSON pointer.
    name: String,
    /// The claim must be one of them, or contain one if it is a list.
    values: Vec<String>,
}

#[derive(Debug)]
pub struct IdentifiedJob {
    pub identity: ConnectorIdentity,
    /// Such as `sub=… repository=… run_id=…`.
    pub run: String,
}

pub struct JobConnector {
    issuer: String,
    keys: IssuerKeys,
    /// `iss` and `aud` come first.
    required: Vec<RequiredClaim>,
    groups: Vec<String>,
    allows_forks: bool,
    clock: Arc<dyn Clock>,
}

pub(super) fn create(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<LoginMethod, ConnectorConfigError> {
    let issuer = config.string("issuer")?;
    let audience = config.string("audience")?;
    check_required("issuer", &issuer)?;
    check_required("audience", audience.trim())?;

    let claims = required_claims(config.object("claims")?)?;
    if !claims.iter().any(|claim| NARROWING_CLAIMS.contains(&claim.name.as_str())) {
        return Err(invalid_setting(format!(
            "claims would accept jobs from outside your organization unless it includes one of {}",
            NARROWING_CLAIMS.join(", ")
        )));
    }
    let keys = issuer_keys(config, &issuer, options)?;
    let mut required = Vec::from(
        [("iss", issuer.clone()), ("aud", audience)]
            .map(|(name, value)| RequiredClaim { name: name.to_owned(), values: vec![value] }),
    );
    required.extend(claims);

    let groups = config.strings("groups")?;
    let clock = Arc::clone(&options.clock);
    let allows_forks = config.boolean("allowForks")? == Some(true);
    let connector = JobConnector { issuer, keys, required, groups, allows_forks, clock };
    Ok(LoginMethod::Token(Box::new(connector)))
}

fn required_claims(claims: ConfigObject<'_>) -> Result<Vec<RequiredClaim>, ConnectorConfigError> {
    let mut required = Vec::new();
    for (name, value) in claims.into_members() {
        let mut values = texts(value);
        // A template that lacks its variable must not widen the rule.
        if values.is_empty() || values.iter().any(String::is_empty) {
            return Err(invalid_setting(format!(
                "claims.{name} must be a value or a list of values"
            )));
        }
        if values.iter().any(|value| value.contains('*')) {
            return Err(invalid_setting(format!(
                "claims.{name} has a *, but values must match exactly"
            )));
        }
        // YAML's other spellings of a boolean arrive as text.
        let lower_case: Vec<String> = values.iter().map(|value| value.to_lowercase()).collect();
        for boolean in lower_case.into_iter().filter(|it| it == "true" || it == "false") {
            if !values.contains(&boolean) {
                values.push(boolean);
            }
        }
        required.push(RequiredClaim { name: name.to_owned(), values });
    }
    Ok(required)
}

fn issuer_keys(
    config: &mut ConfigObject<'_>,
    issuer: &str,
    options: &ConnectorOptions,
) -> Result<IssuerKeys, ConnectorConfigError> {
    if let Some(given) = config.json("jwks")? {
        return IssuerKeys::given(given).map_err(|error| invalid_setting(format!("jwks: {error}")));
    }

    let keys_url = config.string("jwksURL")?;
    let (key, url) = if keys_url.is_empty() { ("issuer", issuer) } else { ("jwksURL", &*keys_url) };
    if parse_url(url).is_none() {
        return Err(invalid_setting(format!("{key} must be a URL, unless jwks has the keys")));
    }
    let roots = config.root_cas(&options.roots)?;
    IssuerKeys::fetched(issuer, parse_url(&keys_url), roots).map_err(invalid_setting)
}

/// Platforms send IDs and switches as texts, but YAML makes numbers and booleans of them.
fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::String(text) => vec![text.clone()],
        // The numbers of a protobuf message have a fraction.
        Value::Number(_) | Value::Bool(_) => {
            vec![value.to_string().trim_end_matches(".0").to_owned()]
        }
        Value::Array(values) => values.iter().flat_map(texts).collect(),
        Value::Null | Value::Object(_) => Vec::new(),
    }
}

fn describe_run(claims: &Value) -> String {
    let described = RUN_CLAIMS.iter().filter_map(|(name, pointer)| {
        let value: String =
            texts(claims.pointer(pointer)?).concat().chars().take(RUN_CLAIM_CHARS_MAX).collect();
        Some(format!("{name}={value}"))
    });
    described.collect::<Vec<_>>().join(" ")
}

impl JobConnector {
    /// The required claims, each as `NAME=VALUE|VALUE`. They contain no secret.
    pub fn rule(&self) -> Vec<String> {
        self.required.iter().map(|it| format!("{}={}", it.name, it.values.join("|"))).collect()
    }

    /// Whether this is a rule of GitHub Actions that a stranger's pull request can satisfy.
    fn admits_forks(&self) -> bool {
        let values =
            |name: &str| self.required.iter().find(|it| it.name == name).map(|it| &it.values);
        let subjects = values("sub").map_or(&[][..], Vec::as_slice);
        let is_github = self.issuer.contains("token.actions.")
            || self.required.iter().any(|it| it.name.starts_with("repository"))
            || subjects.iter().any(|it| it.starts_with("repo:"));

        let excludes_forks = if let Some(events) = values("event_name") {
            events.iter().all(|event| !EVENTS_OF_STRANGERS.contains(&event.as_str()))
        } else {
            // The subject says nothing: such a run has that of the default branch.
            values("workflow_ref").is_some()
        };
        is_github && !excludes_forks
    }

    /// The identity of the job that has this token. `id` is that of the connector.
    pub async fn identify(&self, id: &str, token: &str) -> Result<IdentifiedJob, JobRefusal> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(JobRefusal::InvalidToken("it is longer than 16 KiB"));
        }
        let claims = match self.keys.verify(token, self.clock.now()).await {
            Ok(claims) => Value::Object(claims),
            Err(OidcError::InvalidToken(reason)) => return Err(JobRefusal::InvalidToken(reason)),
            Err(error) => return Err(connector_error(error).into()),
        };
        let subject = claims.get("sub").and_then(Value::as_str).unwrap_or_default().to_owned();
        self.check_claims(&claims)?;

        let run = describe_run(&claims);
        tracing::info!(connector = id, subject, run, "a job has presented its token");
        let identity = limits::fit(ConnectorIdentity {
            user_id: id.to_owned(),
            username: id.to_owned(),
            preferred_username: String::new(),
            other_names: Vec::new(),
            directory_server: None,
            email: format!("{id}@{JOB_DOMAIN}"),
            email_verified: true,
            groups: self.groups.clone(),
            connector_data: None,
            authenticated_at: None,
            password_changed_us: 0,
            has_groups_overage: false,
        })?;
        Ok(IdentifiedJob { identity, run })
    }

    fn check_claims(&self, claims: &Value) -> Result<(), JobRefusal> {
        for RequiredClaim { name, values } in &self.required {
            let claim = if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) };
            if !claim.map_or_default(texts).iter().any(|value| values.contains(value)) {
                let received = claim.map_or_else(|| "no such claim".to_owned(), Value::to_string);
                return Err(JobRefusal::Mismatch { claim: name.clone(), received });
            }
        }
        Ok(())
    }
}

#[async_trait]
impl IdentitySource for JobConnector {
    fn has_groups(&self) -> bool {
        true
    }

    fn fault(&self) -> Option<&'static str> {
        (self.admits_forks() && !self.allows_forks).then_some(ADMITS_FORKS)
    }

    async fn check(&self, _: CheckRequest<'_>) -> CheckReport {
        let mut report = CheckReport::default();
        report.record("get the issuer's keys", self.keys.check().await.map_err(connector_error));
        report.token_issuer = Some(self.issuer.clone());
        report.may_logins_work = self.keys.are_usable();
        report
    }
}
