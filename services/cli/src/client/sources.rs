//! `postrider source`, `relay` and `pool`: decide which address mail leaves from.

mod check;
pub mod pool;
pub mod relay;
mod rule;
pub mod source;
pub(super) mod warm_up;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::Args;
use serde_json::json;
use tonic::Status;

pub(super) use self::rule::conditions;
use super::api_client::{ApiClient, refuse_flags, report};
use super::args::{Output, ServerArgs};
use crate::print::print;

#[derive(Debug, Args)]
pub(super) struct CommonArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

impl CommonArgs {
    /// Makes calls, and shows their result. Exit codes: 0 done, 2 refused or unknown, 75 try again later.
    pub(super) async fn run<T>(
        &self,
        call: impl AsyncFnOnce(&ApiClient) -> Result<T, Status>,
        show: impl FnOnce(T, Output) -> anyhow::Result<()>,
    ) -> anyhow::Result<ExitCode> {
        match call(&ApiClient::new(&self.server)?).await {
            Ok(result) => show(result, self.output).map(|()| ExitCode::SUCCESS),
            Err(status) => Ok(report(&self.server.server, &status)),
        }
    }
}

#[derive(Debug, Args)]
struct RemoveArgs {
    /// The name.
    name: String,

    #[command(flatten)]
    common: CommonArgs,
}

impl RemoveArgs {
    async fn run<T>(
        &self,
        remove: impl AsyncFnOnce(&ApiClient, String) -> Result<T, Status>,
    ) -> anyhow::Result<ExitCode> {
        let show = |_, output| match output {
            Output::Text => print(format!("removed {}", self.name)),
            Output::Json => print(json!({ "removed": self.name })),
        };
        let call = async |client: &ApiClient| remove(client, self.name.clone()).await;
        self.common.run(call, show).await
    }
}

#[derive(Debug, Args)]
struct LoginArgs {
    /// The user name to log in with.
    #[arg(long, value_name = "NAME")]
    username: Option<String>,

    /// A file with the password; "-" is standard input. Without it, the stored password stays.
    #[arg(long, value_name = "FILE", requires = "username")]
    password_file: Option<PathBuf>,
}

impl LoginArgs {
    /// The password, or an empty text. The error has been printed.
    fn password(&self) -> Result<String, ExitCode> {
        let read = self.password_file.as_deref().map(read_password).transpose();
        read.map(Option::unwrap_or_default).map_err(|error| refuse_flags(&error))
    }
}

/// The content of `file` without its line ending. "-" is standard input.
pub(super) fn read_password(file: &Path) -> anyhow::Result<String> {
    let text = match file == Path::new("-") {
        true => std::io::read_to_string(std::io::stdin()),
        false => std::fs::read_to_string(file),
    };
    let text = text.with_context(|| format!("read the password in {}", file.display()))?;
    let password = text.trim_end_matches(['\r', '\n']);
    ensure!(!password.is_empty(), "{} is empty; write the password into it", file.display());
    Ok(password.to_owned())
}

/// `text`, or a dash if it is empty.
fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}
