//! An API key gives access only to its own tenant's data, and only within its scopes.

use access::secret::key_sha256;
use api::v1::{
    AddDomainRequest, AddTenantRequest, ChangeKeyRequest, CreateKeyRequest, GetDomainRequest,
    ListDomainsRequest, ListKeysRequest, ListTenantsRequest, RemoveDomainRequest,
    RemoveTenantRequest, RevokeKeyRequest, RotateDkimRequest, Scope, UpdateTenantRequest,
    VerifyDomainRequest,
};
use tests::{Api, Setup};
use tonic::Code::{
    self, FailedPrecondition as Failed, NotFound as Gone, Ok as Done, PermissionDenied as Denied,
    Unauthenticated as Unknown,
};
use tonic::Status;

use crate::PROGRAM;

const READER: &str = "a key that may only read";
const WEBSITE: &str = "a key that may only send";
const YEAR_2100: i64 = 4_102_444_800;

/// The expected status of each call about acme's resources, for: a stranger, another tenant, acme
/// with a read-only key, acme with a full key, and the administrator.
const TABLE: [(&str, [Code; 5]); 20] = [
    ("AddDomain", [Unknown, Denied, Denied, Done, Done]),
    ("GetDomain", [Unknown, Denied, Done, Done, Done]),
    ("ListDomains", [Unknown, Denied, Done, Done, Done]),
    ("VerifyDomain", [Unknown, Denied, Denied, Done, Done]),
    ("RotateDkim", [Unknown, Denied, Denied, Done, Done]),
    ("SetReturnPath", [Unknown, Denied, Denied, Done, Done]),
    ("RemoveDomain", [Unknown, Denied, Denied, Done, Gone]),
    ("AddTenant", [Unknown, Denied, Denied, Denied, Done]),
    ("ListTenants", [Unknown, Done, Done, Done, Done]),
    ("UpdateTenant quotas", [Unknown, Denied, Denied, Denied, Done]),
    ("UpdateTenant without_bounce_mail", [Unknown, Denied, Denied, Denied, Done]),
    ("UpdateTenant links_are_blocked", [Unknown, Denied, Denied, Denied, Done]),
    ("UpdateTenant tracking", [Unknown, Denied, Denied, Done, Done]),
    // Keys in the configuration lack the scopes `webhooks` and `content`.
    ("UpdateTenant without_subjects", [Unknown, Denied, Denied, Denied, Done]),
    ("UpdateTenant counted_tags", [Unknown, Denied, Denied, Denied, Done]),
    ("UpdateTenant keep_content", [Unknown, Denied, Denied, Denied, Done]),
    ("CreateKey", [Unknown, Denied, Denied, Done, Done]),
    ("ChangeKey", [Unknown, Denied, Denied, Done, Done]),
    ("ListKeys", [Unknown, Denied, Denied, Done, Done]),
    ("RevokeKey", [Unknown, Denied, Denied, Done, Gone]),
];

#[tokio::test]
async fn tenants_are_isolated() -> anyhow::Result<()> {
    let setup = Setup::new(PROGRAM).tenant("globex").administered();
    let cluster = setup.start_with(0).await?;
    let acme = cluster.api(0)?;
    let globex = cluster.api(1)?;
    let admin = cluster.admin()?;
    acme.admin().create_key(key("reader", Scope::Read, READER)).await?;
    let reader = cluster.anonymous()?.with_key(READER)?;
    let callers = [&cluster.anonymous()?, &globex, &reader, &acme, &admin];

    every_method_is_in_the_table();
    for (method, expected) in TABLE {
        for (number, caller) in callers.into_iter().enumerate() {
            let answer = call(caller, method, "acme").await;
            let code = answer.as_ref().map_or_else(Status::code, |()| Done);
            assert_eq!(code, expected[number], "{method}, caller {number}: {answer:?}");
        }
    }
    // A tenant with an API key in the configuration would be there again at once.
    let refused = call(&admin, "RemoveTenant", "acme").await.unwrap_err();
    assert_eq!(refused.code(), Failed, "{refused:?}");

    nobody_sees_others(&acme, &globex).await?;
    no_key_outgrows_its_creator(&cluster.anonymous()?, &acme).await?;
    a_change_shows_no_more_than_a_key_may_read(&admin, &acme).await?;
    cluster.finish().await
}

fn every_method_is_in_the_table() {
    let service = include_str!("../../../proto/postrider/v1/admin.proto");
    let methods = service.lines().filter_map(|line| line.trim().strip_prefix("rpc "));
    for method in methods.filter_map(|line| line.split('(').next()) {
        let is_tried = TABLE.iter().any(|(tried, _)| tried.split(' ').next() == Some(method))
            || method == "RemoveTenant";
        assert!(is_tried, "add {method} to the table: who may call it?");
    }
}

#[allow(clippy::too_many_lines, reason = "one arm for each method")]
async fn call(api: &Api, method: &str, tenant: &str) -> Result<(), Status> {
    let mut admin = api.admin();
    let tenant = tenant.to_owned();
    let name = "shop.example".to_owned();
    let revision = 0;
    let website = key("website", Scope::Send, WEBSITE);
    match method {
        "AddDomain" => admin
            .add_domain(AddDomainRequest { tenant, name, ..AddDomainRequest::default() })
            .await
            .map(drop),
        "GetDomain" => admin.get_domain(GetDomainRequest { tenant, name }).await.map(drop),
        "ListDomains" => {
            let request = ListDomainsRequest { tenant, ..ListDomainsRequest::default() };
            admin.list_domains(request).await.map(drop)
        }
        "VerifyDomain" => admin.verify_domain(VerifyDomainRequest { tenant, name }).await.map(drop),
        "RotateDkim" => {
            let request = RotateDkimRequest { tenant, name, revision, dkim: None };
            admin.rotate_dkim(request).await.map(drop)
        }
        "SetReturnPath" => {
            let request =
                api::v1::SetReturnPathRequest { tenant, name, label: "pm".into(), revision };
            admin.set_return_path(request).await.map(drop)
        }
        "RemoveDomain" => {
            let request = RemoveDomainRequest { tenant, name, revision };
            admin.remove_domain(request).await.map(drop)
        }
        "AddTenant" => {
            let request = AddTenantRequest { name: tenant, ..AddTenantRequest::default() };
            admin.add_tenant(request).await.map(drop)
        }
        "ListTenants" => {
            let request = ListTenantsRequest::default();
            admin.list_tenants(request).await.map(drop)
        }
        _ if method.starts_with("UpdateTenant ") => {
            let paths: Vec<&str> = method.split(' ').skip(1).collect();
            admin
                .update_tenant(UpdateTenantRequest::new(
                    &tenant,
                    &paths,
                    api::v1::Tenant::default(),
                ))
                .await
                .map(drop)
        }
        "RemoveTenant" => {
            let request = RemoveTenantRequest { name: tenant, with_everything: true, revision };
            admin.remove_tenant(request).await.map(drop)
        }
        "CreateKey" => {
            let request = CreateKeyRequest { tenant, ..website };
            admin.create_key(request).await.map(drop)
        }
        "ChangeKey" => {
            let request = ChangeKeyRequest {
                tenant,
                name: website.name,
                scopes: website.scopes,
                ..ChangeKeyRequest::default()
            };
            admin.change_key(request).await.map(drop)
        }
        "ListKeys" => {
            let request = ListKeysRequest { tenant, ..ListKeysRequest::default() };
            admin.list_keys(request).await.map(drop)
        }
        "RevokeKey" => {
            let request = RevokeKeyRequest { tenant, name: website.name, revision };
            admin.revoke_key(request).await.map(drop)
        }
        other => panic!("{other} is not tried"),
    }
}

fn key(name: &str, scope: Scope, secret: &str) -> CreateKeyRequest {
    CreateKeyRequest {
        name: name.into(),
        scopes: vec![scope.into()],
        sha256: key_sha256(secret),
        ..CreateKeyRequest::default()
    }
}

/// A request without a tenant refers to the caller's own.
async fn nobody_sees_others(acme: &Api, globex: &Api) -> anyhow::Result<()> {
    call(acme, "AddDomain", "").await?;
    call(acme, "CreateKey", "").await?;
    for method in
        ["GetDomain", "VerifyDomain", "RotateDkim", "RemoveDomain", "ChangeKey", "RevokeKey"]
    {
        let answer = call(globex, method, "").await;
        assert_eq!(answer.map_err(|status| status.code()), Err(Gone), "{method}");
    }
    let request = ListTenantsRequest::default();
    let tenants = globex.admin().list_tenants(request).await?;
    let tenants = tenants.into_inner().tenants;
    assert_eq!(tenants.len(), 1, "{tenants:?}");
    assert_eq!((tenants[0].name.as_str(), tenants[0].keys.len()), ("globex", 1));
    let request = ListKeysRequest::default();
    let keys = globex.admin().list_keys(request).await?;
    assert_eq!(keys.into_inner().keys.len(), 1);
    // A tenant that knows the digest of acme's key cannot take over acme's mail.
    let stolen = globex.admin().create_key(key("stolen", Scope::Send, WEBSITE)).await;
    let code = stolen.map_err(|status| status.code()).map(drop);
    assert_eq!(code, Err(Code::InvalidArgument));
    Ok(())
}

async fn a_change_shows_no_more_than_a_key_may_read(admin: &Api, acme: &Api) -> anyhow::Result<()> {
    let secret = "a key that may only manage webhooks";
    let hooks = CreateKeyRequest { tenant: "acme".into(), ..key("hooks", Scope::Webhooks, secret) };
    admin.admin().create_key(hooks).await?;
    for (caller, may_read) in [(admin, true), (&acme.clone().with_key(secret)?, false)] {
        let change =
            UpdateTenantRequest::new("acme", &["counted_tags"], api::v1::Tenant::default());
        let tenant = caller.admin().update_tenant(change).await?.into_inner();
        let is_shown =
            [tenant.quotas.is_some(), !tenant.keys.is_empty(), !tenant.domains.is_empty()];
        assert_eq!(is_shown, [may_read; 3], "{tenant:?}");
    }
    Ok(())
}

async fn no_key_outgrows_its_creator(anybody: &Api, acme: &Api) -> anyhow::Result<()> {
    let secret = "a key that may make others";
    acme.admin().create_key(key("maker", Scope::Keys, secret)).await?;
    let maker = anybody.clone().with_key(secret)?;
    let more = key("more", Scope::Send, "a key that may do more");
    let refused = maker.admin().create_key(more).await;
    let refused = refused.expect_err("it may do more than its maker");
    assert_eq!(refused.code(), Denied, "{refused:?}");
    let as_much = key("as-much", Scope::Keys, "a key that may do as much");
    maker.admin().create_key(as_much).await?;

    // Nor can it revoke a key with other scopes, or change it into one that it could create.
    let revoked = call(&maker, "RevokeKey", "").await;
    assert_eq!(revoked.map_err(|status| status.code()), Err(Denied));
    let change = |name: &str, expires_at| ChangeKeyRequest {
        name: name.into(),
        scopes: vec![Scope::Keys.into()],
        expires_at,
        ..ChangeKeyRequest::default()
    };
    let changed = maker.admin().change_key(change("website", None)).await;
    assert_eq!(changed.expect_err("it has other scopes").code(), Denied);

    // It can bring its own expiry forward, but not postpone it.
    let at = |second| model::Timestamp::from_second(second).ok().map(api::timestamp_to_wire);
    maker.admin().change_key(change("maker", at(YEAR_2100))).await?;
    let postponed = maker.admin().change_key(change("maker", at(YEAR_2100 + 1))).await;
    assert_eq!(postponed.expect_err("it is later").code(), Denied);
    Ok(())
}
