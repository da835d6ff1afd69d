//! The store to which backups and the audit log are written: a directory, or a prefix in an object
//! store. `queue` brings committed entries to its writers, and `reporter` repeats what has failed.

mod queue;
mod reporter;
mod s3;
mod transfer;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use bytes::Bytes;
use folkmoot_io::text::with_causes;
use folkmoot_storage::create_private_dir;
use url::Url;

pub(crate) use self::queue::{LogFeed, Queue, Waiting};
pub(crate) use self::reporter::{Reporter, supervise};
use self::s3::Prefix;
use self::transfer::{BLOCK_BYTES, PART_BYTES};
pub(crate) use self::transfer::{Download, Upload};
use crate::private_file::{PARTIAL, PrivateFile, parent, sync_parent};

/// A function that receives the number of bytes of each read or write.
pub type Progress<'a> = &'a dyn Fn(usize);

/// A directory, or the URL of one in an object store, such as `s3://bucket/backups`.
#[derive(Clone, Debug)]
pub struct Store {
    backend: Backend,
    /// As the user wrote it.
    name: String,
}

#[derive(Clone, Debug)]
enum Backend {
    Directory(PathBuf),
    S3(Prefix),
}

/// The reason a store cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{store}: {}", with_causes(.error))]
pub struct StoreError {
    store: String,
    error: io::Error,
}

impl StoreError {
    /// Returns whether the file or directory does not exist.
    pub(crate) fn is_missing(&self) -> bool {
        self.error.kind() == io::ErrorKind::NotFound
    }

    /// Returns whether the file was replaced while it was read.
    fn is_replaced(&self) -> bool {
        self.error.kind() == io::ErrorKind::StaleNetworkFileHandle
    }
}

/// What a directory contains.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listing {
    pub(crate) files: Vec<String>,
    pub(crate) directories: Vec<String>,
}

impl Store {
    /// Returns whether this is a URL and not the path of a local file.
    #[must_use]
    pub fn is_url(text: &str) -> bool {
        text.contains("://")
    }

    /// Returns whether this is the URL of a bucket, or of a directory in one.
    pub(crate) fn is_bucket(text: &str) -> bool {
        Url::parse(text).is_ok_and(|url| s3::path_in_bucket(&url).is_some())
    }

    /// Returns the local path that a path or a `file://` URL names; none for other URLs.
    #[must_use]
    pub fn local_path(location: &Path) -> Option<PathBuf> {
        let Some(text) = location.to_str().filter(|text| Self::is_url(text)) else {
            return Some(location.to_owned());
        };
        let url = Url::parse(text).ok().filter(|url| url.scheme() == "file")?;
        url.to_file_path().ok()
    }

    /// Opens a store, which need not exist. The credentials for an object store are read from its
    /// usual environment variables, such as `AWS_ACCESS_KEY_ID`.
    ///
    /// # Errors
    ///
    /// The URL is not that of a directory or of S3, or the variables are not valid.
    pub fn open(location: &Path) -> Result<Self, StoreError> {
        let text = location.to_string_lossy();
        let name = text.trim_end_matches('/').to_owned();
        let backend = match Self::local_path(location) {
            Some(path) => Ok(Backend::Directory(path)),
            None => Prefix::open(&text).map(Backend::S3),
        };
        match backend {
            Ok(backend) => Ok(Self { backend, name }),
            Err(error) => Err(StoreError { store: name, error }),
        }
    }

    /// Opens a store on another thread, because that can read files of credentials.
    pub(crate) async fn open_aside(location: PathBuf) -> Result<Self, StoreError> {
        let store = location.display().to_string();
        let opened = blocking(move || Ok(Self::open(&location))).await;
        opened.map_err(|error| StoreError { store, error })?
    }

    /// Opens the store that contains a file.
    ///
    /// # Errors
    ///
    /// As for [`Store::open`].
    pub fn containing(file: &Path) -> Result<Self, StoreError> {
        match Self::local_path(file) {
            Some(path) => Self::open(parent(&path)),
            None => {
                let url = file.to_string_lossy();
                let directory = url.rsplit_once('/').map(|(directory, _)| directory);
                let directory = directory.filter(|directory| Self::is_url(directory));
                let directory = directory.ok_or_else(|| StoreError {
                    store: url.to_string(),
                    error: io::Error::other("the URL names no file: use s3://BUCKET/FILE"),
                })?;
                Self::open(directory.as_ref())
            }
        }
    }

    /// Returns a directory in this one. It need not exist.
    pub(crate) fn directory(&self, name: &str) -> Self {
        let backend = match &self.backend {
            Backend::Directory(path) => Backend::Directory(path.join(name)),
            Backend::S3(prefix) => Backend::S3(prefix.directory(name)),
        };
        let name = self.name_of(name);
        Self { backend, name }
    }

    /// Returns the name of a file for messages.
    pub(crate) fn name_of(&self, file: &str) -> String {
        format!("{}/{file}", self.name)
    }

    pub(crate) fn failed(&self, file: &str) -> impl Fn(io::Error) -> StoreError + use<> {
        let store = self.name_of(file);
        move |error| StoreError {
            store: store.clone(),
            error,
        }
    }

    /// Creates the directory of an archive, which only its owner can read.
    pub(crate) async fn create(&self) -> Result<(), StoreError> {
        let Backend::Directory(path) = self.backend.clone() else {
            return Ok(());
        };
        let created = blocking(move || {
            let missing = path.ancestors().take_while(|path| !path.exists()).count();
            create_private_dir(&path)?;
            // Earlier releases created it for everybody. Some network shares have no modes.
            let mode = fs::metadata(&path)?.permissions().mode();
            if mode & 0o077 != 0 {
                let _ = fs::set_permissions(&path, Permissions::from_mode(mode & !0o077));
            }
            let created = path.ancestors().take(missing);
            let mut named = created.filter(|path| *path != Path::new(""));
            named.try_for_each(sync_parent)
        });
        created.await.map_err(self.failed(""))
    }

    /// Deletes the files that a crash has left incomplete. Nobody may be writing to the directory.
    pub(crate) async fn delete_partial(&self) -> Result<(), StoreError> {
        if let Backend::Directory(_) = self.backend {
            for file in self.list().await?.files {
                if Path::new(&file)
                    .extension()
                    .is_some_and(|extension| extension == PARTIAL)
                {
                    self.delete(&file).await?;
                }
            }
        }
        Ok(())
    }

    /// Writes a small file, or replaces it, in one step.
    pub(crate) async fn replace(&self, file: &str, content: Bytes) -> Result<(), StoreError> {
        let written = match &self.backend {
            Backend::Directory(path) => {
                let path = path.join(file);
                blocking(move || PrivateFile::replace(&path, &content)).await
            }
            Backend::S3(prefix) => prefix.put(file, content).await,
        };
        written.map_err(self.failed(file))
    }

    /// Returns whether files can grow. Objects cannot.
    pub(crate) const fn can_append(&self) -> bool {
        matches!(self.backend, Backend::Directory(_))
    }

    /// Replaces everything after the first `kept` bytes of a file, durably. A shorter file counts as
    /// missing.
    pub(crate) async fn append(
        &self,
        file: &str,
        kept: usize,
        content: Bytes,
    ) -> Result<(), StoreError> {
        let Backend::Directory(path) = &self.backend else {
            return Err(self.failed(file)(io::ErrorKind::Unsupported.into()));
        };
        let (path, kept) = (path.join(file), kept as u64);
        let appended = blocking(move || {
            let file = fs::File::options().write(true).open(path)?;
            let (length, end) = (file.metadata()?.len(), kept + content.len() as u64);
            if length < kept {
                let text = "the file was truncated";
                return Err(io::Error::new(io::ErrorKind::NotFound, text));
            }
            file.write_all_at(&content, kept)?;
            if length > end {
                file.set_len(end)?;
            }
            file.sync_data()
        });
        appended.await.map_err(self.failed(file))
    }

    /// Returns the size of each file in this directory.
    pub(crate) async fn sizes(&self) -> Result<BTreeMap<String, u64>, StoreError> {
        let listed = match self.backend.clone() {
            Backend::Directory(path) => {
                let size = |path: &Path, name: String| {
                    let bytes = fs::metadata(path.join(&name))?.len();
                    Ok((name, bytes))
                };
                blocking(move || {
                    let files = list_directory(&path)?.files.into_iter();
                    files.map(|name| size(&path, name)).collect()
                })
                .await
            }
            Backend::S3(prefix) => prefix.sizes().await,
        };
        listed.map_err(self.failed(""))
    }

    /// Returns the bytes that are sent at a time.
    pub(crate) const fn piece_bytes(&self) -> usize {
        match self.backend {
            Backend::Directory(_) => BLOCK_BYTES,
            Backend::S3(_) => PART_BYTES,
        }
    }

    /// Deletes a file, if it exists.
    pub(crate) async fn delete(&self, file: &str) -> Result<(), StoreError> {
        let deleted = match &self.backend {
            Backend::Directory(path) => {
                let path = path.join(file);
                blocking(move || fs::remove_file(path)).await
            }
            Backend::S3(prefix) => prefix.delete(file).await,
        };
        match deleted.map_err(self.failed(file)) {
            Err(error) if !error.is_missing() => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the names of the directories in this one, which need not exist.
    ///
    /// # Errors
    ///
    /// The store cannot be listed.
    pub async fn directories(&self) -> Result<Vec<String>, StoreError> {
        match self.list().await {
            Err(error) if error.is_missing() => Ok(Vec::new()),
            listed => Ok(listed?.directories),
        }
    }

    /// Returns whether a URL, which ends in `name`, names an object, and no prefix of others.
    ///
    /// # Errors
    ///
    /// The store cannot be read.
    pub async fn is_object(url: &Path, name: &str) -> Result<bool, StoreError> {
        let below = Self::open(url)?.list().await?;
        if name.is_empty() || !below.files.is_empty() || !below.directories.is_empty() {
            return Ok(false);
        }
        // The URL of a bucket has no parent.
        let Ok(parent) = Self::containing(url) else {
            return Ok(false);
        };
        match &parent.backend {
            Backend::Directory(path) => Ok(path.join(name).is_file()),
            Backend::S3(prefix) => prefix.has(name).await.map_err(parent.failed(name)),
        }
    }

    /// Reads a small file, if it exists.
    ///
    /// # Errors
    ///
    /// The store cannot be read.
    pub async fn read_note(&self, file: &str) -> Result<Option<Vec<u8>>, StoreError> {
        match self.read(file).await {
            Err(error) if error.is_missing() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Writes a small file at once, and creates this directory for it.
    ///
    /// # Errors
    ///
    /// The store cannot be written.
    pub async fn write_note(&self, file: &str, content: Vec<u8>) -> Result<(), StoreError> {
        self.create().await?;
        self.replace(file, content.into()).await
    }

    /// Returns the names in this directory, in order.
    pub(crate) async fn list(&self) -> Result<Listing, StoreError> {
        let listed = match self.backend.clone() {
            Backend::Directory(path) => blocking(move || list_directory(&path)).await,
            Backend::S3(prefix) => prefix.list().await,
        };
        let mut listing = listed.map_err(self.failed(""))?;
        listing.files.sort_unstable();
        listing.directories.sort_unstable();
        Ok(listing)
    }
}

fn list_directory(path: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // The name of a server's directory can be a link to a disk that is missing.
        match entry.path().is_dir() || name.starts_with("server-") && !entry.path().exists() {
            true => listing.directories.push(name),
            false => listing.files.push(name),
        }
    }
    Ok(listing)
}

/// Runs a function on another thread, because a directory on another machine can hang.
pub(crate) async fn blocking<T: Send + 'static>(
    function: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(function).await?
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
