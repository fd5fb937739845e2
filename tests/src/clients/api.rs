//! An API client that uses only the wire types.

use std::collections::HashSet;

use anyhow::Context as _;
use api::v1::admin_client::AdminClient;
use api::v1::limits_client::LimitsClient;
use api::v1::log_client::LogClient;
use api::v1::messages_client::MessagesClient;
use api::v1::operations_client::OperationsClient;
use api::v1::problems_client::ProblemsClient;
use api::v1::reputation_client::ReputationClient;
use api::v1::submission_client::SubmissionClient;
use api::v1::watch_request::Start;
use api::v1::{
    CancelRequest, CancelResponse, Event, EventKind, GetRequest, GetResponse, SubmitRequest,
    SubmitResponse, WatchRequest,
};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, timeout};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::stubborn::PAUSE;
use crate::{PATIENCE, eventually};

/// Adds the API key to every call, where there is one.
#[derive(Clone)]
pub struct Key(Option<MetadataValue<Ascii>>);

impl Interceptor for Key {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(key) = &self.0 {
            request.metadata_mut().insert("authorization", key.clone());
        }
        Ok(request)
    }
}

/// One caller of one ingest service; cheap to clone.
#[derive(Clone)]
pub struct Api {
    channel: Channel,
    key: Key,
}

impl Api {
    /// A caller without a key.
    pub fn anonymous(url: &str) -> anyhow::Result<Self> {
        let endpoint = Endpoint::from_shared(url.to_owned()).context("read the URL")?;
        Ok(Self { channel: endpoint.tcp_nodelay(true).connect_lazy(), key: Key(None) })
    }

    /// Adds an API key.
    pub fn with_key(mut self, key: &str) -> anyhow::Result<Self> {
        let header = format!("Bearer {key}");
        self.key = Key(Some(header.parse().context("put the key into a header")?));
        Ok(self)
    }

    /// The connection, for other services of the same server.
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// `postrider.v1.Submission`.
    pub fn submission(&self) -> SubmissionClient<InterceptedService<Channel, Key>> {
        SubmissionClient::with_interceptor(self.channel.clone(), self.key.clone())
    }

    /// `postrider.v1.Messages`.
    pub fn messages(&self) -> MessagesClient<InterceptedService<Channel, Key>> {
        MessagesClient::with_interceptor(self.channel.clone(), self.key.clone())
    }

    /// `postrider.v1.Log`.
    pub fn log(&self) -> LogClient<InterceptedService<Channel, Key>> {
        LogClient::with_interceptor(self.channel.clone(), self.key.clone())
    }

    /// `postrider.v1.Admin`.
    pub fn admin(&self) -> AdminClient<InterceptedService<Channel, Key>> {
        AdminClient::with_interceptor(self.channel.clone(), self.key.clone())
    }

    /// `postrider.v1.Operations`.
    pub fn operations(&self) -> OperationsClient<InterceptedService<Channel, Key>> {
        OperationsClient::with_interceptor(self.channel.clone(), self.key.clone())
    }

    /// The current problems that this key sees.
    pub async fn current_problems(&self) -> Result<Vec<api::v1::Problem>, Status> {
        let mut client = ProblemsClient::with_interceptor(self.channel.clone(), self.key.clone());
        Ok(client
            .list_problems(api::v1::ListProblemsRequest::default())
            .await?
            .into_inner()
            .problems)
    }

    /// `postrider.v1.Reputation`.
    pub fn reputation(&self) -> ReputationClient<InterceptedService<Channel, Key>> {
        ReputationClient::with_interceptor(self.channel.clone(), self.key.clone())
    }

    /// `postrider.v1.Limits`.
    pub fn limits(&self) -> LimitsClient<InterceptedService<Channel, Key>> {
        LimitsClient::with_interceptor(self.channel.clone(), self.key.clone())
    }

    /// Submits one message.
    pub async fn submit(&self, request: SubmitRequest) -> Result<SubmitResponse, Status> {
        let answered = self.submission().submit(request).await;
        answered.map(tonic::Response::into_inner)
    }

    /// The status of a message or a job.
    pub async fn get(&self, id: &str) -> Result<GetResponse, Status> {
        let request = GetRequest { id: id.to_owned(), ..GetRequest::default() };
        let answered = self.messages().get(request).await;
        answered.map(tonic::Response::into_inner)
    }

    /// Cancels a message or a job. Retries while Redis is too slow to resolve the id.
    pub async fn cancel(&self, id: &str) -> Result<CancelResponse, Status> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let request = CancelRequest { id: id.to_owned(), tenant: String::new() };
            match self.messages().cancel(request).await {
                Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {
                    tokio::time::sleep(PAUSE).await;
                }
                answered => return answered.map(tonic::Response::into_inner),
            }
        }
    }

    /// Like `cancel`, for an id that was just accepted and may not be known yet.
    pub async fn cancel_new(&self, id: &str) -> anyhow::Result<CancelResponse> {
        eventually("what was accepted is known", PATIENCE, async || match self.cancel(id).await {
            Ok(answer) => Ok(Some(answer)),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(status.into()),
        })
        .await
    }

    /// Waits until an event of this kind is known of a message.
    pub async fn has_event(&self, message: &str, kind: EventKind) -> anyhow::Result<()> {
        eventually(kind.as_str_name(), PATIENCE, async || {
            let Ok(found) = self.get(message).await else {
                return Ok(None);
            };
            let mut events = found.jobs.into_iter().flat_map(|job| job.events);
            Ok(events.any(|event| event.kind() == kind).then_some(()))
        })
        .await
    }

    /// The events that reports brought, once there are `count` distinct ones.
    pub async fn reported(&self, count: usize) -> anyhow::Result<Vec<Event>> {
        let mut ids = HashSet::new();
        let mut found = Vec::new();
        let mut events = self.events().await?;
        let reading = async {
            while found.len() < count {
                let event = events.next().await.context("the watch ended")??;
                if !event.report_id.is_empty() && ids.insert(event.id.clone()) {
                    found.push(event);
                }
            }
            anyhow::Ok(())
        };
        let read = timeout(PATIENCE, reading).await;
        read.with_context(|| format!("{} of {count} reports were read", ids.len()))??;
        Ok(found)
    }

    /// Watches all past and future events.
    pub async fn events(
        &self,
    ) -> Result<impl Stream<Item = Result<Event, Status>> + Unpin + use<>, Status> {
        let request = WatchRequest {
            start: Some(Start::Since(api::timestamp_to_wire(jiff::Timestamp::UNIX_EPOCH))),
            ..WatchRequest::default()
        };
        let watched = self.messages().watch(request).await?.into_inner();
        Ok(watched.try_filter_map(|response| async { Ok(response.event) }).boxed())
    }
}
