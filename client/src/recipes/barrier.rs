//! Double barriers, which use the standard plugin `barrier`.

use folkmoot_proto::client::{Guard, Operation};
use folkmoot_proto::reply::Outcome;

use crate::error::CallError;
use crate::plugins::call::{json, parse};
use crate::recipes::grant::{Grant, Release, invoke, release, release_again};
use crate::session::Session;
use crate::session::driver::Command;
use crate::session::pending::{FollowUp, OnAbandoned, PendingRequest};

/// A named double barrier at a mount of the `barrier` plugin: participants enter together, and leave
/// together. For a barrier that one client opens for all others, see [`Latch`](crate::Latch).
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::Barrier;
///
/// let barrier = Barrier::new(&session, "/barriers", "round-7");
/// let participant = barrier.enter(3).await?; // until three have entered
/// println!("work on the round");
/// participant.leave().await?; // until all have left
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Barrier {
    session: Session,
    mount: String,
    name: String,
}

impl Barrier {
    /// Creates a handle. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, mount: &str, name: &str) -> Self {
        Self {
            session: session.clone(),
            mount: mount.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Waits until `participants` or more are at the barrier, and enters together with them.
    ///
    /// Cancel safe: if the future is dropped, this participant does not count any more.
    ///
    /// # Errors
    ///
    /// More than 250 participants, a name that is not valid, or no `barrier` plugin is mounted
    /// there.
    pub async fn enter(&self, participants: u32) -> Result<Participant, CallError> {
        let name = &self.name;
        let enter = json(&serde_json::json!({"name": name, "participants": participants}));
        // This must not hold a handle of the session, which would keep the session's task alive.
        let mount = self.mount.clone();
        let leave: OnAbandoned = Box::new(move |result| {
            let Ok((_, Outcome::Invoked(reply))) = result else {
                return None;
            };
            let operation = leave_of(&mount, &parse(&reply).ok()?);
            Some(FollowUp {
                after: std::time::Duration::ZERO,
                on_abandoned: release_again(operation.clone(), ()),
                operation,
            })
        });
        let operation = invoke(&self.mount, "enter", enter);
        let mut call = self.session.submit_call(operation, Some(leave)).await?;
        Ok(Participant {
            entered: parse(&call.reply().await?)?,
            barrier: self.clone(),
            left: false,
        })
    }
}

/// Leaves without waiting for the others.
fn leave_of(mount: &str, entered: &Grant) -> Operation {
    let Grant { token, guard } = entered;
    let leave = serde_json::json!({"token": token, "guard": guard, "wait_ms": 0});
    invoke(mount, "leave", json(&leave))
}

/// A participant that has entered a [`Barrier`]. If it is dropped, it leaves in the background.
#[derive(Debug)]
pub struct Participant {
    barrier: Barrier,
    entered: Grant,
    left: bool,
}

impl Participant {
    /// Returns a guard for writes: they take effect only until this participant has left.
    #[must_use]
    pub fn guard(&self) -> Guard {
        self.entered.guard(&self.barrier.mount)
    }

    /// Leaves the barrier, and waits until all others have left. Participants whose sessions have
    /// ended count as gone. If the future is dropped, this participant leaves in the background.
    ///
    /// # Errors
    ///
    /// A rejection `not-holder` if this session was regarded as lost.
    pub async fn leave(mut self) -> Result<(), CallError> {
        let Barrier { session, mount, .. } = &self.barrier;
        let leave = Release::from(invoke(mount, "leave", json(&self.entered)));
        let in_background = Release::from(leave_of(mount, &self.entered));
        release(session, &leave, (&in_background, ()), &mut self.left).await
    }
}

impl Drop for Participant {
    fn drop(&mut self) {
        if self.left {
            return;
        }
        let operation = leave_of(&self.barrier.mount, &self.entered);
        let command = Command::Request {
            pending: PendingRequest::detached(release_again(operation.clone(), ())),
            operation,
            guards: Vec::new(),
        };
        // This fails only if the session has ended, and with it the participant.
        let _ = self.barrier.session.command(command);
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Zxid;
    use folkmoot_proto::released::Refusal;

    use super::*;
    use crate::session::tests::unattended;

    #[tokio::test]
    async fn leaving_is_repeated_after_a_temporary_refusal() {
        let (session, mut inbox) = unattended(None);
        let entered = Grant {
            token: Zxid(9),
            guard: "members/b#9".to_owned(),
        };
        let other = Guard {
            path: "/leader".to_owned(),
            token: Zxid(7),
        };
        let participant = Participant {
            barrier: Barrier::new(&session.guarded_by(other), "/barriers", "b"),
            entered,
            left: false,
        };
        let leaving = tokio::spawn(participant.leave());
        let mount = "/barriers".to_owned();
        let replies = [
            Err(Refusal::MountThrottled { mount }.into()),
            Ok((Zxid(10), Outcome::Invoked(b"{}".to_vec()))),
        ];
        for reply in replies {
            match inbox.recv().await {
                Some(Command::Request {
                    pending, guards, ..
                }) => {
                    assert_eq!(guards, []);
                    pending.answer(reply)
                }
                _ => panic!("not a request"),
            };
        }
        assert_eq!(leaving.await.unwrap(), Ok(()));
    }
}
