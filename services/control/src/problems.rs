//! The gRPC service `Problems`, and the other views of the list: its metric, and the response to `doctor` (ADR 78).
//!
//! Every ingest process gathers the whole list, so no view needs a leader or a write. [`checks`] adds the problems that
//! follow from shared state, and [`notices`] sends notifications about all of them.

mod checks;
pub(crate) mod notices;
pub(crate) mod overdue;
pub(crate) mod replicas;

use std::sync::Arc;

use access::caller::Caller;
use api::internal::ProblemReport;
use api::v1::problems_server;
use api::v1::{
    ListProblemsRequest, ListProblemsResponse, SendTestNoticeRequest, SendTestNoticeResponse,
};
use futures_util::StreamExt as _;
use model::{Problem, Tenant};
use prost::Message as _;
use queue::{Queue, Topic};
use records::problems::kinds;
use records::{ProblemList, Problems};
use runtime::Tasks;
use telemetry::Metrics;
use tonic::{Request, Response, Status};

pub(crate) use self::checks::Checks;
use self::notices::Notifier;
use crate::metrics::PROBLEMS;

/// The maximum and the default number of problems in a response.
const MAX_PROBLEMS: u32 = 1000;
const DEFAULT_PROBLEMS: u32 = 100;
/// The maximum number of problems that `doctor` gets, so that they fit one NATS message.
const MAX_FOR_DOCTOR: usize = 300;
/// The maximum number of problems that are included at the top of another response.
const MAX_IN_HEAD: usize = 5;
/// The step that ends the setup.
const LAST_STEP: &str = "Publish the records of your sending domain, which `postrider domain add DOMAIN` prints. Then run `postrider domain verify DOMAIN`.";

/// Validates and authorises requests.
pub(crate) struct ProblemsService {
    problems: Problems,
    notifier: Arc<Notifier>,
}

impl ProblemsService {
    /// Starts to gather the list, and to show it.
    pub(crate) fn start(
        problems: &Problems,
        notifier: Arc<Notifier>,
        queue: &Queue,
        metrics: &Metrics,
        tasks: &Tasks,
    ) -> Self {
        tasks.spawn_until_shutdown("gather problems", problems.clone().gather());
        tasks.spawn_until_shutdown("count problems", count(problems.clone(), metrics.clone()));
        tasks.spawn_until_shutdown(
            "answer doctor",
            serve_doctor_requests(problems.clone(), queue.clone()),
        );
        Self { problems: problems.clone(), notifier }
    }
}

#[tonic::async_trait]
impl problems_server::Problems for ProblemsService {
    async fn list_problems(
        &self,
        request: Request<ListProblemsRequest>,
    ) -> Result<Response<ListProblemsResponse>, Status> {
        let tenant = Caller::of(&request).tenant(&request.get_ref().tenant)?;
        let limit = match request.get_ref().limit {
            0 => DEFAULT_PROBLEMS,
            limit => limit.min(MAX_PROBLEMS),
        };
        let list = self.problems.list();
        let mut seen = visible_to(&list, tenant.as_ref());
        let first = seen.by_ref().take(limit as usize);
        let problems = first.map(|problem| api::problem_to_wire(&problem)).collect();
        let more_problems = seen.count() as u32;
        Ok(Response::new(ListProblemsResponse {
            problems,
            more_problems,
            setup_steps: setup_steps(&list),
        }))
    }

    async fn send_test_notice(
        &self,
        request: Request<SendTestNoticeRequest>,
    ) -> Result<Response<SendTestNoticeResponse>, Status> {
        Caller::of(&request).check_admin()?;
        Ok(Response::new(SendTestNoticeResponse { results: self.notifier.test().await }))
    }
}

/// The remaining setup steps. Every caller may read them: they are about public DNS records, and no tenant has sent
/// mail yet.
fn setup_steps(list: &ProblemList) -> Vec<String> {
    let Some(steps) = &list.setup_steps else {
        return Vec::new();
    };
    let steps = steps.iter().map(|step| format!("{} {}", step.summary, step.remedy));
    steps.chain([LAST_STEP.to_owned()]).collect()
}

/// The problems that `tenant` may see. `None` is the operator, who sees all.
pub(crate) fn visible_to(
    list: &ProblemList,
    tenant: Option<&Tenant>,
) -> std::vec::IntoIter<Problem> {
    let current = list.current.iter().filter_map(move |problem| match (tenant, &problem.tenant) {
        (None, _) => Some(problem.clone()),
        (Some(tenant), Some(owner)) => (tenant == owner).then(|| problem.clone()),
        // The cause can name machines, and quote other tenants' mail.
        (Some(_), None) => problem.stops_mail.then(|| Problem {
            subject: String::new(),
            summary: "The installation has an outage.".to_owned(),
            remedy: "Tell its operator, who sees the cause. Keep retrying refused calls."
                .to_owned(),
            ..problem.clone()
        }),
    });
    let symptoms = list.symptoms.iter().filter(|problem| problem.tenant.as_ref() == tenant);
    let mut seen = Vec::from_iter(current.chain(symptoms.cloned()));
    seen.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    seen.into_iter()
}

/// A line for each of the first `problems`, for the top of another response.
pub(crate) fn head(mut problems: impl Iterator<Item = Problem>) -> Vec<String> {
    let line = |problem: Problem| {
        let tenant = problem.tenant.map(|tenant| format!("Tenant {tenant}: ")).unwrap_or_default();
        format!("{tenant}{} {} {}", problem.summary, problem.effect, problem.remedy)
    };
    let mut lines = Vec::from_iter(problems.by_ref().take(MAX_IN_HEAD).map(line));
    let more = problems.count();
    lines.extend((more > 0).then(|| format!("`postrider problems` shows {more} more.")));
    lines
}

async fn count(problems: Problems, metrics: Metrics) {
    let gauge = metrics.gauge(&PROBLEMS);
    let mut lists = problems.watch();
    gauge.set(kinds::ALL.iter().map(|kind| ([kind.name, kind.severity.as_str()], 0.0)));
    while lists.changed().await.is_ok() {
        let list = problems.list();
        gauge.set(list.current.iter().map(|one| ([&*one.kind, one.severity.as_str()], 1.0)));
    }
}

/// `doctor` has the configuration and no API key, so it asks through NATS.
async fn serve_doctor_requests(problems: Problems, queue: Queue) {
    let requests = match queue.requests(Topic::Problems).await {
        Ok(requests) => requests,
        Err(error) => return tracing::warn!(%error, "requests for the problems not received"),
    };
    let mut requests = std::pin::pin!(requests);
    while let Some(request) = requests.next().await {
        let causes = problems.causes();
        let problems = causes.iter().take(MAX_FOR_DOCTOR).map(api::problem_to_wire).collect();
        let report = ProblemReport { problems, ..ProblemReport::default() };
        request.answer(report.encode_to_vec().into()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_sees_its_own_problems_and_only_the_effect_of_an_outage() {
        let [acme, globex] = ["acme", "globex"].map(|name| name.parse::<Tenant>().unwrap());
        let mut list = ProblemList::default();
        list.current = vec![
            kinds::DISK_FULL.about("secret", "A secret disk."),
            kinds::SOURCE_BLOCKED.about("secret", "A secret reply."),
            kinds::GUARD_PAUSED.about("secret", "A secret campaign.").of(globex.clone()),
            kinds::GUARD_PAUSED.about("spring", "Too many dead addresses.").of(acme.clone()),
        ];
        list.symptoms = vec![
            kinds::MAIL_NOT_ACCEPTED.about("google", "A secret reply.").of(globex),
            kinds::MAIL_NOT_ACCEPTED.about("google", "Its own reply.").of(acme.clone()),
        ];
        assert_eq!(Vec::from_iter(visible_to(&list, None)), list.current);
        let seen = Vec::from_iter(visible_to(&list, Some(&acme)));
        let ids = Vec::from_iter(seen.iter().map(Problem::id));
        assert_eq!(
            ids,
            ["disk_full//", "guard_paused/acme/spring", "mail_not_accepted/acme/google"]
        );
        assert_eq!(seen[0].effect, kinds::DISK_FULL.effect);
        assert!(!format!("{seen:?}").contains("secret"), "{seen:?}");
    }
}
