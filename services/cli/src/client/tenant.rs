//! `postrider tenant`: manages tenants, their quotas and their bounce mail.

use std::process::ExitCode;

use api::json::to_json;
use api::v1::{
    AddTenantRequest, Quotas, RemoveTenantRequest, SetBounceMailRequest, SetCountedTagsRequest,
    SetKeepContentRequest, SetQuotasRequest, SetSubjectsRequest, Tenant,
};
use clap::{Args, Subcommand, ValueEnum};
use model::ByteSize;
use serde_json::json;
use tonic::Status;

use super::api_client::{ApiClient, report};
use super::args::{Output, ServerArgs};
use crate::print::{Cell, Column, Page, Table, print};

/// Flags of `tenant`.
#[derive(Debug, Args)]
pub struct TenantArgs {
    #[command(subcommand)]
    command: TenantCommand,
}

#[derive(Debug, Subcommand)]
enum TenantCommand {
    /// Add a tenant. If the tenant exists, nothing changes.
    Add(QuotaArgs),
    /// List tenants, with their quotas, domains and API keys.
    List(CommonArgs),
    /// Change the quotas of a tenant. Quotas that you do not give stay the same.
    Quota(QuotaArgs),
    /// Switch bounce mail on or off. It tells the sender when a message that was submitted by SMTP has failed.
    BounceMail(SwitchArgs),
    /// Choose whether the message log keeps the content of new messages.
    Content(SwitchArgs),
    /// Choose whether events have the subjects of messages.
    Subjects(SwitchArgs),
    /// Choose up to three tags that statistics are counted by. It applies to new mail.
    CountedTags(TagsArgs),
    /// Remove a tenant. Cancels its waiting mail, and erases its suppression list.
    Remove(RemoveArgs),
}

#[derive(Debug, Args)]
struct QuotaArgs {
    /// The name of the tenant: a-z, 0-9 and '-'.
    name: String,

    /// Messages per second, or none. Each recipient counts as a message.
    #[arg(long, value_name = "COUNT", value_parser = count)]
    messages_per_second: Option<u32>,

    /// Messages per day (UTC), or none.
    #[arg(long, value_name = "COUNT", value_parser = count)]
    messages_per_day: Option<u32>,

    /// Recipients of one message, or none.
    #[arg(long, value_name = "COUNT", value_parser = count)]
    max_recipients: Option<u32>,

    /// The size of one message, such as 10MiB, or none.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_message_size: Option<u64>,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct SwitchArgs {
    /// The name of the tenant.
    name: String,

    /// The new setting.
    #[arg(value_enum)]
    switch: Switch,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Switch {
    On,
    Off,
}

#[derive(Debug, Args)]
struct TagsArgs {
    /// The name of the tenant.
    name: String,

    /// The names of the tags. Without any, no tag is counted.
    tags: Vec<String>,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct RemoveArgs {
    /// The name of the tenant.
    name: String,

    /// Also remove its sending domains and API keys.
    #[arg(long)]
    with_everything: bool,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct CommonArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// Parses a quota. The API uses 0 for none.
fn count(text: &str) -> Result<u32, String> {
    match text {
        "none" => Ok(0),
        text => match text.parse() {
            Ok(0) | Err(_) => Err("write a number of at least 1, or none".to_owned()),
            Ok(count) => Ok(count),
        },
    }
}

fn size(text: &str) -> Result<u64, String> {
    match text {
        "none" => Ok(0),
        text => match text.parse() {
            Ok(ByteSize(0)) | Err(_) => Err("write a size such as 10MiB, or none".to_owned()),
            Ok(ByteSize(size)) => Ok(size),
        },
    }
}

impl QuotaArgs {
    /// Applies the given flags to `known`.
    fn change(&self, known: Quotas) -> Quotas {
        let per_day = self.messages_per_day.map(u64::from);
        Quotas {
            messages_per_second: self.messages_per_second.unwrap_or(known.messages_per_second),
            messages_per_day: per_day.unwrap_or(known.messages_per_day),
            max_recipients: self.max_recipients.unwrap_or(known.max_recipients),
            max_message_bytes: self.max_message_size.unwrap_or(known.max_message_bytes),
        }
    }
}

/// Exit codes: 0 done, 2 refused or unknown, 75 try again later.
pub(crate) async fn run(args: &TenantArgs) -> anyhow::Result<ExitCode> {
    let common = match &args.command {
        TenantCommand::Add(args) | TenantCommand::Quota(args) => &args.common,
        TenantCommand::Content(args) => &args.common,
        TenantCommand::List(common) => common,
        TenantCommand::BounceMail(args) | TenantCommand::Subjects(args) => &args.common,
        TenantCommand::CountedTags(args) => &args.common,
        TenantCommand::Remove(args) => &args.common,
    };
    let client = ApiClient::new(&common.server)?;
    let changed = match &args.command {
        TenantCommand::Add(args) => add(&client, args).await,
        TenantCommand::List(_) => client.tenants().await,
        TenantCommand::Content(args) => set_keep_content(&client, args).await,
        TenantCommand::Quota(args) => set_quotas(&client, args).await,
        TenantCommand::BounceMail(args) => set_bounce_mail(&client, args).await,
        TenantCommand::Subjects(args) => set_subjects(&client, args).await,
        TenantCommand::CountedTags(args) => set_counted_tags(&client, args).await,
        TenantCommand::Remove(args) => remove(&client, args).await,
    };
    let tenants = match changed {
        Ok(tenants) => tenants,
        Err(status) => return Ok(report(&common.server.server, &status)),
    };
    match (&args.command, common.output) {
        (TenantCommand::Remove(args), Output::Text) => print(format!("removed {}", args.name))?,
        (TenantCommand::Remove(args), Output::Json) => print(json!({ "removed": args.name }))?,
        (_, Output::Text) => Page::new().table(&table(&tenants)).print()?,
        (_, Output::Json) => tenants.iter().try_for_each(|tenant| print(to_json(tenant)?))?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn add(client: &ApiClient, args: &QuotaArgs) -> Result<Vec<Tenant>, Status> {
    let request = AddTenantRequest {
        name: args.name.clone(),
        quotas: Some(args.change(Quotas::default())),
        without_bounce_mail: false,
    };
    let added = client.admin().add_tenant(request).await?;
    Ok(vec![added.into_inner()])
}

async fn set_quotas(client: &ApiClient, args: &QuotaArgs) -> Result<Vec<Tenant>, Status> {
    let mut known = client.tenants().await?.into_iter();
    let known = known.find(|tenant| tenant.name == args.name);
    let known = known.unwrap_or_default();
    let request = SetQuotasRequest {
        tenant: args.name.clone(),
        quotas: Some(args.change(known.quotas.unwrap_or_default())),
        revision: known.revision,
    };
    let changed = client.admin().set_quotas(request).await?;
    Ok(vec![changed.into_inner()])
}

async fn set_keep_content(client: &ApiClient, args: &SwitchArgs) -> Result<Vec<Tenant>, Status> {
    let request = SetKeepContentRequest {
        tenant: args.name.clone(),
        keep_content: args.switch == Switch::On,
    };
    let changed = client.contents().set_keep_content(request).await?;
    Ok(vec![changed.into_inner()])
}

async fn set_bounce_mail(client: &ApiClient, args: &SwitchArgs) -> Result<Vec<Tenant>, Status> {
    let request = SetBounceMailRequest {
        tenant: args.name.clone(),
        without_bounce_mail: args.switch == Switch::Off,
        revision: 0,
    };
    let changed = client.admin().set_bounce_mail(request).await?;
    Ok(vec![changed.into_inner()])
}

async fn set_subjects(client: &ApiClient, args: &SwitchArgs) -> Result<Vec<Tenant>, Status> {
    let request = SetSubjectsRequest {
        tenant: args.name.clone(),
        without_subjects: args.switch == Switch::Off,
    };
    let changed = client.admin().set_subjects(request).await?;
    Ok(vec![changed.into_inner()])
}

async fn set_counted_tags(client: &ApiClient, args: &TagsArgs) -> Result<Vec<Tenant>, Status> {
    let request = SetCountedTagsRequest { tenant: args.name.clone(), tags: args.tags.clone() };
    let changed = client.admin().set_counted_tags(request).await?;
    Ok(vec![changed.into_inner()])
}

async fn remove(client: &ApiClient, args: &RemoveArgs) -> Result<Vec<Tenant>, Status> {
    let request = RemoveTenantRequest {
        name: args.name.clone(),
        with_everything: args.with_everything,
        revision: 0,
    };
    client.admin().remove_tenant(request).await?;
    Ok(Vec::new())
}

/// A row for each tenant.
fn table(tenants: &[Tenant]) -> Table {
    use Column::{Number, Text};
    let mut table = Table::new([
        Text("TENANT"),
        Number("DOMAINS"),
        Number("KEYS"),
        Number("MSG/S"),
        Number("MSG/DAY"),
        Number("MAX RCPT"),
        Number("MAX SIZE"),
        Text("BOUNCE MAIL"),
    ]);
    let quota = |quota: u64| match quota {
        0 => "-".to_owned(),
        quota => quota.to_string(),
    };
    for tenant in tenants {
        let quotas = tenant.quotas.unwrap_or_default();
        let size = match quotas.max_message_bytes {
            0 => "-".to_owned(),
            size => ByteSize(size).to_string(),
        };
        table.row([
            Cell::new(&tenant.name),
            Cell::new(tenant.domains.len()),
            Cell::new(tenant.keys.len()),
            Cell::new(quota(quotas.messages_per_second.into())),
            Cell::new(quota(quotas.messages_per_day)),
            Cell::new(quota(quotas.max_recipients.into())),
            Cell::new(size),
            Cell::new(if tenant.without_bounce_mail { "off" } else { "on" }),
        ]);
        table.note(Text("COUNTED TAGS"), &tenant.counted_tags.join(", "));
        if tenant.keep_content {
            table.note(Text("CONTENT"), "kept");
        }
        if tenant.without_subjects {
            table.note(Text("SUBJECTS"), "left out of events");
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_a_number_or_none() {
        assert_eq!((count("5"), count("none")), (Ok(5), Ok(0)));
        assert_eq!((size("1KiB"), size("none")), (Ok(1024), Ok(0)));
        for bad in ["0", "-1", "", "many"] {
            assert!(count(bad).is_err() && size(bad).is_err(), "{bad:?}");
        }
    }
}
