//! The reply to [`AccessQuery::Preview`](super::AccessQuery::Preview).

use serde::{Deserialize, Serialize};

use super::Preview;
use crate::released::split_rejection;
use crate::reply::Refusal;

/// The consequences of a document, with the code of the refusal that it would meet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DryRun {
    #[serde(flatten)]
    pub preview: Preview,
    /// The code and the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rejection: Option<(String, String)>,
}

impl DryRun {
    /// Records that the cluster would refuse the document.
    #[doc(hidden)]
    pub fn refuse(&mut self, refusal: &Refusal) {
        self.preview.refused = Some(refusal.to_string());
        self.rejection = Some(match refusal {
            Refusal::Kernel(own) => (own.kind().code().to_owned(), own.to_string()),
            other => (other.code().to_owned(), other.to_string()),
        });
    }

    /// Returns the error code and the message with which the cluster would refuse the document.
    #[must_use]
    pub fn rejection(&self) -> Option<(&str, &str)> {
        if let Some((code, message)) = &self.rejection {
            return Some((code, message));
        }
        self.preview.refused.as_deref().map(split_rejection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SessionId;
    use crate::access::CutSession;
    use crate::reply::KernelRefusal;

    #[test]
    fn clients_and_servers_of_both_releases_agree_on_a_rejection() {
        let mut sent = DryRun::default();
        assert_eq!(sent.rejection(), None);
        sent.preview.sessions.push(CutSession {
            session: SessionId(u64::MAX),
            identity: "a".to_owned(),
            reason: "b".to_owned(),
        });
        let reason = "no: never".to_owned();
        sent.refuse(&KernelRefusal::InvalidDocument { reason }.into());
        let present = serde_json::to_string(&sent).unwrap();
        let former: Preview = serde_json::from_str(&present).unwrap();
        assert_eq!(
            former.refused.as_deref(),
            Some("invalid-document: no: never")
        );
        for reply in [present, serde_json::to_string(&former).unwrap()] {
            let received: DryRun = serde_json::from_str(&reply).unwrap();
            assert_eq!(received.preview, sent.preview);
            assert_eq!(
                received.rejection(),
                Some(("invalid-document", "no: never"))
            );
        }
    }
}
