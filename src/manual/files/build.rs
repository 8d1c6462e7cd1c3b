//! Lists the files of `docs/` and the changelog, so that the crate includes each of them.

use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

#[expect(clippy::disallowed_methods, reason = "Cargo gives a build script its paths in variables")]
fn main() -> Result<(), Box<dyn Error>> {
    let docs = Path::new(&env::var("CARGO_MANIFEST_DIR")?).join("../../../docs");
    println!("cargo::rerun-if-changed=../../../docs");

    let mut files = Vec::new();
    collect(&docs, &mut files)?;
    files.sort();

    let mut table = "&[\n".to_owned();
    for file in files {
        let name = file.strip_prefix(&docs)?.to_str().ok_or("a file name is not UTF-8")?;
        let source = format!("/../../../docs/{name}");
        writeln!(
            table,
            r#"({name:?}, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), {source:?}))),"#
        )?;
    }
    table.push_str(
        r#"("CHANGELOG.md", include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../CHANGELOG.md")))]"#,
    );
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("files.rs"), table)?)
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let extension = path.extension().and_then(|extension| extension.to_str());
        if path.is_dir() {
            collect(&path, files)?;
        } else if matches!(extension, Some("md" | "png" | "svg" | "json")) {
            files.push(path);
        }
    }
    Ok(())
}
