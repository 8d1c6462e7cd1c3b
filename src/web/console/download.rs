//! Bodies of responses: compressed text, and CSV files.

use std::io::{self, Write as _};

use actix_web::http::header::{ACCEPT_ENCODING, CONTENT_DISPOSITION, CONTENT_ENCODING, VARY};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt as _;
use futures::stream::{self, LocalBoxStream};
use tonic::Status;

use super::Outcome;

/// Without it, Excel does not read the file as UTF-8.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The middleware of actix-web would also let all other routes accept compressed requests.
pub(super) fn compressed(
    request: &HttpRequest,
    response: &mut HttpResponseBuilder,
    text: String,
) -> HttpResponse {
    let accepted = request.headers().get(ACCEPT_ENCODING).and_then(|header| header.to_str().ok());
    let is_accepted =
        accepted.is_some_and(|list| list.split(',').any(|encoding| encoding.trim() == "gzip"));
    response.insert_header((VARY, "Accept-Encoding"));
    match is_accepted.then(|| gzip(&text)) {
        Some(Ok(body)) => response.insert_header((CONTENT_ENCODING, "gzip")).body(body),
        Some(Err(_)) | None => response.body(text),
    }
}

fn gzip(text: &str) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(3));
    encoder.write_all(text.as_bytes())?;
    encoder.finish()
}

/// A file with the lines of `header` and `parts`. An error of the first part is the outcome; a later
/// one breaks the connection, so that the browser reports the file as incomplete.
pub(super) async fn csv(
    name: &'static str,
    header: String,
    mut parts: LocalBoxStream<'static, Result<String, Status>>,
) -> Outcome {
    let first = parts.next().await.transpose()?.unwrap_or_default();
    let start = stream::iter([Ok(format!("{BYTE_ORDER_MARK}{header}{first}"))]);
    Ok(HttpResponse::Ok()
        .content_type("text/csv; charset=utf-8")
        .insert_header((CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")))
        .streaming(start.chain(parts.fuse()).map(|part| part.map(Bytes::from))))
}
