//! Look-ups of host names, which continue in the background.
//!
//! With one silent name server, each look-up takes five seconds, and with none, it fails. The
//! addresses of a name rarely change, so the last known ones serve meanwhile.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

/// The time in which a working name server answers, after which known addresses are used.
const PROMPT: Duration = Duration::from_millis(30);

/// The addresses of a name, at least one, or the reason why there are none.
pub type Found = Result<Vec<SocketAddr>, LookUpError>;

/// The reason why a name has no addresses. All callers that wait for one look-up get a copy.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LookUpError {
    /// The error of the system's resolver.
    #[error(transparent)]
    Failed(Arc<io::Error>),
    #[error("the name has no address")]
    NoAddress,
    /// The runtime has stopped.
    #[error("the look-up was cancelled")]
    Cancelled,
}

/// The names that were looked up, each as `HOST:PORT`. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Names(Arc<Mutex<HashMap<String, Name>>>);

#[derive(Debug, Default)]
struct Name {
    known: Vec<SocketAddr>,
    /// The result of the look-up in progress. Only one runs at a time, because each blocks a thread.
    pending: Option<watch::Receiver<Option<Found>>>,
}

impl Names {
    /// Returns the addresses of a name: the present ones if they are found promptly, and otherwise
    /// the last known ones. Without any, it waits for the name server.
    ///
    /// # Errors
    ///
    /// The name has never had an address.
    pub async fn addresses(&self, name: &str) -> Found {
        self.or_known(name, self.look_up(name)).await
    }

    async fn or_known(&self, name: &str, look_up: impl Future<Output = Found>) -> Found {
        let known = self.lock().get(name).map(|name| name.known.clone());
        match known.filter(|known| !known.is_empty()) {
            None => look_up.await,
            Some(known) => match tokio::time::timeout(PROMPT, look_up).await {
                Ok(Ok(present)) => Ok(present),
                Ok(Err(_)) | Err(_) => Ok(known),
            },
        }
    }

    /// Asks the name server. If the future is dropped, the look-up continues, and its result is
    /// remembered.
    ///
    /// # Errors
    ///
    /// The name has no address at present, or no name server answers.
    pub async fn look_up(&self, name: &str) -> Found {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        let owned = name.to_owned();
        let ask = async { Ok(tokio::net::lookup_host(owned).await?.collect()) };
        self.look_up_by(name, ask).await
    }

    async fn look_up_by(
        &self,
        name: &str,
        ask: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> Found {
        let mut pending = {
            let mut names = self.lock();
            let pending = &mut names.entry(name.to_owned()).or_default().pending;
            // The sender is gone once a look-up has ended.
            pending.take_if(|result| result.has_changed().is_err());
            let begin = || {
                let (done, result) = watch::channel(None);
                tokio::spawn(self.clone().finish(name.to_owned(), ask, done));
                result
            };
            pending.get_or_insert_with(begin).clone()
        };
        let found = pending.wait_for(Option::is_some).await;
        let found = found.ok().and_then(|found| found.clone());
        found.unwrap_or(Err(LookUpError::Cancelled))
    }

    async fn finish(
        self,
        name: String,
        ask: impl Future<Output = io::Result<Vec<SocketAddr>>>,
        done: watch::Sender<Option<Found>>,
    ) {
        let found = match ask.await {
            Ok(addresses) if addresses.is_empty() => Err(LookUpError::NoAddress),
            found => found.map_err(|error| LookUpError::Failed(Arc::new(error))),
        };
        if let Ok(addresses) = &found {
            let mut names = self.lock();
            names.entry(name).or_default().known.clone_from(addresses);
        }
        done.send_replace(Some(found));
    }

    /// Remembers an address from another source than the name server, unless one is known.
    pub fn suggest(&self, name: &str, address: SocketAddr) {
        let mut names = self.lock();
        let known = &mut names.entry(name.to_owned()).or_default().known;
        if known.is_empty() {
            known.push(address);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Name>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::sync::oneshot;

    use super::*;

    const NAME: &str = "server.test:1";

    fn addresses(last: u8) -> Vec<SocketAddr> {
        vec![([127, 0, 0, last], 1).into()]
    }

    #[tokio::test]
    async fn a_late_answer_serves_while_the_name_server_is_silent_or_fails() {
        let names = Names::default();
        let (answer, answered) = oneshot::channel();
        let late = names.look_up_by(NAME, async { Ok(answered.await.unwrap()) });
        assert!(tokio::time::timeout(Duration::ZERO, late).await.is_err());
        answer.send(addresses(1)).unwrap();
        // It joins the look-up in progress.
        assert_eq!(
            names.look_up_by(NAME, pending()).await.unwrap(),
            addresses(1)
        );

        let fails = names.look_up_by(NAME, ready(Err(io::Error::other("no answer"))));
        assert_eq!(names.or_known(NAME, fails).await.unwrap(), addresses(1));
        let moved = ready(Ok(addresses(2)));
        assert_eq!(names.look_up_by(NAME, moved).await.unwrap(), addresses(2));
        let silent = names.look_up_by(NAME, pending());
        assert_eq!(names.or_known(NAME, silent).await.unwrap(), addresses(2));
    }
}
