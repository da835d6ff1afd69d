//! Clusters that serve HTTP, and a blocking client.

use std::sync::LazyLock;

use folkmoot_e2e::{Cluster, PATIENCE};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

/// Runs the requests of all threads.
pub(crate) static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_all().build().unwrap());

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

/// A client of one server.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    url: String,
    client: reqwest::Client,
    headers: Vec<(String, String)>,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: reqwest::header::HeaderMap,
    /// A string if the body is not JSON.
    pub(crate) body: Value,
}

impl Http {
    pub(crate) fn of(cluster: &Cluster, id: u64) -> Self {
        Self::at(cluster.url(id))
    }

    pub(crate) fn at(url: String) -> Self {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]);
        Self {
            url,
            // The runtime serves no idle connection, so it would not notice their ends.
            client: client.pool_max_idle_per_host(0).build().unwrap(),
            headers: Vec::new(),
        }
    }

    /// Returns a client that also sends this header.
    pub(crate) fn with(&self, name: &str, value: impl ToString) -> Self {
        let mut other = self.clone();
        other.headers.push((name.to_owned(), value.to_string()));
        other
    }

    pub(crate) fn with_token(&self, token: &str) -> Self {
        self.with("authorization", format!("Bearer {token}"))
    }

    /// Prepares a request. `Value::Null` is no body.
    pub(crate) fn request(
        &self,
        method: &str,
        path: &str,
        body: &Value,
    ) -> reqwest::RequestBuilder {
        let url = format!("{}{path}", self.url);
        let mut request = self.client.request(method.parse().unwrap(), url);
        if !body.is_null() {
            request = request.header("content-type", "application/json");
            request = request.body(body.to_string());
        }
        let headers = self.headers.iter();
        headers.fold(request, |request, (name, value)| {
            request.header(name, value)
        })
    }

    pub(crate) fn send(&self, method: &str, path: &str, body: Value) -> Answer {
        let request = self.request(method, path, &body).timeout(PATIENCE);
        RUNTIME.block_on(async {
            let response = request.send().await.unwrap();
            let (status, headers) = (response.status().as_u16(), response.headers().clone());
            let text = response.text().await.unwrap();
            Answer {
                status,
                headers,
                body: serde_json::from_str(&text).unwrap_or(Value::String(text)),
            }
        })
    }

    pub(crate) fn get(&self, path: &str) -> Answer {
        self.send("GET", path, Value::Null)
    }
}

impl Answer {
    /// Returns the body of a success.
    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        assert!((200..300).contains(&self.status), "{self:?}");
        self.body
    }

    /// Returns the error, which must have this status and code.
    #[track_caller]
    pub(crate) fn refused(self, status: u16, code: &str) -> Value {
        let found = (self.status, self.body["error"]["code"].as_str());
        assert_eq!(found, (status, Some(code)), "{self:?}");
        self.body["error"].clone()
    }
}
