//! What a replica contributes to `muster debug collect`.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use muster_api::DiagnosticsSource;
use muster_base::secrets::redact;
use muster_proto::v1::{DiagnosticsRequest, DiagnosticsResponse};
use muster_web::ops::Ops;
use tokio::runtime::Handle;

use super::reload::LiveSettings;

/// Must be called on the API's runtime, which it describes.
pub(super) fn source(live: Arc<LiveSettings>, ops: Ops) -> DiagnosticsSource {
    let runtime = Handle::current();
    Arc::new(move |request: DiagnosticsRequest| {
        let metrics = ops.render_metrics();
        if request.only_metrics {
            return DiagnosticsResponse { metrics, ..DiagnosticsResponse::default() };
        }
        let settings = live.active().print();
        DiagnosticsResponse {
            metrics,
            settings,
            log: redact::url_credentials(&live.log.recent_lines()).into_owned(),
            process: process_report(&runtime),
        }
    })
}

/// Neither arguments nor environment, which may contain secrets. Without `/proc`, only the runtime.
fn process_report(runtime: &Handle) -> String {
    let tasks = runtime.metrics();
    let mut text = format!(
        "muster {} on {} {}\nworker threads: {}\ntasks: {}\ntasks in the global queue: {}\n",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        std::env::consts::ARCH,
        tasks.num_workers(),
        tasks.num_alive_tasks(),
        tasks.global_queue_depth(),
    );
    if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
        let _ = writeln!(text, "open files: {}", files.count());
    }
    for path in ["/proc/self/status", "/proc/self/limits", "/proc/self/io"] {
        let _ = write!(text, "\n{path}:\n{}\n", read(Path::new(path)));
    }
    text.push_str("\nthreads: where each waits, and its /proc/self/task/ID/stat\n");
    for thread in std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
        let [wait, stat] = ["wchan", "stat"].map(|name| read(&thread.path().join(name)));
        let _ = writeln!(text, "{wait}\t{stat}");
    }
    text
}

fn read(path: &Path) -> String {
    muster_text::read(path).map_or_else(|error| format!("({error})"), |it| it.trim_end().to_owned())
}
