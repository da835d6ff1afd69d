//! The files of the dashboard. They hold no data, so they need no credential.

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use ring::digest::{SHA256, digest};

/// The page can load only its own files, and no text can become markup or code.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// Returns the addresses and contents of files in the directory `dashboard`.
macro_rules! files {
    ($($name:literal),* $(,)?) => {
        [$((concat!("/dashboard/", $name), include_str!(concat!("../dashboard/", $name)))),*]
    };
}

pub(crate) fn routes() -> Router {
    let page = ("/", include_str!("../dashboard/index.html"));
    let parts = files![
        "documents.js",
        "dom.js",
        "format.js",
        "icon.svg",
        "main.js",
        "pages/cluster.js",
        "pages/groups.js",
        "pages/nodes.js",
        "pages/partition.js",
        "pages/plugins.js",
        "pages/queues.js",
        "pages/ranges.js",
        "pages/recipes.js",
        "pages/sessions.js",
        "parts.js",
        "pictures.css",
        "pictures/canvas.js",
        "pictures/map.js",
        "pictures/ranges.js",
        "pictures/ring.js",
        "pictures/strip.js",
        "route.js",
        "shell.js",
        "store.js",
        "style.css",
    ];
    let mut router = Router::new();
    for (path, content) in parts.into_iter().chain([page]) {
        let hash = digest(&SHA256, content.as_bytes());
        let digits = hash.as_ref().iter().take(12);
        let digits: String = digits.map(|byte| format!("{byte:02x}")).collect();
        let tag = format!("\"{digits}\"");
        let serve = async move |request: HeaderMap| respond(path, content, &tag, &request);
        router = router.route(path, get(serve));
    }
    router
}

fn respond(path: &str, content: &'static str, tag: &str, request: &HeaderMap) -> Response {
    let kind = match path.rsplit_once('.') {
        Some((_, "js")) => "text/javascript; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        _ => "text/html; charset=utf-8",
    };
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::ETAG, tag),
        // Browsers ask each time, so that they never mix the files of two releases.
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    // This also finds the tag in a list, and behind the `W/` of a proxy that compresses.
    let mut cached = request.get_all(header::IF_NONE_MATCH).iter();
    match cached.any(|tags| tags.to_str().is_ok_and(|tags| tags.contains(tag))) {
        true => (StatusCode::NOT_MODIFIED, headers).into_response(),
        false => (headers, content).into_response(),
    }
}
