//! Which entries of a list the files own, for lists whose standard output is that of pachctl.

use muster_proto::v1::ExportConfigurationRequest;
use muster_text::escape::escape_line;
use muster_views::configuration::Kind;

use crate::client::connect::Server;
use crate::output;

/// About all entries, or `only` one. Prints nothing if the server is a pachd, which has no such files.
pub(crate) async fn print_note<K: Kind>(server: &Server, only: Option<&str>) {
    let request = ExportConfigurationRequest { sections: vec![K::SECTION.to_owned()] };
    let response = Box::pin(server.call(server.management().export_configuration(request))).await;
    let keys = response.unwrap_or_default().declared;
    let prefix = K::declaration_key("");
    let names = keys.iter().filter_map(|key| key.strip_prefix(&prefix));
    let names: Vec<&str> = names.filter(|name| only.is_none_or(|it| it == *name)).collect();
    if !names.is_empty() {
        output::write_stderr_line(&escape_line(&format!("in files: {}", names.join(", "))));
    }
}
