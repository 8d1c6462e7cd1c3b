//! The commands that are clients of a server, and what all commands share: connections, input and
//! output.

mod access;
mod apply;
pub mod arguments;
mod audit;
pub mod client;
pub mod cluster;
mod connector;
pub mod console;
mod data_key;
mod directory;
mod doctor;
pub mod environment;
pub mod format;
mod health;
mod incident;
mod installation;
mod job;
pub mod key_files;
pub mod license_authority;
mod login;
pub mod output;
mod own_program;
mod pachctl;
mod policy;
pub mod progress;
mod receiver;
pub mod replica;
mod restore;
mod silence;
pub mod status;
mod tls;
mod upgrade;
mod user;

pub use upgrade::update_check::{UpdateCheck, Verdict};

use clap::Subcommand;
use futures::future::LocalBoxFuture;

use self::client::connect::Invocation;
use self::output::{Exit, Failure};
use self::pachctl::{auth, contexts, create_context, enterprise, idp, inspect, license, version};

#[derive(Debug, Subcommand)]
#[expect(private_interfaces, reason = "other crates only pass a command on to `run`")]
pub enum Command {
    #[command(subcommand)]
    License(license::License),
    #[command(subcommand)]
    Auth(auth::Auth),
    #[command(subcommand)]
    Idp(idp::Idp),
    #[command(subcommand)]
    User(user::User),
    #[command(subcommand)]
    Directory(directory::Directory),
    #[command(subcommand)]
    Enterprise(enterprise::Enterprise),
    #[command(subcommand)]
    Config(contexts::Config),
    Init(Box<installation::Init>),
    Install(installation::Install),
    InstallSecrets(installation::InstallSecrets),
    Bundle(installation::Pack),
    Connect(create_context::Connect),
    Login(login::Login),
    Logout(login::Logout),
    Whoami(login::Whoami),
    Token(job::Token),
    Version(version::Show),
    #[command(subcommand)]
    Inspect(inspect::Inspect),
    #[command(subcommand)]
    Tls(tls::Tls),
    Console(console::Console),
    Status(status::ShowStatus),
    Doctor(doctor::Doctor),
    Health(health::CheckHealth),
    #[command(subcommand)]
    Upgrade(upgrade::Upgrade),
    #[command(subcommand)]
    Replica(replica::Replica),
    #[command(subcommand)]
    DataKey(data_key::DataKey),
    #[command(subcommand)]
    Restore(restore::Restore),
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    #[command(subcommand)]
    Policy(policy::Policy),
    #[command(subcommand)]
    Access(access::Access),
    #[command(subcommand)]
    Silence(silence::Silence),
    #[command(subcommand)]
    Receiver(receiver::Receiver),
    #[command(subcommand)]
    Connector(connector::Connector),
    Apply(apply::ApplyArgs),
    Diff(apply::DiffArgs),
    Export(apply::ExportArgs),
    #[command(subcommand)]
    Incident(incident::Incident),
    #[command(subcommand)]
    Audit(audit::Audit),
}

pub fn run(command: Command, invocation: Invocation) -> Result<(), Failure> {
    match command {
        Command::License(command) => block_on(license::run(command, &invocation)),
        Command::Auth(command) => block_on(auth::run(command, &invocation)),
        Command::Idp(command) => block_on(idp::run(command, &invocation)),
        Command::User(command) => block_on(user::run(command, &invocation)),
        Command::Directory(command) => block_on(directory::run(command, &invocation)),
        Command::Enterprise(command) => block_on(enterprise::run(command, &invocation)),
        Command::Config(command) => block_on(contexts::run(command, &invocation)),
        Command::Connect(command) => {
            block_on(create_context::connect(&command, &invocation.environment))
        }
        Command::Init(command) => command.run(&invocation.environment),
        Command::Install(command) => block_on(command.run()),
        Command::InstallSecrets(command) => command.run(),
        Command::Bundle(command) => command.run(),
        Command::Login(command) => block_on(command.run(&invocation)),
        Command::Logout(command) => block_on(command.run(&invocation)),
        Command::Whoami(command) => block_on(command.run(&invocation)),
        Command::Token(command) => block_on(command.run(&invocation)),
        Command::Version(command) => block_on(version::run(command, invocation)),
        Command::Inspect(command) => block_on(inspect::run(command, &invocation)),
        Command::Tls(command) => tls::run(&command),
        Command::Console(command) => block_on(command.run(&invocation)),
        Command::Status(command) => block_on(command.run(&invocation)),
        Command::Doctor(command) => block_on(command.run(&invocation)),
        Command::Health(command) => block_on(command.run()),
        Command::Upgrade(command) => block_on(upgrade::run(command, &invocation)),
        Command::Replica(command) => block_on(replica::run(command, &invocation)),
        Command::DataKey(command) => block_on(data_key::run(command, &invocation)),
        Command::Restore(command) => block_on(restore::run(command, &invocation)),
        Command::Cluster(command) => block_on(cluster::run(command, &invocation)),
        Command::Policy(command) => block_on(policy::run(command, &invocation)),
        Command::Access(command) => block_on(access::run(command, &invocation)),
        Command::Silence(command) => block_on(silence::run(command, &invocation)),
        Command::Receiver(command) => block_on(receiver::run(command, &invocation)),
        Command::Connector(command) => block_on(connector::run(command, &invocation)),
        Command::Apply(command) => block_on(apply::apply(command, &invocation)),
        Command::Diff(command) => block_on(apply::diff(command, &invocation)),
        Command::Export(command) => block_on(apply::export(command, &invocation)),
        Command::Incident(command) => block_on(incident::run(command, &invocation)),
        Command::Audit(command) => block_on(audit::run(command, &invocation)),
    }
}

/// Runs a client command. A second thread serves its connections, so that they answer pings and
/// notice their end while the command waits for a person or a pipe.
pub fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    block_on_boxed(Box::pin(command))
}

/// Not generic, so that the runtime is compiled once, and each command's future only in its box.
fn block_on_boxed(command: LocalBoxFuture<'_, Result<(), Failure>>) -> Result<(), Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| Failure::new("cannot start").caused_by(&error).exit(Exit::Internal))?
        .block_on(command)
}
