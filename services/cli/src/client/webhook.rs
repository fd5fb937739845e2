//! `postrider webhook`: the URLs that a tenant's events are posted to.

mod print;
pub(super) mod settings;

use std::path::Path;
use std::process::ExitCode;

use api::json::to_json;
use api::v1::{
    AddWebhookRequest, ChangeWebhookRequest, ListWebhookAttemptsRequest, RemoveWebhookRequest,
    ReplayWebhookRequest, RotateWebhookSecretRequest, SetWebhookEnabledRequest, TestWebhookRequest,
    WebhookFormat, WebhookSettings,
};
use clap::{Args, Subcommand};
use jiff::Timestamp;
use serde_json::json;
use tonic::Status;

use self::settings::Settings;
use super::api_client::{ApiClient, refuse_flags, report};
use super::args::time::time_or_age;
use super::args::{Output, ServerArgs};
use crate::print::{local_time, print, print_stderr};

/// Flags of `webhook`.
#[derive(Debug, Args)]
pub struct WebhookArgs {
    #[command(subcommand)]
    command: WebhookCommand,
}

#[derive(Debug, Subcommand)]
enum WebhookCommand {
    /// Add a webhook, and print its signing secret. The secret cannot be shown again.
    Add(SettingsArgs),
    /// Replace all settings of a webhook. Its secret stays.
    Change(SettingsArgs),
    /// List webhooks, with their state and their waiting requests.
    List(CommonArgs),
    /// Send a test event now, and show the answer. The exit code is 1 if the request fails.
    Test(NameArgs),
    /// Show the last failed and the last successful requests.
    Attempts(NameArgs),
    /// Send past events again, also those that had arrived.
    ///
    /// An application that cannot recognize a repeated event, such as listmonk, counts it twice. Replay only the time
    /// that it has missed, which `list` shows.
    Replay(ReplayArgs),
    /// Create a new signing secret, and print it. The previous one also signs for 24 hours.
    Rotate(NameArgs),
    /// Switch a webhook on again.
    Enable(NameArgs),
    /// Switch a webhook off. It misses new events until you switch it on.
    Disable(NameArgs),
    /// Remove a webhook and its waiting requests.
    Remove(NameArgs),
}

#[derive(Debug, Args)]
struct SettingsArgs {
    #[command(flatten)]
    webhook: NameArgs,

    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, Args)]
struct ReplayArgs {
    #[command(flatten)]
    webhook: NameArgs,

    /// The time of the first event, or how long ago it was: 2026-01-31T12:00:00Z, 2h.
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    since: Timestamp,
}

#[derive(Debug, Args)]
struct NameArgs {
    /// The name of the webhook: a-z, 0-9 and '-'.
    name: String,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct CommonArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The tenant of the webhooks. Needed only with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// One run of a command.
struct Call {
    client: ApiClient,
    tenant: String,
    name: String,
    output: Output,
}

/// Exit codes: 0 done, 1 the test request failed, 2 refused or unknown, 75 try again later.
pub async fn run(args: &WebhookArgs) -> anyhow::Result<ExitCode> {
    use WebhookCommand::{
        Add, Attempts, Change, Disable, Enable, List, Remove, Replay, Rotate, Test,
    };
    let (name, common) = match &args.command {
        List(common) => ("", common),
        Add(SettingsArgs { webhook, .. })
        | Change(SettingsArgs { webhook, .. })
        | Replay(ReplayArgs { webhook, .. })
        | Test(webhook)
        | Attempts(webhook)
        | Rotate(webhook)
        | Enable(webhook)
        | Disable(webhook)
        | Remove(webhook) => (&*webhook.name, &webhook.common),
    };
    let call = Call {
        client: ApiClient::new(&common.server)?,
        tenant: common.tenant.clone(),
        name: name.to_owned(),
        output: common.output,
    };
    let done = |()| ExitCode::SUCCESS;
    let ended = match &args.command {
        Add(given) | Change(given) => match given.settings.read(Path::new("")) {
            Err(error) => Ok(refuse_flags(&error)),
            Ok(settings) if matches!(args.command, Add(_)) => call.add(settings).await.map(done),
            Ok(settings) => call.change(settings).await.map(done),
        },
        List(_) => call.list().await.map(done),
        Test(_) => call.test().await,
        Attempts(_) => call.attempts().await.map(done),
        Replay(args) => call.replay(args.since).await.map(done),
        Rotate(_) => call.rotate().await.map(done),
        Enable(_) | Disable(_) => call.switch(&args.command).await.map(done),
        Remove(_) => call.remove().await.map(done),
    };
    ended.or_else(|error| Ok(report(&common.server.server, &error.downcast::<Status>()?)))
}

impl Call {
    async fn add(self, settings: WebhookSettings) -> anyhow::Result<()> {
        let Self { client, tenant, name, output } = self;
        let request = AddWebhookRequest { tenant, name, settings: Some(settings) };
        let added = client.webhooks().add(request).await?.into_inner();
        let webhook = added.webhook.unwrap_or_default();
        match output {
            Output::Text if added.secret.is_empty() => print::webhooks(&[webhook], output),
            Output::Text => {
                let (name, url) = (&webhook.name, &webhook.url);
                print_stderr(format!(
                    "Webhook {name} posts to {url}.\nIts signing secret is shown only this once:"
                ));
                // Alone on standard output, for programs.
                print(added.secret)
            }
            Output::Json => {
                let mut webhook = to_json(&webhook)?;
                webhook["secret"] = added.secret.into();
                print(webhook)
            }
        }
    }

    async fn change(self, settings: WebhookSettings) -> anyhow::Result<()> {
        let Self { client, tenant, name, output } = self;
        let request = ChangeWebhookRequest { tenant, name, settings: Some(settings) };
        print::webhooks(&[client.webhooks().change(request).await?.into_inner()], output)
    }

    async fn list(self) -> anyhow::Result<()> {
        print::webhooks(&self.client.all_webhooks(&self.tenant).await?, self.output)
    }

    async fn test(self) -> anyhow::Result<ExitCode> {
        let Self { client, tenant, name, output } = self;
        let attempt =
            client.webhooks().test(TestWebhookRequest { tenant, name }).await?.into_inner();
        let code = u8::from(!attempt.succeeded);
        print::attempts(&[attempt], output).map(|()| code.into())
    }

    async fn attempts(self) -> anyhow::Result<()> {
        let Self { client, tenant, name, output } = self;
        let request = ListWebhookAttemptsRequest { tenant, name };
        print::attempts(
            &client.webhooks().list_attempts(request).await?.into_inner().attempts,
            output,
        )
    }

    async fn replay(self, since: Timestamp) -> anyhow::Result<()> {
        let Self { client, tenant, name, output } = self;
        let since = Some(api::timestamp_to_wire(since));
        let all = client.all_webhooks(&tenant).await?;
        let is_listmonk =
            all.iter().any(|one| one.name == name && one.format() == WebhookFormat::Listmonk);
        let started =
            client.webhooks().replay(ReplayWebhookRequest { tenant, name, since }).await?;
        let replay = started.into_inner().replay.unwrap_or_default();
        if is_listmonk {
            print_stderr(
                "listmonk cannot recognize repeats: it counts each bounce of this time again, if it had arrived.\nReplay only the time that it has missed.",
            );
        }
        let first = local_time(replay.since.as_ref(), "-");
        match output {
            Output::Text if replay.since == since => {
                print(format!("replaying the events since {first}"))
            }
            Output::Text => print(format!(
                "replaying the events since {first}; older ones are no longer stored"
            )),
            Output::Json => print(to_json(&replay)?),
        }
    }

    async fn rotate(self) -> anyhow::Result<()> {
        let Self { client, tenant, name, output } = self;
        let request = RotateWebhookSecretRequest { tenant, name };
        let rotated = client.webhooks().rotate_secret(request).await?.into_inner();
        if output == Output::Json {
            return print(to_json(&rotated)?);
        }
        let until = local_time(rotated.previous_expires_at.as_ref(), "-");
        print_stderr(format!(
            "The previous secret also signs until {until}.\nThe new secret is shown only this once:"
        ));
        print(rotated.secret)
    }

    async fn switch(self, command: &WebhookCommand) -> anyhow::Result<()> {
        let Self { client, tenant, name, output } = self;
        let enabled = matches!(command, WebhookCommand::Enable(_));
        let request = SetWebhookEnabledRequest { tenant, name, enabled };
        print::webhooks(&[client.webhooks().set_enabled(request).await?.into_inner()], output)
    }

    async fn remove(self) -> anyhow::Result<()> {
        let Self { client, tenant, name, output } = self;
        client.webhooks().remove(RemoveWebhookRequest { tenant, name: name.clone() }).await?;
        match output {
            Output::Text => print(format!("removed {name}")),
            Output::Json => print(json!({ "removed": name })),
        }
    }
}
