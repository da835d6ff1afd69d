//! A blocking client of the HTTP API.

use std::sync::LazyLock;

use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::{Cluster, PATIENCE};

/// Runs the requests of all threads.
pub static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime")
});

/// A client of one server.
#[derive(Clone, Debug)]
pub struct Http {
    url: String,
    client: reqwest::Client,
    headers: Vec<(String, String)>,
}

#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: reqwest::header::HeaderMap,
    /// A string if the body is not JSON.
    pub body: Value,
}

impl Http {
    pub fn of(cluster: &Cluster, id: u64) -> Self {
        Self::at(cluster.url(id))
    }

    pub fn at(url: String) -> Self {
        let _ = folkmoot_io::verifier::provider().install_default();
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]);
        Self {
            url,
            // The runtime serves no idle connection, so it would not notice their ends.
            client: client.pool_max_idle_per_host(0).build().expect("a client"),
            headers: Vec::new(),
        }
    }

    /// Returns a client that also sends this header.
    pub fn with(&self, name: &str, value: impl ToString) -> Self {
        let mut other = self.clone();
        other.headers.push((name.to_owned(), value.to_string()));
        other
    }

    pub fn with_token(&self, token: &str) -> Self {
        self.with("authorization", format!("Bearer {token}"))
    }

    /// Prepares a request. `Value::Null` is no body.
    pub fn request(&self, method: &str, path: &str, body: &Value) -> reqwest::RequestBuilder {
        let url = format!("{}{path}", self.url);
        let mut request = self.client.request(method.parse().expect("a method"), url);
        if !body.is_null() {
            request = request.header("content-type", "application/json");
            request = request.body(body.to_string());
        }
        let headers = self.headers.iter();
        headers.fold(request, |request, (name, value)| {
            request.header(name, value)
        })
    }

    pub fn send(&self, method: &str, path: &str, body: Value) -> Answer {
        self.try_send(method, path, &body).expect("a response")
    }

    /// Like [`Http::send`], for a server that can be down.
    pub fn try_send(&self, method: &str, path: &str, body: &Value) -> reqwest::Result<Answer> {
        let request = self.request(method, path, body).timeout(PATIENCE);
        RUNTIME.block_on(async {
            let response = request.send().await?;
            let (status, headers) = (response.status().as_u16(), response.headers().clone());
            let text = response.text().await?;
            Ok(Answer {
                status,
                headers,
                body: serde_json::from_str(&text).unwrap_or(Value::String(text)),
            })
        })
    }

    pub fn get(&self, path: &str) -> Answer {
        self.send("GET", path, Value::Null)
    }
}

impl Answer {
    /// Returns the body of a success.
    #[track_caller]
    pub fn ok(self) -> Value {
        assert!((200..300).contains(&self.status), "{self:?}");
        self.body
    }

    /// Returns the error, which must have this status and code.
    #[track_caller]
    pub fn refused(self, status: u16, code: &str) -> Value {
        let found = (self.status, self.body["error"]["code"].as_str());
        assert_eq!(found, (status, Some(code)), "{self:?}");
        self.body["error"].clone()
    }
}
