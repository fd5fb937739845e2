//! A connection to the API that carries the API key.

use std::time::Duration;

use anyhow::Context as _;
use api::v1::{
    ApiKey, ListDomainsRequest, ListKeysRequest, ListTenantsRequest, ListUsersRequest,
    ListWebhooksRequest, SendingDomain, Tenant, User, Webhook,
};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Request, Status};

use super::args::ServerArgs;

/// The histories of a thousand recipients exceed gRPC's default limit of 4 MiB.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// Without pings, a client that only receives a stream would never notice a lost connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// The kernel would try a silent address for two minutes. A new connection may reach another ingest.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Adds the API key to every call.
#[derive(Clone)]
pub struct WithKey(MetadataValue<Ascii>);

impl Interceptor for WithKey {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}

/// A connection to the API; cheap to clone.
#[derive(Clone)]
pub struct ApiClient {
    channel: Channel,
    key: WithKey,
}

macro_rules! services {
    ($($name:ident: $module:ident::$client:ident,)*) => {
        impl ApiClient {$(
            /// The client of this service of `postrider.v1`.
            pub fn $name(&self) -> api::v1::$module::$client<InterceptedService<Channel, WithKey>> {
                api::v1::$module::$client::with_interceptor(self.channel.clone(), self.key.clone())
                    .max_decoding_message_size(MAX_RESPONSE_BYTES)
            }
        )*}
    };
}

api::with_clients!(services);

impl ServerArgs {
    /// Builds the API client. It connects lazily, on the first call.
    pub fn client(&self) -> anyhow::Result<ApiClient> {
        let endpoint = endpoint(&self.server, self.ca.as_deref())
            .with_context(|| format!("use --server {}", self.server))?;
        let header = format!("Bearer {}", self.api_key.trim());
        let key = header.parse().context("the API key contains control characters")?;
        Ok(ApiClient { channel: endpoint.connect_lazy(), key: WithKey(key) })
    }
}

impl ApiClient {
    /// All webhooks of a tenant. An empty name means all tenants.
    pub(crate) async fn all_webhooks(&self, tenant: &str) -> Result<Vec<Webhook>, Status> {
        all_pages(async |page_token| {
            let request =
                ListWebhooksRequest { tenant: tenant.to_owned(), page_token, page_size: 0 };
            let page = self.webhooks().list(request).await?.into_inner();
            Ok((page.webhooks, page.next_page_token))
        })
        .await
    }

    /// All sending domains of a tenant. An empty name means all tenants.
    pub(crate) async fn domains(&self, tenant: &str) -> Result<Vec<SendingDomain>, Status> {
        all_pages(async |page_token| {
            let request =
                ListDomainsRequest { tenant: tenant.to_owned(), page_token, page_size: 0 };
            let page = self.admin().list_domains(request).await?.into_inner();
            Ok((page.domains, page.next_page_token))
        })
        .await
    }

    /// All API keys of a tenant. An empty name means all tenants.
    pub(crate) async fn keys(&self, tenant: &str) -> Result<Vec<ApiKey>, Status> {
        all_pages(async |page_token| {
            let request = ListKeysRequest { tenant: tenant.to_owned(), page_token, page_size: 0 };
            let page = self.admin().list_keys(request).await?.into_inner();
            Ok((page.keys, page.next_page_token))
        })
        .await
    }

    /// All users of a tenant, with their roles. An empty name means all tenants.
    pub(crate) async fn all_users(&self, tenant: &str) -> Result<Vec<User>, Status> {
        all_pages(async |page_token| {
            let request = ListUsersRequest { tenant: tenant.to_owned(), page_token, page_size: 0 };
            let page = self.users().list_users(request).await?.into_inner();
            Ok((page.users, page.next_page_token))
        })
        .await
    }

    /// All tenants.
    pub(crate) async fn tenants(&self) -> Result<Vec<Tenant>, Status> {
        all_pages(async |page_token| {
            let request = ListTenantsRequest { page_token, page_size: 0 };
            let page = self.admin().list_tenants(request).await?.into_inner();
            Ok((page.tenants, page.next_page_token))
        })
        .await
    }
}

/// Collects the entries of all pages. `ask` takes a page token, and returns the page's entries and the next token.
async fn all_pages<T>(
    mut ask: impl AsyncFnMut(String) -> Result<(Vec<T>, String), Status>,
) -> Result<Vec<T>, Status> {
    let mut all = Vec::new();
    let mut token = String::new();
    loop {
        let (page, next) = ask(token).await?;
        all.extend(page);
        if next.is_empty() {
            return Ok(all);
        }
        token = next;
    }
}

/// The API at `url`. `ca` is its CA certificate, in PEM.
pub fn endpoint(url: &str, ca: Option<&str>) -> Result<Endpoint, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(url.to_owned())?
        .tcp_nodelay(true)
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_while_idle(true);
    with_tls(endpoint, ca)
}

/// Trusts `ca`. Without it, trusts the system's CAs and the public root CAs.
fn with_tls(endpoint: Endpoint, ca: Option<&str>) -> Result<Endpoint, tonic::transport::Error> {
    if endpoint.uri().scheme_str() != Some("https") {
        return Ok(endpoint);
    }
    if let Some(ca) = ca {
        let ca = Certificate::from_pem(ca);
        return endpoint.tls_config(ClientTlsConfig::new().ca_certificate(ca));
    }
    endpoint.tls_config(ClientTlsConfig::new().trust_anchors(runtime::root_certificates().roots))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn connecting_to_a_silent_address_times_out() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        // One connection fills the backlog. The kernel then drops the packets of the next.
        let _listener = socket.listen(0).unwrap();
        let _first = tokio::net::TcpStream::connect(address).await.unwrap();
        tokio::time::pause();
        let endpoint = endpoint(&format!("http://{address}"), None).unwrap();
        let connected = tokio::time::timeout(2 * CONNECT_TIMEOUT, endpoint.connect()).await;
        assert!(matches!(connected, Ok(Err(_))), "{connected:?}");
    }

    #[tokio::test]
    async fn a_list_has_the_entries_of_all_pages() {
        // The second page is empty, although another one follows.
        let listed = all_pages(async |token| match token.as_str() {
            "" => Ok((vec![1, 2], "second".to_owned())),
            "second" => Ok((vec![], "third".to_owned())),
            _ => Ok((vec![3], String::new())),
        });
        assert_eq!(listed.await.unwrap(), [1, 2, 3]);
    }
}
