//! libpq's connection service file: `[NAME]` is followed by `key=value` lines.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use super::SettingError;
use super::connection_string::Values;
use super::parameters::is_parameter;

/// The parameters of a service, from the first file that has it. Errors contain no value.
pub(super) fn read(
    service: &[u8],
    variables: &BTreeMap<String, Vec<u8>>,
    home: Option<&Path>,
) -> Result<Values, SettingError> {
    let path = |name: &str| {
        let bytes = variables.get(name).filter(|bytes| !bytes.is_empty())?;
        Some(Path::new(OsStr::from_bytes(bytes)).to_owned())
    };
    let existing = |folder: &Path, name: &str| {
        let file = folder.join(name);
        if file.exists() { Some(file) } else { None }
    };
    let user_file = path("PGSERVICEFILE").or_else(|| existing(home?, ".pg_service.conf"));
    let system_file = path("PGSYSCONFDIR").and_then(|it| existing(&it, "pg_service.conf"));

    for file in user_file.into_iter().chain(system_file) {
        let error = |problem: String| SettingError(format!("{}: {problem}", file.display()));
        let text = muster_text::read(&file).map_err(|it| error(it.to_string()))?;
        if let Some(values) = find(&text, service).map_err(error)? {
            return Ok(values);
        }
    }
    let text = "the service of --postgres or PGSERVICE is not defined in PGSERVICEFILE, \
                ~/.pg_service.conf or PGSYSCONFDIR";
    Err(SettingError(text.to_owned()))
}

fn find(text: &str, service: &[u8]) -> Result<Option<Values>, String> {
    let heading = [b"[".as_slice(), service, b"]".as_slice()].concat();
    let mut lines = (1_usize..).zip(text.lines().map(str::trim));
    if !lines.any(|(_, line)| line.as_bytes().starts_with(&heading)) {
        return Ok(None);
    }

    let mut values = Values::new();
    for (number, line) in lines.take_while(|(_, line)| !line.starts_with('[')) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let pair = line.split_once('=').filter(|(name, _)| is_parameter(name));
        let (name, value) = pair
            .filter(|(name, _)| *name != "service")
            .ok_or_else(|| format!("line {number} is not a parameter such as host=NAME"))?;
        // As in libpq, the first value of a parameter applies.
        values.entry(name.to_owned()).or_insert_with(|| value.into());
    }
    Ok(Some(values))
}
