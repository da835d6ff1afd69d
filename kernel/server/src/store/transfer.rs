//! Reading and writing of large files in a store, piece by piece.

use std::io::{self, Write as _};

use bytes::{Bytes, BytesMut};
use tokio::io::AsyncReadExt as _;

use super::s3::{Object, Parts};
use super::{Backend, Progress, Store, StoreError, blocking};
use crate::private_file::PrivateFile;

/// The size of each read or write of a local file.
pub(super) const BLOCK_BYTES: usize = 1024 * 1024;
/// The size of each part of an object but the last. S3 accepts 10,000 parts of at least 5 MiB.
pub(super) const PART_BYTES: usize = 8 * 1024 * 1024;

/// A file that is being read.
pub(crate) enum Download {
    File(tokio::fs::File),
    Object(Object),
}

impl Download {
    pub(crate) async fn open(store: &Store, file: &str) -> io::Result<Self> {
        Ok(match &store.backend {
            Backend::Directory(path) => Self::File(tokio::fs::File::open(path.join(file)).await?),
            Backend::S3(prefix) => Self::Object(prefix.get(file).await?),
        })
    }

    /// Returns the next bytes; none at the end.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Bytes>> {
        match self {
            Self::File(file) => {
                let mut block = BytesMut::with_capacity(BLOCK_BYTES);
                let bytes = file.read_buf(&mut block).await?;
                Ok((bytes > 0).then(|| block.freeze()))
            }
            Self::Object(object) => object.next().await,
        }
    }
}

impl Store {
    /// Reads a whole file.
    pub(crate) async fn read(&self, file: &str) -> Result<Vec<u8>, StoreError> {
        self.read_with(file, &|_| {}).await
    }

    pub(crate) async fn read_with(
        &self,
        file: &str,
        progress: Progress<'_>,
    ) -> Result<Vec<u8>, StoreError> {
        let read = async || {
            let mut download = Download::open(self, file).await?;
            let mut content = Vec::new();
            while let Some(bytes) = download.next().await? {
                progress(bytes.len());
                content.extend_from_slice(&bytes);
            }
            Ok(content)
        };
        match read().await.map_err(self.failed(file)) {
            // A merge replaces a file of the log once.
            Err(error) if error.is_replaced() => read().await.map_err(self.failed(file)),
            result => result,
        }
    }

    /// Writes a file of any size, which appears once it is complete.
    ///
    /// # Errors
    ///
    /// The store cannot be reached, or refuses the file.
    pub async fn write(
        &self,
        file: &str,
        content: &[u8],
        progress: Progress<'_>,
    ) -> Result<(), StoreError> {
        let mut upload = Upload::new(self, file);
        let written = async {
            for piece in content.chunks(upload.piece_bytes()) {
                upload.write(piece).await?;
                progress(piece.len());
            }
            upload.finish().await
        };
        let written = written.await;
        if written.is_err() {
            upload.abort().await;
        }
        written
    }
}

/// A file that is being written. It appears with [`Upload::finish`].
pub(crate) struct Upload<'a> {
    store: &'a Store,
    name: &'a str,
    buffer: BytesMut,
    /// None until the content exceeds one piece.
    begun: Option<Begun>,
}

enum Begun {
    File(PrivateFile),
    Object(Parts),
}

impl<'a> Upload<'a> {
    pub(crate) fn new(store: &'a Store, name: &'a str) -> Self {
        Self {
            store,
            name,
            buffer: BytesMut::new(),
            begun: None,
        }
    }

    /// Returns the bytes that are sent at a time.
    pub(crate) fn piece_bytes(&self) -> usize {
        self.store.piece_bytes()
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.buffer.extend_from_slice(bytes);
        while self.buffer.len() > self.piece_bytes() {
            let piece = self.buffer.split_to(self.piece_bytes()).freeze();
            let sent = self.send(piece).await;
            sent.map_err(self.store.failed(self.name))?;
        }
        Ok(())
    }

    pub(crate) async fn finish(&mut self) -> Result<(), StoreError> {
        let rest = self.buffer.split().freeze();
        if self.begun.is_none() {
            return self.store.replace(self.name, rest).await;
        }
        let finished = async {
            self.send(rest).await?;
            match &mut self.begun {
                Some(Begun::Object(parts)) => parts.complete().await,
                _ => self.with_file(|file| file.publish()).await,
            }
        };
        finished.await.map_err(self.store.failed(self.name))
    }

    /// Deletes what was written, after a failure.
    pub(crate) async fn abort(mut self) {
        match &mut self.begun {
            Some(Begun::Object(parts)) => parts.abort().await,
            _ => {
                let discard = |file: &mut PrivateFile| {
                    file.discard();
                    Ok(())
                };
                // The caller reports the failure that made the file useless.
                let _ = self.with_file(discard).await;
            }
        }
    }

    async fn send(&mut self, piece: Bytes) -> io::Result<()> {
        if self.begun.is_none() {
            self.begun = Some(match &self.store.backend {
                Backend::Directory(path) => {
                    let path = path.join(self.name);
                    Begun::File(blocking(move || PrivateFile::create(&path)).await?)
                }
                Backend::S3(prefix) => Begun::Object(prefix.begin(self.name).await?),
            });
        }
        match &mut self.begun {
            Some(Begun::Object(parts)) => parts.add(piece).await,
            _ => self.with_file(move |file| file.write_all(&piece)).await,
        }
    }

    /// Lends the local file, if there is one, to a thread that can block.
    async fn with_file(
        &mut self,
        action: impl FnOnce(&mut PrivateFile) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let Some(Begun::File(mut file)) = self.begun.take() else {
            return Ok(());
        };
        let (result, file) = blocking(move || Ok((action(&mut file), file))).await?;
        self.begun = Some(Begun::File(file));
        result
    }
}
