//! `postrider key`: the API keys of tenants.

use std::process::ExitCode;

use api::json::to_json;
use api::v1::{ApiKey, CreateKeyRequest, RevokeKeyRequest};
use clap::{Args, Subcommand};
use jiff::Timestamp;
use model::Scope;
use serde_json::json;

use super::api_client::{ApiClient, report};
use super::args::time::time_or_duration;
use super::args::{Output, ServerArgs};
use crate::print::{Cell, Column, Page, Table, local_time, print, print_stderr};

/// Flags of `key`.
#[derive(Debug, Args)]
pub struct KeyArgs {
    #[command(subcommand)]
    command: KeyCommand,
}

#[derive(Debug, Subcommand)]
enum KeyCommand {
    /// Create an API key and print it. It cannot be shown again.
    Create(CreateArgs),
    /// List API keys, with their scopes and their last use.
    List(CommonArgs),
    /// Revoke an API key. Calls and sessions that use it end within 5 seconds.
    Revoke(RevokeArgs),
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// The name of the key: a-z, 0-9 and '-'.
    name: String,

    /// What the key may do. Repeat it for more scopes.
    #[arg(long = "scope", value_name = "SCOPE", value_parser = clap::builder::PossibleValuesParser::new(SCOPES),
          default_values = ["send", "read"])]
    scopes: Vec<String>,

    /// The network where the key may be used, such as 192.0.2.0/24. Repeat it for more networks. Default: everywhere.
    #[arg(long = "network", value_name = "NETWORK")]
    networks: Vec<String>,

    /// When the key expires: a date, or a duration such as 90d. Default: never.
    #[arg(long, value_name = "TIME", value_parser = time_or_duration)]
    expires: Option<Timestamp>,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct RevokeArgs {
    /// The name of the key, as in `key list`.
    name: String,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct CommonArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The tenant of the keys. Needed only with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

const SCOPES: [&str; Scope::ALL.len()] =
    ["send", "read", "domains", "keys", "webhooks", "content", "erase"];

/// Exit codes: 0 done, 2 refused or unknown, 75 try again later.
pub async fn run(args: &KeyArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        KeyCommand::Create(args) => create(args).await,
        KeyCommand::List(args) => list(args).await,
        KeyCommand::Revoke(args) => revoke(args).await,
    }
}

async fn create(args: &CreateArgs) -> anyhow::Result<ExitCode> {
    let CommonArgs { server, tenant, output } = &args.common;
    let scopes = args.scopes.iter().filter_map(|scope| scope.parse().ok());
    let request = CreateKeyRequest {
        tenant: tenant.clone(),
        name: args.name.clone(),
        scopes: scopes.map(|scope| api::key_scope_to_wire(scope).into()).collect(),
        networks: args.networks.clone(),
        expires_at: args.expires.map(api::timestamp_to_wire),
        sha256: String::new(),
    };
    let created = match ApiClient::new(server)?.admin().create_key(request).await {
        Ok(created) => created.into_inner(),
        Err(status) => return Ok(report(&server.server, &status)),
    };
    let key = created.key.unwrap_or_default();
    match output {
        Output::Text => {
            let (name, tenant, scopes) = (&key.name, &key.tenant, scopes_of(&key));
            let expires = local_time(key.expires_at.as_ref(), "never");
            print_stderr(format!(
                "API key {name} of tenant {tenant}; scopes {scopes}; expires {expires}.\nIts secret is shown only this once:"
            ));
            // Alone on standard output, for programs.
            print(created.secret)?;
        }
        Output::Json => {
            let mut key = to_json(&key)?;
            key["secret"] = created.secret.into();
            print(key)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(args: &CommonArgs) -> anyhow::Result<ExitCode> {
    let keys = match ApiClient::new(&args.server)?.keys(&args.tenant).await {
        Ok(keys) => keys,
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    match args.output {
        Output::Text => Page::new().table(&table(&keys)).print()?,
        Output::Json => {
            for key in &keys {
                print(to_json(key)?)?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn revoke(args: &RevokeArgs) -> anyhow::Result<ExitCode> {
    let CommonArgs { server, tenant, output } = &args.common;
    let request = RevokeKeyRequest { tenant: tenant.clone(), name: args.name.clone(), revision: 0 };
    if let Err(status) = ApiClient::new(server)?.admin().revoke_key(request).await {
        return Ok(report(&server.server, &status));
    }
    match output {
        Output::Text => print(format!("revoked {}", args.name))?,
        Output::Json => print(json!({ "revoked": args.name }))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// A row for each key.
fn table(keys: &[ApiKey]) -> Table {
    let names = ["KEY", "TENANT", "SCOPES", "EXPIRES", "LAST USED", "NETWORKS"];
    let mut table = Table::new(names.map(Column::Text));
    for key in keys {
        let networks = match &key.networks[..] {
            [] => "any".to_owned(),
            networks => networks.join(" "),
        };
        let cells = [
            key.name.clone(),
            key.tenant.clone(),
            scopes_of(key),
            local_time(key.expires_at.as_ref(), "never"),
            local_time(key.last_used_at.as_ref(), "-"),
            networks,
        ];
        table.row(cells.map(Cell::new));
    }
    table
}

fn scopes_of(key: &ApiKey) -> String {
    let scopes = key.scopes.iter().filter_map(|scope| api::key_scope_from_wire(*scope));
    let scopes: Vec<&str> = scopes.map(Scope::as_str).collect();
    scopes.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scope_can_be_given() {
        assert_eq!(SCOPES, Scope::ALL.map(Scope::as_str));
    }
}
