//! Clusters that serve HTTP.

use folkmoot_e2e::Cluster;
pub(crate) use folkmoot_e2e::http::{Answer, Http, RUNTIME};

/// Starts a cluster in which a request without a credential has the shared identity.
pub(crate) fn cluster(servers: usize) -> Cluster {
    let cluster = Cluster::init(servers);
    cluster.serve_http("anonymous = 'client'");
    cluster.start_all()
}

/// Returns a new token, once all running servers have it. The cluster needs a document.
pub(crate) fn token(cluster: &Cluster, identity: &str) -> String {
    let ran = cluster
        .cli()
        .ask(&["auth", "token", identity, "--valid-for", "1h"]);
    cluster.wait_for_agreement();
    ran["token"].as_str().unwrap().to_owned()
}

/// Returns a page's first block in a language, with the test's own addresses in place of the page's.
pub(crate) fn block(page: &str, language: &str, addresses: &[(&str, String)]) -> String {
    let (_, rest) = page.split_once(&format!("```{language}\n")).unwrap();
    let mut text = rest.split_once("```").unwrap().0.to_owned();
    for (shown, own) in addresses {
        assert!(text.contains(*shown), "{shown} is missing in {text}");
        text = text.replace(*shown, own);
    }
    text
}
