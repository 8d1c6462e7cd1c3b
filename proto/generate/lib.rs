//! Generates the code of a crate from its files in `proto/proto`. It uses protox, so that `protoc`
//! is not required.

mod services;

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use prost::Message as _;
use prost_build::Config;

pub type Result = std::result::Result<(), Box<dyn std::error::Error>>;

/// Relative to the folder of a crate, in which cargo runs its build script.
const ROOT: &str = "../proto";

/// The folders of `muster-pachyderm`.
pub const PACHYDERM: &[&str] =
    &["admin", "auth", "enterprise", "google/rpc", "identity", "license", "pfs", "version"];

/// The files of `muster-types`.
pub const TYPES: &[&str] =
    &["muster/v1/agent.proto", "muster/v1/agent_sync.proto", "muster/v1/client_settings.proto"];

/// The settings of all crates. The messages in `secret` get their `Debug` from `masked!`.
pub fn config(secret: &[&str]) -> Config {
    let mut config = Config::new();
    config.btree_map(["."]).skip_debug(secret).service_generator(Box::new(services::Generator));
    config
}

/// Writes the code for the files and folders in `own`, except for those in `lower`, which other
/// crates contain. `descriptors.bin` describes both.
#[expect(
    clippy::disallowed_methods,
    reason = "cargo passes the output folder to build scripts only in this variable"
)]
pub fn compile(config: &mut Config, own: &[&str], lower: &[&str]) -> Result {
    let mut files = Vec::new();
    for path in own.iter().chain(lower) {
        watch(path);
        collect(Path::new(ROOT).join(path), &mut files)?;
    }
    files.sort();
    files.dedup();
    let mut set = protox::compile(&files, [ROOT])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), set.encode_to_vec())?;
    for file in &mut set.file {
        if lower.iter().any(|path| Path::new(file.name()).starts_with(path)) {
            file.service.clear();
            let package = file.package();
            let messages = file.message_type.iter().map(prost_types::DescriptorProto::name);
            let enums = file.enum_type.iter().map(prost_types::EnumDescriptorProto::name);
            if package == "muster.v1" {
                for name in messages.chain(enums) {
                    let rust = format!("::muster_types::v1::{name}");
                    config.extern_path(format!(".{package}.{name}"), rust);
                }
            } else {
                let rust = format!("::muster_pachyderm::{}", package.replace('.', "::"));
                config.extern_path(format!(".{package}"), rust);
            }
        }
    }
    Ok(config.compile_fds(set)?)
}

#[expect(clippy::print_stdout, reason = "cargo reads the output of build scripts")]
fn watch(path: &str) {
    println!("cargo:rerun-if-changed={ROOT}/{path}");
}

fn collect(path: PathBuf, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            collect(entry?.path(), files)?;
        }
    } else if path.extension().is_some_and(|end| end == "proto") {
        files.push(path);
    }
    Ok(())
}
