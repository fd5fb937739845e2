//! The gRPC service `Tls`: exempts recipients' domains from their own TLS policies.
//!
//! An exemption is a record in the directory, which the workers follow.

use std::sync::Arc;

use access::caller::Caller;
use access::refusal::violations::{invalid, status, unavailable};
use api::v1::tls_server::Tls;
use api::v1::{
    self, ListTlsExemptionsRequest, ListTlsExemptionsResponse, RemoveTlsExemptionRequest,
    RemoveTlsExemptionResponse, SetTlsExemptionRequest,
};
use model::{
    Clock, DirectoryRecord, Domain, TLS_EXEMPTION_PREFIX, TlsExemption, tls_exemption_key,
};
use queue::Directory;
use tonic::{Code, Request, Response, Status};

/// So few that one answer lists them all.
const MAX_EXEMPTIONS: usize = 1000;

/// Validates and authorises requests.
pub(crate) struct TlsService {
    directory: Directory<DirectoryRecord>,
    clock: Arc<dyn Clock>,
}

impl TlsService {
    pub(crate) fn new(directory: &Directory<DirectoryRecord>, clock: &Arc<dyn Clock>) -> Self {
        Self { directory: directory.clone(), clock: Arc::clone(clock) }
    }
}

#[tonic::async_trait]
impl Tls for TlsService {
    async fn list_tls_exemptions(
        &self,
        request: Request<ListTlsExemptionsRequest>,
    ) -> Result<Response<ListTlsExemptionsResponse>, Status> {
        Caller::of(&request).check_admin()?;
        let records = self.directory.list(TLS_EXEMPTION_PREFIX).into_iter();
        let exemptions = records.filter_map(|(_, record)| match &*record.value.ok()? {
            DirectoryRecord::TlsExemption(exemption) => Some(api::tls_exemption_to_wire(exemption)),
            _ => None,
        });
        let exemptions = exemptions.collect();
        Ok(Response::new(ListTlsExemptionsResponse { exemptions }))
    }

    async fn set_tls_exemption(
        &self,
        request: Request<SetTlsExemptionRequest>,
    ) -> Result<Response<v1::TlsExemption>, Status> {
        Caller::of(&request).check_admin()?;
        let request = request.into_inner();
        let domain = api::check_tls_exemption(&request);
        let domain = domain.map_err(|error| invalid(error.field, &error.problem))?;
        let key = tls_exemption_key(&domain);
        let is_full = self.directory.list(TLS_EXEMPTION_PREFIX).len() >= MAX_EXEMPTIONS;
        if is_full && self.directory.get(&key).is_none() {
            let problem = format!(
                "there are {MAX_EXEMPTIONS} exemptions; remove one with `postrider tls enforce`"
            );
            return Err(status(Code::ResourceExhausted, "TOO_MANY_TLS_EXEMPTIONS", &problem));
        }
        let exemption = TlsExemption { domain, reason: request.reason, set_at: self.clock.now() };
        let record = api::encode_tls_exemption(&exemption);
        self.directory.force_put(&key, record).await.map_err(unavailable)?;
        tracing::info!(domain = %exemption.domain, reason = exemption.reason, "domain exempted from its TLS policies");
        Ok(Response::new(api::tls_exemption_to_wire(&exemption)))
    }

    async fn remove_tls_exemption(
        &self,
        request: Request<RemoveTlsExemptionRequest>,
    ) -> Result<Response<RemoveTlsExemptionResponse>, Status> {
        Caller::of(&request).check_admin()?;
        let domain = request.get_ref().domain.parse::<Domain>();
        let domain = domain.map_err(|error| invalid("domain", &error.to_string()))?;
        let key = tls_exemption_key(&domain);
        let Some(record) = self.directory.get(&key) else {
            let problem = format!(
                "domain: {domain} is not exempt; `postrider tls list` shows those that are"
            );
            return Err(status(Code::NotFound, "TLS_EXEMPTION_NOT_FOUND", &problem));
        };
        let removed = self.directory.force_remove(&key, record.revision).await;
        removed.map_err(unavailable)?;
        tracing::info!(%domain, "exemption from TLS policies removed");
        Ok(Response::new(RemoveTlsExemptionResponse {}))
    }
}
