//! An S3 server on a directory, for the tests of backups.
//!
//! As development dependencies, its libraries would change the features of shared dependencies, so
//! that these were compiled twice. In a crate of their own, they also cost the demo nothing.

#![allow(clippy::expect_used, reason = "failures panic")]

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use s3s_fs::FileSystem;
use tokio::net::TcpListener;
use tokio::runtime;

/// Starts a server whose only bucket, `backups`, is a directory. Returns the environment for clients,
/// and the address of the server.
pub fn serve(directory: &Path) -> ([(&'static str, String); 3], SocketAddr) {
    fs::create_dir(directory.join("backups")).expect("a directory");
    let mut service = S3ServiceBuilder::new(FileSystem::new(directory).expect("a directory"));
    service.set_auth(SimpleAuth::from_single("user", "secret"));
    let service = service.build();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    listener.set_nonblocking(true).expect("a socket");
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    // The thread ends with the test program.
    std::thread::spawn(move || {
        runtime.block_on(async {
            let listener = TcpListener::from_std(listener).expect("a socket");
            loop {
                let (socket, _) = listener.accept().await.expect("a connection");
                let http = auto::Builder::new(TokioExecutor::new());
                let service = service.clone();
                tokio::spawn(async move {
                    let _ = http.serve_connection(TokioIo::new(socket), service).await;
                });
            }
        });
    });
    let variables = [
        ("AWS_ENDPOINT", format!("http://{address}")),
        ("AWS_ACCESS_KEY_ID", "user".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
    ];
    (variables, address)
}
