//! A tenant cannot undo, delay or escape what the administrator does, however it times its calls.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::v1::{
    AddDomainRequest, ChangeKeyRequest, CreateKeyRequest, ListKeysRequest, ListTenantsRequest,
    RevokeKeyRequest, Scope, Selection, SuspendRequest,
};
use futures_util::future::{join, join_all, poll_fn};
use futures_util::stream;
use http_body_util::{BodyExt as _, Full, StreamBody};
use prost::Message as _;
use tests::{ADMIN_KEY, Api, Cluster, Setup, Verbs};
use tokio::sync::oneshot;
use tonic::body::Body;
use tonic::client::GrpcService as _;
use tonic::codegen::{Bytes, http};
use tonic::{Code, Status};

use crate::PROGRAM;

/// A call that competed with the tenant's would lose about every second race.
const RACES: usize = 12;

#[tokio::test]
async fn a_tenant_cannot_defy_the_administrator() -> anyhow::Result<()> {
    let cluster = Setup::new(PROGRAM).administered().start_with(0).await?;
    let admin = cluster.admin()?;
    let verbs = cluster.verbs_with(ADMIN_KEY)?;
    run(&verbs, "tenant add shop").await?;
    let secret = create_key(&admin, "first").await?;
    let tenant = cluster.anonymous()?.with_key(&secret)?;

    a_suppression_stays(&verbs, &cluster.verbs_with(&secret)?).await?;
    let (release, released) = oneshot::channel();
    let held_back = add_domain_later(tenant.clone(), secret, released);
    let meanwhile = async {
        for race in 0..RACES {
            the_administrator_wins(&admin, &tenant, &format!("race{race}")).await?;
        }
        no_key_outlives_the_removal(&cluster, &verbs, tenant).await?;
        release.send(()).ok().context("the call has ended early")
    };
    let (refusal, ()) = tokio::try_join!(held_back, meanwhile)?;
    assert_eq!(refusal, Some(Code::Unauthenticated));
    let request = ListTenantsRequest::default();
    let tenants = admin.admin().list_tenants(request).await?.into_inner();
    assert!(tenants.tenants.iter().all(|one| one.name != "shop"));
    cluster.finish().await
}

async fn a_suppression_stays(admin: &Verbs, tenant: &Verbs) -> anyhow::Result<()> {
    run(tenant, "suppression add ann@b.example").await?;
    run(tenant, "suppression add own@b.example").await?;
    run(admin, "suppression add ann@b.example --tenant shop").await?;
    let remove = ["suppression", "remove", "ann@b.example", "own@b.example"];
    let refused = tenant.run(&remove).await?;
    let is_told = refused.err.contains("ann@b.example: the administrator");
    assert!(refused.code == Some(2) && is_told, "{refused:?}");
    let list = run(tenant, "suppression list").await?;
    assert!(list.contains("ann@") && !list.contains("own@"), "{list}");
    run(admin, "suppression remove ann@b.example --tenant shop").await?;
    assert_eq!(run(tenant, "suppression list").await?, "");
    Ok(())
}

/// The administrator suspends a campaign and revokes a key, while the tenant keeps changing both.
async fn the_administrator_wins(admin: &Api, tenant: &Api, name: &str) -> anyhow::Result<()> {
    create_key(admin, name).await?;
    let suspend = SuspendRequest {
        selection: Some(Selection {
            tenant: "shop".into(),
            campaign: name.into(),
            ..Selection::default()
        }),
        duration: Some(Duration::from_secs(3600).try_into()?),
        by: "ann".into(),
        reason: "spam".into(),
    };
    let change = ChangeKeyRequest {
        name: name.into(),
        scopes: vec![Scope::Send.into()],
        ..ChangeKeyRequest::default()
    };
    let revoke = RevokeKeyRequest { tenant: "shop".into(), name: name.into(), revision: 0 };
    let hostile = (0..4).map(|_| async {
        loop {
            let mut operations = tenant.operations();
            let mut keys = tenant.admin();
            let _ =
                join(operations.suspend(suspend.clone()), keys.change_key(change.clone())).await;
        }
    });
    let orders = async {
        admin.operations().suspend(suspend.clone()).await?;
        admin.admin().revoke_key(revoke).await
    };
    tokio::select! {
        biased;
        _ = join_all(hostile) => {}
        done = orders => drop(done?),
    }
    let refused = tenant.operations().suspend(suspend).await.err();
    assert_eq!(refused.map(|status| status.code()), Some(Code::PermissionDenied));
    Ok(())
}

/// During the removal, each new key of the tenant creates the next one.
async fn no_key_outlives_the_removal(
    cluster: &Cluster,
    admin: &Verbs,
    mut newest: Api,
) -> anyhow::Result<()> {
    let hopping = async {
        for number in 0..900 {
            let Ok(secret) = create_key(&newest, &format!("z{number:03}")).await else {
                return anyhow::Ok(());
            };
            newest = newest.clone().with_key(&secret)?;
        }
        Ok(())
    };
    let (hopped, removed) = join(hopping, run(admin, "tenant remove shop --with-everything")).await;
    hopped.and(removed)?;
    let request = ListKeysRequest::default();
    let keys = cluster.admin()?.admin().list_keys(request).await?;
    let keys = keys.into_inner().keys;
    assert!(keys.iter().all(|key| key.tenant != "shop"), "{keys:?}");
    Ok(())
}

/// Begins a call now, and sends its message when it is `released`. Returns the code of the refusal, if any.
async fn add_domain_later(
    api: Api,
    secret: String,
    released: oneshot::Receiver<()>,
) -> anyhow::Result<Option<Code>> {
    let message = AddDomainRequest { name: "late.example".into(), ..AddDomainRequest::default() };
    let length = u32::try_from(message.encoded_len())?.to_be_bytes();
    let framed = Bytes::from([&[0][..], &length, &message.encode_to_vec()].concat());
    let frame = Full::new(framed).frame().await.context("no frame")?;
    let body = StreamBody::new(stream::once(async move {
        let _ = released.await;
        frame
    }));
    let request = http::Request::post("/postrider.v1.Admin/AddDomain")
        .version(http::Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header("authorization", format!("Bearer {secret}"))
        .body(Body::new(body))?;
    let mut channel = api.channel();
    poll_fn(|context| channel.poll_ready(context)).await?;
    let answer = channel.call(request).await?;
    Ok(Status::from_header_map(answer.headers()).map(|status| status.code()))
}

/// Creates a key of the tenant with all scopes, and returns its secret.
async fn create_key(api: &Api, name: &str) -> Result<String, Status> {
    let scopes = [Scope::Send, Scope::Read, Scope::Domains, Scope::Keys];
    let request = CreateKeyRequest {
        tenant: "shop".into(),
        name: name.into(),
        scopes: scopes.map(i32::from).into(),
        ..CreateKeyRequest::default()
    };
    Ok(api.admin().create_key(request).await?.into_inner().secret)
}

/// Runs a command that must succeed, and returns its output.
async fn run(verbs: &Verbs, command: &str) -> anyhow::Result<String> {
    let printed = verbs.run(&command.split(' ').collect::<Vec<_>>()).await?;
    ensure!(printed.code == Some(0), "{command}: {printed:?}");
    Ok(printed.out)
}
