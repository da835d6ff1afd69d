//! Object stores with the interface of S3.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientConfigKey, ClientOptions, GetOptions, GetRange, MultipartUpload,
    ObjectMeta, ObjectStore as _, ObjectStoreExt as _, ObjectStoreScheme, RetryConfig,
};
use url::Url;

use super::Listing;

/// The time after which a request without any progress has failed.
const IDLE: Duration = Duration::from_secs(30);
/// The maximum time for a listing, which can have many pages.
const LIST_TIMEOUT: Duration = Duration::from_secs(180);
/// The slowest upload that works. The library does not report the progress within a request.
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 8 * 1024;
/// The number of successive attempts without a byte after which a download has failed.
const ATTEMPTS_MAX: u32 = 5;
/// The time between two such attempts.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// A directory in a bucket.
#[derive(Clone, Debug)]
pub(super) struct Prefix {
    store: Arc<AmazonS3>,
    path: Path,
}

/// Returns the path that a URL names, if the URL is one of S3.
pub(super) fn path_in_bucket(url: &Url) -> Option<Path> {
    match ObjectStoreScheme::parse(url) {
        Ok((ObjectStoreScheme::AmazonS3, path)) => Some(path),
        _ => None,
    }
}

impl Prefix {
    pub(super) fn open(text: &str) -> io::Result<Self> {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::open_with(text, variables)
    }

    fn open_with(
        text: &str,
        variables: impl Iterator<Item = (String, String)>,
    ) -> io::Result<Self> {
        let url = Url::parse(text).map_err(io::Error::other)?;
        let Some(path) = path_in_bucket(&url) else {
            return Err(io::Error::other(
                "files cannot be stored at such a URL: use a directory or s3://BUCKET/DIRECTORY, \
                 and set AWS_ENDPOINT for a store other than Amazon's",
            ));
        };
        // This fails only if another part of the program has chosen one.
        let _ = folkmoot_io::verifier::provider().install_default();
        let mut builder = AmazonS3Builder::new()
            .with_url(text)
            // The library's limit includes the body, whatever its size.
            .with_client_options(ClientOptions::new().with_timeout_disabled())
            .with_retry(retries())
            // Some stores lack that request.
            .with_disable_bulk_delete(true);
        for (name, value) in variables {
            // A value from a file often ends with a line break, which no header can contain.
            let value = value.trim();
            if name.starts_with("AWS_")
                && !value.is_empty()
                && let Ok(key) = name.to_ascii_lowercase().parse()
            {
                builder = builder.with_config(key, value);
            }
        }
        let store = match is_plain_http(&builder)? {
            false => builder.build(),
            true => {
                let builder = builder.with_config(Key::Client(ClientConfigKey::AllowHttp), "true");
                // Only a service for credentials or a proxy can need root certificates.
                let without_roots = Key::Client(ClientConfigKey::NoSystemCertificates);
                let built = builder.clone().build();
                built.or_else(|_| builder.with_config(without_roots, "true").build())
            }
        };
        let store = Arc::new(store.map_err(failure)?);
        Ok(Self { store, path })
    }

    pub(super) fn directory(&self, name: &str) -> Self {
        Self {
            store: Arc::clone(&self.store),
            path: self.key(name),
        }
    }

    fn key(&self, file: &str) -> Path {
        self.path.clone().join(file)
    }

    pub(super) async fn put(&self, file: &str, content: Bytes) -> io::Result<()> {
        let (limit, key) = (upload_timeout(&content), self.key(file));
        within(limit, self.store.put(&key, content.into())).await?;
        Ok(())
    }

    pub(super) async fn delete(&self, file: &str) -> io::Result<()> {
        within(IDLE, self.store.delete(&self.key(file))).await
    }

    pub(super) async fn has(&self, file: &str) -> io::Result<bool> {
        match within(IDLE, self.store.head(&self.key(file))).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            found => found.map(|_| true),
        }
    }

    pub(super) async fn list(&self) -> io::Result<Listing> {
        let listed = self.store.list_with_delimiter(Some(&self.path));
        let listed = within(LIST_TIMEOUT, listed).await?;
        let name = |path: &Path| path.filename().map(str::to_owned);
        let files = listed.objects.iter().map(|object| &object.location);
        Ok(Listing {
            files: files.filter_map(name).collect(),
            directories: listed.common_prefixes.iter().filter_map(name).collect(),
        })
    }

    pub(super) async fn sizes(&self) -> io::Result<BTreeMap<String, u64>> {
        let listed = self.store.list_with_delimiter(Some(&self.path));
        let objects = within(LIST_TIMEOUT, listed).await?.objects.into_iter();
        let size = |object: ObjectMeta| Some((object.location.filename()?.to_owned(), object.size));
        Ok(objects.filter_map(size).collect())
    }

    /// Begins an object that is written in parts.
    pub(super) async fn begin(&self, file: &str) -> io::Result<Parts> {
        let upload = within(IDLE, self.store.put_multipart(&self.key(file))).await?;
        Ok(Parts(upload))
    }

    pub(super) async fn get(&self, file: &str) -> io::Result<Object> {
        let got = within(IDLE, self.store.get(&self.key(file))).await?;
        Ok(Object {
            store: Arc::clone(&self.store),
            meta: got.meta.clone(),
            offset: 0,
            body: Some(got.into_stream()),
        })
    }
}

/// Returns how the library repeats a request: soon, and only for seconds, so that the cause of a
/// lasting failure is reported.
fn retries() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig {
            max_backoff: Duration::from_secs(1),
            ..BackoffConfig::default()
        },
        retry_timeout: Duration::from_secs(15),
        ..RetryConfig::default()
    }
}

/// Checks the endpoint, and returns whether it has no encryption.
fn is_plain_http(builder: &AmazonS3Builder) -> io::Result<bool> {
    let keys = [Key::S3Endpoint, Key::Endpoint];
    let Some(endpoint) = keys.iter().find_map(|key| builder.get_config_value(key)) else {
        return Ok(false);
    };
    match Url::parse(&endpoint).as_ref().map(Url::scheme) {
        Ok("http") => Ok(true),
        Ok("https") => Ok(false),
        _ => Err(io::Error::other(format!(
            "the endpoint {endpoint:?} is not a URL: begin AWS_ENDPOINT with https:// or http://"
        ))),
    }
}

fn upload_timeout(content: &Bytes) -> Duration {
    IDLE + Duration::from_secs((content.len() / UPLOAD_BYTES_PER_SECOND_MIN) as u64)
}

async fn within<T>(
    limit: Duration,
    request: impl Future<Output = object_store::Result<T>>,
) -> io::Result<T> {
    match tokio::time::timeout(limit, request).await {
        Ok(result) => result.map_err(failure),
        Err(_) => {
            let text = format!("the store has not answered for {} s", limit.as_secs());
            Err(io::Error::new(ErrorKind::TimedOut, text))
        }
    }
}

fn failure(error: object_store::Error) -> io::Error {
    match error {
        object_store::Error::NotFound { .. } => io::Error::new(ErrorKind::NotFound, error),
        error => io::Error::other(error),
    }
}

/// An object that is being written in parts, one at a time. Parallel parts would each make little
/// progress on a slow connection.
pub(super) struct Parts(Box<dyn MultipartUpload>);

impl Parts {
    pub(super) async fn add(&mut self, part: Bytes) -> io::Result<()> {
        within(upload_timeout(&part), self.0.put_part(part.into())).await
    }

    pub(super) async fn complete(&mut self) -> io::Result<()> {
        // The store can take minutes to join the parts.
        within(10 * IDLE, self.0.complete()).await?;
        Ok(())
    }

    /// Deletes the parts, which the store would keep otherwise.
    pub(super) async fn abort(&mut self) {
        // The caller reports the failure that made the parts useless.
        let _ = within(IDLE, self.0.abort()).await;
    }
}

/// An object that is being read. The download resumes for as long as it makes progress.
pub(crate) struct Object {
    store: Arc<AmazonS3>,
    meta: ObjectMeta,
    offset: u64,
    /// None after a failure.
    body: Option<BoxStream<'static, object_store::Result<Bytes>>>,
}

impl Object {
    /// Returns the next bytes; none at the end.
    pub(super) async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let mut attempts = 0;
        while self.offset < self.meta.size {
            let error = match self.receive().await {
                Ok(bytes) => {
                    self.offset += bytes.len() as u64;
                    return Ok(Some(bytes));
                }
                Err(error) => error,
            };
            attempts += 1;
            let is_gone = [ErrorKind::NotFound, ErrorKind::StaleNetworkFileHandle];
            if attempts == ATTEMPTS_MAX || is_gone.contains(&error.kind()) {
                return Err(error);
            }
            tokio::time::sleep(ATTEMPT_PAUSE * (attempts - 1)).await;
        }
        Ok(None)
    }

    async fn receive(&mut self) -> io::Result<Bytes> {
        let mut body = match self.body.take() {
            Some(body) => body,
            None => self.resume().await?,
        };
        let bytes = within(IDLE, async { body.next().await.transpose() }).await?;
        let bytes = bytes.ok_or(ErrorKind::UnexpectedEof)?;
        self.body = Some(body);
        Ok(bytes)
    }

    async fn resume(&self) -> io::Result<BoxStream<'static, object_store::Result<Bytes>>> {
        let options = GetOptions {
            range: Some(GetRange::Offset(self.offset)),
            ..GetOptions::default()
        };
        let got = within(IDLE, self.store.get_opts(&self.meta.location, options)).await?;
        if (&got.meta.e_tag, got.meta.size) != (&self.meta.e_tag, self.meta.size) {
            let text = "the object was replaced while it was read";
            return Err(io::Error::new(ErrorKind::StaleNetworkFileHandle, text));
        }
        Ok(got.into_stream())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opening sends no request.
    fn open(url: &str, endpoint: &str) -> io::Result<String> {
        let variables = [
            ("AWS_ENDPOINT", endpoint),
            ("AWS_ACCESS_KEY_ID", "user"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(Prefix::open_with(url, variables.into_iter())?.path.into())
    }

    #[test]
    fn only_urls_of_s3_are_accepted() {
        let endpoint = "http://127.0.0.1:1";
        for url in [
            "s3://bucket/a/b",
            "s3a://bucket/a/b/",
            "https://s3.eu-west-1.amazonaws.com/bucket/a/b",
            "https://bucket.s3.eu-west-1.amazonaws.com/a/b",
            "https://account.r2.cloudflarestorage.com/bucket/a/b",
        ] {
            assert_eq!(open(url, endpoint).unwrap(), "a/b", "{url}");
        }
        for url in ["memory:///a", "gs://bucket/a", "http://127.0.0.1:1/a"] {
            let error = open(url, endpoint).unwrap_err().to_string();
            assert!(error.contains("cannot be stored"), "{url}: {error}");
        }
        let error = open("s3://bucket", "localhost:1").unwrap_err().to_string();
        assert!(error.contains("begin AWS_ENDPOINT with"), "{error}");
    }
}
