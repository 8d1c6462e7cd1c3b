//! Prints the plan of a migration, and executes it: as a snapshot file, or in a running group.

use std::path::{Path, PathBuf};

use clap::Args;
use muster_base::license::{TrustRoot, TrustRoots};
use muster_base::secrets::data_key::{DataKey, KEY_TEXT_BYTES_MIN};
use muster_cli::arguments::confirm;
use muster_cli::client::connect::Invocation;
use muster_cli::client::remote::Remote;
use muster_cli::output;
use muster_cli::output::{Exit, Failure};
use muster_cli::progress::Progress;
use muster_pachyderm::enterprise_v2::LicenseRecord;
use muster_text::file_name;

use super::connector_settings::{self, ConnectorFile};
use super::group_settings::GroupSettings;
use super::plan::Omission;
use super::plan::{Plan, PlanError, Target};
use super::server_data::ServerData;
use super::{api_reader, import, plan_format};

// Not a doc comment: clap would print it as the description of each command.
#[derive(Debug, Args)]
pub(super) struct Destination {
    /// Write a snapshot for `--restore`; the file must not exist yet.
    #[arg(long, value_name = "FILE", requires = "data_key_file", conflicts_with = "import")]
    snapshot: Option<PathBuf>,
    /// File with the data key of the new group, which encrypts the secrets in the snapshot.
    #[arg(long, value_name = "FILE", requires = "snapshot")]
    data_key_file: Option<PathBuf>,
    /// For --snapshot: PEM file of a key that may sign the license, besides Pachyderm's.
    #[arg(long, value_name = "FILE")]
    license_public_key: Vec<PathBuf>,
    /// Import into the running group of --address or of the enterprise context. Nothing that it has
    /// is replaced, so the import can be repeated.
    #[arg(long)]
    import: bool,
    /// File with an activation code to use instead of the server's, for example after its expiry.
    #[arg(long, value_name = "FILE")]
    license_file: Option<PathBuf>,
    /// A copy of a file that a connector names, such as /dexcreds/ca.pem=ca.pem. Its content replaces
    /// the path in the connector. May be repeated.
    #[arg(long, value_name = "PATH=FILE", value_parser = ConnectorFile::parse)]
    connector_file: Vec<ConnectorFile>,
    /// Only print the plan.
    #[arg(long)]
    dry_run: bool,
    /// Import without a confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    remote: Remote,
}

impl Destination {
    pub(super) async fn migrate(
        self,
        mut source: ServerData,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        if let Some(file) = &self.license_file {
            let activation_code = read_file(file)?;
            source.license = Some(LicenseRecord { activation_code, expires: None });
        }
        connector_settings::convert(&mut source, &self.connector_file)?;

        if self.import {
            return self.import_into_group(source, invocation).await;
        }
        let Some((file, key_file)) = self.snapshot.as_deref().zip(self.data_key_file.as_deref())
        else {
            self.print_plan(source, Target::Snapshot(None))?;
            output::write_stderr_line("nothing was written: add --snapshot FILE or --import");
            return Ok(());
        };
        self.write_snapshot(source, file, key_file)
    }

    fn write_snapshot(
        &self,
        source: ServerData,
        file: &Path,
        key_file: &Path,
    ) -> Result<(), Failure> {
        let cannot_write = || Failure::new(format!("cannot write {}", file.display()));
        if file.exists() {
            return Err(cannot_write().cause("the file exists already"));
        }
        let key = read_data_key(key_file)?;
        self.verify_license(&source)?;
        let plan = self.print_plan(source, Target::Snapshot(Some(key)))?;
        if self.dry_run {
            return Ok(());
        }

        let progress = Progress::start("writing the snapshot");
        let written = super::snapshot::write_snapshot(plan.state, file);
        drop(progress);
        written.map_err(|error| cannot_write().caused_by(&error))?;

        print_root_token(plan.generated_root_token.as_deref());
        output::write_stderr_line(&format!(
            "wrote {0}\nnext: start the replicas with --restore {0} and \
             the same --data-key-file",
            file.display()
        ));
        require_complete(&plan.omissions)
    }

    async fn import_into_group(
        self,
        source: ServerData,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let mut server = self.remote.connect_for_plan(invocation).await?;
        let settings = Box::pin(GroupSettings::read(&server)).await?;
        let hint = "--token-file, or the enterprise context, needs the token of a clusterAdmin";
        let group = api_reader::read(&server, hint).await?;
        let is_auth_on = group.roles.is_some();

        let plan = self.print_plan(source, Target::Group(Box::new(group), settings))?;
        if self.dry_run {
            return Ok(());
        }
        if !self.yes {
            confirm::repeat_if_redirected(&plan_format::text(&plan));
            let question = format!("This imports the plan into {}.", server.address);
            confirm::require_yes(&question, "add --yes to import, or --dry-run")?;
        }

        let generated = plan.generated_root_token.as_deref();
        // The token is printed before anything can fail, because it cannot be requested again.
        print_root_token(generated);
        import::execute(&mut server, &plan.steps, is_auth_on, generated).await?;
        output::write_stderr_line(&format!("imported into {}", server.address));
        require_complete(&plan.omissions)
    }

    fn print_plan(&self, source: ServerData, target: Target) -> Result<Plan, Failure> {
        let progress = Progress::start("making the plan");
        let plan = Plan::new(source, target);
        drop(progress);
        let mut plan = plan.map_err(|error| plan_failure(&error))?;

        if plan.omitted_clusters > 0 {
            plan.notes.push(format!(
                "clusters that are not migrated ({}) get no renewed license until you register them",
                plan.omitted_clusters
            ));
        }

        self.remote.output.print(|| plan_format::text(&plan), || plan_format::json(&plan))?;
        Ok(plan)
    }

    /// A running group verifies a license itself, but trusts the license in a snapshot.
    fn verify_license(&self, source: &ServerData) -> Result<(), Failure> {
        let Some(license) = &source.license else { return Ok(()) };
        let invalid = |name: &str, error| {
            Failure::new(format!("{name} is not a public key")).caused_by(&error)
        };
        let mut roots = vec![TrustRoot::pachyderm().map_err(|it| invalid("the built-in key", it))?];
        for path in &self.license_public_key {
            let name = file_name(path);
            let root = TrustRoot::from_pem(&name, &read_file(path)?);
            roots.push(root.map_err(|error| invalid(&name, error))?);
        }
        let verified = TrustRoots::new(roots).verify_even_if_expired(&license.activation_code);
        verified.map(drop).map_err(|error| {
            Failure::new("cannot verify the license")
                .caused_by(&error)
                .hint("specify the public key of the license authority with --license-public-key")
        })
    }
}

fn plan_failure(error: &PlanError) -> Failure {
    let failure = Failure::new("cannot migrate").caused_by(error);
    match error {
        PlanError::Essential { .. } => failure,
        PlanError::NoLicense | PlanError::LicenseExpired | PlanError::LicenseInvalid(_) => {
            failure.hint("name a file with a valid activation code with --license-file")
        }
    }
}

/// A pipeline must not go on as if the old server could be switched off.
fn require_complete(omissions: &[Omission]) -> Result<(), Failure> {
    let skipped = omissions.iter().filter(|it| it.is_skipped).count();
    if skipped == 0 {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the migration has skipped {skipped} item(s), and written all others"
    ))
    .hint("the plan lists them with their reasons: create those that you need by hand")
    .exit(Exit::Degraded))
}

/// Prints to standard error, so that standard output has only the plan.
fn print_root_token(token: Option<&str>) {
    if let Some(token) = token {
        output::write_stderr_line(&format!("new root token, store it securely: {token}"));
    }
}

fn read_data_key(file: &Path) -> Result<DataKey, Failure> {
    DataKey::from_text(&read_file(file)?).ok_or_else(|| {
        Failure::new(format!("{} has fewer than {KEY_TEXT_BYTES_MIN} bytes", file_name(file)))
            .hint("openssl rand -hex 32 creates a data key")
    })
}

/// The trimmed text of a file, which must not be empty.
pub(super) fn read_file(path: &Path) -> Result<String, Failure> {
    let failure = Failure::new(format!("cannot read {}", file_name(path)));
    match muster_text::read(path) {
        Ok(text) if text.trim().is_empty() => Err(failure.cause("the file is empty")),
        Ok(text) => Ok(text.trim().to_owned()),
        Err(error) => Err(failure.caused_by(&error)),
    }
}
