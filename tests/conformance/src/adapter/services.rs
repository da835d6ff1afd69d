//! The work of the commands `run`, `lead` and `consume`.

use std::time::Duration;

use folkmoot_client::{Campaign, Client, Consumer, Delivery, Queue, ServiceError};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::watch;

use super::emit;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    mount: String,
    name: String,
    candidate: String,
    data: Option<String>,
    timeout_ms: u64,
    failures: u32,
    #[serde(skip)]
    pub(super) finish: watch::Sender<bool>,
}

impl Service {
    async fn may_finish(&self) {
        let _ = self.finish.subscribe().wait_for(|may| *may).await;
    }

    async fn work_on(&self, id: u64, delivery: &Delivery) {
        let item: String = delivery.item().expect("a string");
        emit(&json!({"event": "work", "of": id, "item": item, "attempt": delivery.attempt()}));
        self.may_finish().await;
    }

    pub(super) async fn run(
        &self,
        id: u64,
        client: &Client,
        shutdown: impl Future,
    ) -> Result<(), ServiceError> {
        let service = client.run(shutdown, |session, stop| async move {
            let queue = Queue::new(&session, &self.mount, &self.name)
                .with_ack_timeout(Duration::from_millis(self.timeout_ms));
            while let Some(delivery) = stop.or(queue.take()).await.transpose()? {
                self.work_on(id, &delivery).await;
                delivery.ack().await?;
            }
            Ok(())
        });
        service.await
    }

    pub(super) async fn lead(
        &self,
        id: u64,
        client: &Client,
        shutdown: impl Future,
    ) -> Result<(), ServiceError> {
        let campaign = Campaign::new(&self.mount, &self.name, &self.candidate);
        let service = client.lead(campaign, shutdown, |leadership, stop| async move {
            if let Some(data) = &self.data {
                leadership.proclaim(data).await?;
            }
            let (token, session) = (leadership.token(), leadership.session().id());
            emit(&json!({"event": "work", "of": id, "token": token, "session": session}));
            stop.requested().await;
            emit(&json!({"event": "stop", "of": id}));
            self.may_finish().await;
            Ok(())
        });
        service.await
    }

    pub(super) async fn consume(
        &self,
        id: u64,
        client: &Client,
        shutdown: impl Future,
    ) -> Result<(), ServiceError> {
        let consumer = Consumer::new(&self.mount, &self.name)
            .with_ack_timeout(Duration::from_millis(self.timeout_ms));
        let service = client.consume(consumer, shutdown, |delivery, stop| async move {
            self.work_on(id, &delivery).await;
            let stopped = stop.or(async {}).await.is_none();
            emit(&json!({"event": "returning", "of": id, "stopped": stopped}));
            if delivery.attempt() <= self.failures {
                return Err(ServiceError::from("the case has asked for a failure"));
            }
            Ok(())
        });
        service.await
    }
}
