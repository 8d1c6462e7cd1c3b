//! The style sheet and the scripts, which are part of the binary.

use std::sync::LazyLock;

use actix_web::http::header::CACHE_CONTROL;
use actix_web::{HttpRequest, HttpResponse};
use sha2::{Digest as _, Sha256};

use super::download::compressed;
use crate::page::SUBMIT_ONCE_SCRIPT;
use crate::theme::theme;

/// htmx 4.0.1, `dist/htmx.min.js` of the npm package `htmx.org`. Its license is beside it.
const HTMX: &str = include_str!("assets/htmx.min.js");

/// The name, type and content of each asset. The style sheet extends the sign-in pages' style sheet.
static ASSETS: LazyLock<[(&str, &str, String); 5]> = LazyLock::new(|| {
    let style = theme().style.clone()
        + include_str!("assets/console.css")
        + include_str!("assets/manual.css");
    [
        ("style.css", "text/css; charset=utf-8", style),
        ("htmx.js", "text/javascript; charset=utf-8", HTMX.to_owned()),
        ("console.js", "text/javascript; charset=utf-8", include_str!("assets/console.js").into()),
        ("submit-once.js", "text/javascript; charset=utf-8", SUBMIT_ONCE_SCRIPT.to_owned()),
        ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg").into()),
    ]
});

/// The query of the assets' URLs, which changes with their content.
pub(super) fn version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        let digest = ASSETS
            .iter()
            .fold(Sha256::new(), |digest, (_, _, content)| digest.chain_update(content));
        hex::encode(digest.finalize()).chars().take(12).collect()
    });
    &VERSION
}

pub(super) async fn serve(request: HttpRequest) -> HttpResponse {
    let name = request.match_info().query("name");
    let Some((_, kind, content)) = ASSETS.iter().find(|(known, ..)| *known == name) else {
        return HttpResponse::NotFound().finish();
    };
    let mut response = HttpResponse::Ok();
    // During an upgrade, a page may come from a replica with other assets.
    if request.query_string() == version() {
        response.insert_header((CACHE_CONTROL, "public, max-age=31536000, immutable"));
    }
    compressed(&request, response.content_type(*kind), content.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn htmx_is_the_published_file() {
        let published = "a0abb04f2f45a1f89d1d4844023245537e5e6014c87b144553e0607b4cc32130";
        assert_eq!(hex::encode(Sha256::digest(HTMX)), published);
    }
}
