//! Generates the code of a crate from its files in `proto/proto`. It uses protox, so that `protoc`
//! is not required.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use prost::Message as _;
use tonic_prost_build::Builder;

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
pub fn builder(secret: &[&str]) -> Builder {
    tonic_prost_build::configure()
        .btree_map(".")
        .codec_path("muster_proto_support::Encoded")
        .skip_debug(secret)
}

/// Writes the code for the files and folders in `own`, except for those in `lower`, which other
/// crates contain. `descriptors.bin` describes both.
#[expect(
    clippy::disallowed_methods,
    reason = "cargo passes the output folder to build scripts only in this variable"
)]
pub fn compile(mut builder: Builder, own: &[&str], lower: &[&str]) -> Result {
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
                    builder = builder.extern_path(format!(".{package}.{name}"), rust);
                }
            } else {
                let rust = format!("::muster_pachyderm::{}", package.replace('.', "::"));
                builder = builder.extern_path(format!(".{package}"), rust);
            }
        }
    }
    builder.compile_fds(set)?;
    Ok(adapt_services(&out)?)
}

/// Texts in the code of tonic's generator, and their replacements, which compile much faster.
const REPLACEMENTS: [(&str, &str); 7] = [
    // This macro gives each method lifetime bounds, with which the compiler proves again for every
    // RPC that the whole state is `Send`.
    ("#[async_trait]", "#[muster_proto_support::trait_variant::make(Send)]"),
    // `muster_proto_support` explains these.
    ("Encoded::default()", "Encoded"),
    ("self.inner.unary(", "muster_proto_support::client::unary(&mut self.inner, "),
    (
        "self.inner.server_streaming(",
        "muster_proto_support::client::server_streaming(&mut self.inner, ",
    ),
    ("grpc.unary(", "muster_proto_support::server::unary("),
    // The previous replacement leaves `grpc` unused.
    ("unused_variables,", "unused_variables, unused_mut,"),
    ("grpc.server_streaming(", "muster_proto_support::server::server_streaming(&mut grpc, "),
];

fn adapt_services(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|end| end == "rs") {
            let mut code = fs::read_to_string(&path)?;
            for (generated, replacement) in REPLACEMENTS {
                code = code.replace(generated, replacement);
            }
            fs::write(&path, code)?;
        }
    }
    Ok(())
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
