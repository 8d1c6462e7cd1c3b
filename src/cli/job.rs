//! `muster token`, and the flags with which a job signs in without a stored secret.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use muster_base::net::failover::{DISCOVER, Discovery};
use muster_identity::token_exchange::{ExchangeClient, ExchangeError};
use muster_pachyderm::admin_v2::InspectClusterRequest;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response};

use crate::client::connect::{Invocation, Server};
use crate::client::remote::request_failure;
use crate::client::remote::{Connection, read_token};
use crate::environment::Environment;
use crate::output::{self, Failure};

#[derive(Debug, Args)]
pub(crate) struct JobOptions {
    /// Sign in as the job of this connector, with the token of its platform. That token comes from
    /// `--job-token-file`, from the variable `MUSTER_JOB_TOKEN`, or from GitHub Actions.
    #[arg(long, value_name = "CONNECTOR", value_parser = NonEmptyStringValueParser::new())]
    job: Option<String>,
    /// File with the job's token, such as the projected token of a Kubernetes service account.
    #[arg(long, value_name = "FILE", requires = "job")]
    job_token_file: Option<PathBuf>,
    /// The audience to request from GitHub Actions. Default: Muster's issuer.
    #[arg(long, value_name = "AUDIENCE", requires = "job", conflicts_with = "job_token_file")]
    job_audience: Option<String>,
}

/// Print a token with which a CI job signs in to one cluster. `pachctl` and the Python client accept it
/// as an OIDC ID token. It is valid for an hour.
#[derive(Debug, Args)]
#[command(mut_arg("job", |job| job.required(true)))]
pub(crate) struct Token {
    /// ID of the cluster.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    cluster: String,
    #[command(flatten)]
    options: JobOptions,
    #[command(flatten)]
    connection: Connection,
}

impl Token {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.connection.connect(invocation).await?;
        let token = self.options.id_token(&server, &self.cluster, &invocation.environment).await?;
        output::secret(&format!("{token}\n"))
    }
}

impl JobOptions {
    pub(crate) fn is_given(&self) -> bool {
        self.job.is_some()
    }

    /// An ID token for the cluster with this ID, or for Muster if `cluster` is empty.
    pub(crate) async fn id_token(
        &self,
        server: &Server,
        cluster: &str,
        environment: &Environment,
    ) -> Result<String, Failure> {
        let issuer = issuer(server).await?;
        let client = ExchangeClient::new(issuer, &server.roots).map_err(|error| failure(&error))?;
        let own_token = self.own_token(&client, environment).await?;

        let connector = self.job.as_deref().unwrap_or_default();
        client.id_token(connector, &own_token, cluster).await.map_err(|error| failure(&error))
    }

    async fn own_token(
        &self,
        client: &ExchangeClient,
        environment: &Environment,
    ) -> Result<String, Failure> {
        if let Some(path) = &self.job_token_file {
            return read_token(path);
        }
        if let Some(token) = &environment.job_token {
            return Ok(token.trim().to_owned());
        }
        let Some((url, bearer)) = &environment.github_token_request else {
            return Err(Failure::new("no token from this job's CI platform was found")
                .hint("in GitHub Actions, give the job the permission id-token: write")
                .hint("elsewhere, set MUSTER_JOB_TOKEN or add --job-token-file FILE"));
        };

        let audience = self.job_audience.as_deref().unwrap_or(&client.issuer);
        client.github_token(url, bearer, audience).await.map_err(|error| failure(&error))
    }
}

async fn issuer(server: &Server) -> Result<String, Failure> {
    let mut request = Request::new(InspectClusterRequest::default());
    request.metadata_mut().insert(DISCOVER, MetadataValue::from_static("true"));
    let discovery = server.call(async {
        let response = server.admin().inspect_cluster(request).await?;
        Ok(Response::new(Discovery::read(response.metadata())))
    });
    let discovery = discovery
        .await
        .map_err(|status| request_failure(server, "cannot get the issuer of", &status))?;
    discovery.and_then(|it| it.issuer).ok_or_else(|| failure(&ExchangeError::OtherProvider))
}

fn failure(error: &ExchangeError) -> Failure {
    Failure::new("cannot sign in as a job").cause(error.to_string())
}
