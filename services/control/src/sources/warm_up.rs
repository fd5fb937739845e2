//! The gRPC service `WarmUps`, and the task that advances warm-ups (ADR 52).
//!
//! Stores nothing itself: each warm-up is a record in JetStream, which every worker follows.

mod gauges;

use std::sync::Arc;

use access::refusal::violations::{Violations, invalid, status};
use api::v1::warm_ups_server::WarmUps;
use api::v1::{
    self, ListWarmUpsRequest, ListWarmUpsResponse, SetWarmUpRequest, StopWarmUpRequest,
    StopWarmUpResponse,
};
use model::{Clock, DirectoryRecord, Source, SourceKind};
use queue::{ChangeError, EventReader, Queue};
use records::{Directory, Feed, Leader};
use reputation::{Progress, Schedule, WarmUp};
use runtime::Tasks;
use telemetry::Metrics;
use tonic::{Code, Request, Response, Status};

use crate::answer::change::{not_changed, unreadable};
use crate::follow::warm_ups::Counter;
use crate::sources::{from_admin, plan};

/// Validates and authorises requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct WarmUpService {
    /// By the name of the source.
    warm_ups: Directory<WarmUp>,
    directory: Directory<DirectoryRecord>,
    reader: EventReader,
}

#[tonic::async_trait]
impl WarmUps for WarmUpService {
    async fn list_warm_ups(
        &self,
        request: Request<ListWarmUpsRequest>,
    ) -> Result<Response<ListWarmUpsResponse>, Status> {
        from_admin(request)?;
        let mut warm_ups = Vec::new();
        for (source, record) in self.warm_ups.list("") {
            let warm_up = record.value.map_err(|why| unreadable(&source, &why))?;
            warm_ups.push(show(&source, &warm_up));
        }
        Ok(Response::new(ListWarmUpsResponse { warm_ups }))
    }

    async fn set_warm_up(
        &self,
        request: Request<SetWarmUpRequest>,
    ) -> Result<Response<v1::WarmUp>, Status> {
        let request = from_admin(request)?;
        let source: Source =
            request.source.parse().map_err(|problem| invalid("source", problem))?;
        self.check_source(&source)?;
        let end = self.reader.end().await.map_err(ChangeError::Queue);
        let end = end.map_err(|error| not_changed(&source, &error))?;
        let updating = self.warm_ups.update(source.as_str(), |stored| {
            let (schedule, first_stage) = plan_of(&request, stored.filter(|_| request.merge))?;
            let new = || WarmUp::new(schedule.clone(), first_stage, end.to_string());
            let mut warm_up = stored.cloned().unwrap_or_else(new);
            warm_up.replan(schedule, first_stage);
            Ok::<_, Status>(warm_up)
        });
        let warm_up = updating.await.map_err(|error| not_changed(&source, &error))??;
        tracing::info!(%source, first_stage = warm_up.first_stage, "warm-up set");
        Ok(Response::new(show(source.as_str(), &warm_up)))
    }

    async fn stop_warm_up(
        &self,
        request: Request<StopWarmUpRequest>,
    ) -> Result<Response<StopWarmUpResponse>, Status> {
        let source: Source =
            from_admin(request)?.source.parse().map_err(|problem| invalid("source", problem))?;
        if !self.stop(&source).await? {
            let problem = format!("source: {source} has no warm-up; see: postrider source list");
            return Err(status(Code::NotFound, "WARM_UP_NOT_FOUND", &problem));
        }
        Ok(Response::new(StopWarmUpResponse {}))
    }
}

impl WarmUpService {
    /// Starts to count the results of the warm-ups.
    pub(crate) fn start(
        queue: &Queue,
        warm_ups: Directory<WarmUp>,
        directory: Directory<DirectoryRecord>,
        leader: Leader,
        clock: &Arc<dyn Clock>,
        metrics: &Metrics,
        tasks: &Tasks,
    ) -> Self {
        gauges::observe(metrics, &warm_ups);
        let counter = Counter {
            warm_ups: warm_ups.clone(),
            directory: directory.clone(),
            feed: Feed::unredacted(queue),
            events: records::event_recorder(queue, tasks),
            clock: Arc::clone(clock),
        };
        tasks.spawn_until_shutdown("count results of warm-ups", counter.run(leader));
        Self { warm_ups, directory, reader: queue.event_reader() }
    }

    /// The warm-up of `source`, if it has one that this build can read.
    pub(super) fn of(&self, source: &Source) -> Option<v1::WarmUp> {
        let warm_up = self.warm_ups.get(source.as_str())?.value.ok()?;
        Some(show(source.as_str(), &warm_up))
    }

    /// Ends the warm-up of `source`. Returns whether it had one.
    pub(super) async fn stop(&self, source: &Source) -> Result<bool, Status> {
        let Some(record) = self.warm_ups.get(source.as_str()) else {
            return Ok(false);
        };
        let removed = self.warm_ups.force_remove(source.as_str(), record.revision);
        removed.await.map_err(|error| not_changed(source, &error))?;
        tracing::info!(%source, "warm-up stopped");
        Ok(true)
    }

    fn check_source(&self, source: &Source) -> Result<(), Status> {
        let (plan, _) = plan::read(&self.directory)?;
        if !plan.has_source(source.as_str()) {
            let problem = format!(
                "source: there is no source {source}; add it first, or write \"default\" for the workers' own address"
            );
            return Err(status(Code::NotFound, "SOURCE_NOT_FOUND", &problem));
        }
        let way = plan.sources.get(source).map(|record| &record.way);
        if matches!(way, Some(SourceKind::Relay { .. })) {
            let problem = format!(
                "source: {source} is a relay, which sends from addresses of its own; warm them up there"
            );
            return Err(status(Code::FailedPrecondition, "SOURCE_IS_RELAY", &problem));
        }
        Ok(())
    }
}

/// The schedule and the first stage of `request`. What it lacks comes from `kept`, or is the default.
fn plan_of(request: &SetWarmUpRequest, kept: Option<&WarmUp>) -> Result<(Schedule, u32), Status> {
    let mut violations = Violations::default();
    let schedule = if request.schedule.is_empty() {
        Some(kept.map(|kept| kept.schedule.clone()).unwrap_or_default())
    } else {
        violations.check("schedule", Schedule::new(request.schedule.clone()))
    };
    let first_stage = match request.first_stage {
        0 => kept.map_or(1, |kept| kept.first_stage),
        given => given,
    };
    if let Some(stages) = schedule.as_ref().map(Schedule::stages)
        && first_stage > stages
    {
        let problem = format!("must be from 1 to {stages}, the number of stages");
        violations.add("first_stage", problem);
    }
    Ok((violations.finish(schedule)?, first_stage))
}

fn show(source: &str, warm_up: &WarmUp) -> v1::WarmUp {
    let show = |(provider, progress): (&String, &Progress)| {
        let results = progress.results;
        let step = progress.last_step;
        v1::WarmUpProgress {
            provider: provider.clone(),
            stage: progress.stage,
            daily_cap: warm_up.cap(provider).unwrap_or_default(),
            delivered: results.delivered,
            refused: results.sent - results.delivered,
            dead_addresses: results.dead_addresses,
            complaints: results.complaints,
            blocks: results.blocks,
            last_step: step.map(|step| step.to_string()).unwrap_or_default(),
        }
    };
    v1::WarmUp {
        source: source.to_owned(),
        schedule: warm_up.schedule.caps().to_vec(),
        first_stage: warm_up.first_stage,
        providers: warm_up.providers().iter().map(show).collect(),
    }
}
