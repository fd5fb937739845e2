//! `postrider content`: prints a message whose tenant keeps content.

use std::process::ExitCode;

use api::json::to_json;
use api::v1::{GetContentRequest, KeptContent};
use clap::{Args, ValueEnum};

use crate::client::api_client::{ApiClient, report};
use crate::client::args::{Output, ServerArgs};
use crate::print::{Cell, Column, Page, Table, local_time, print, print_data, print_stderr};

/// Flags of `content`.
#[derive(Debug, Args)]
pub struct ContentArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Message id or job id, as `send` printed it.
    id: String,

    /// Print only this part, to save it in a file.
    #[arg(long, value_enum)]
    part: Option<Part>,

    /// The tenant. Needed with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    /// The output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Part {
    /// The whole message, as an .eml file.
    Raw,
    /// The decoded text.
    Text,
    /// The decoded HTML.
    Html,
}

/// Exit codes: 0 found, 2 refused or not kept, 75 try again later.
pub async fn run(args: &ContentArgs) -> anyhow::Result<ExitCode> {
    let request = GetContentRequest { id: args.id.clone(), tenant: args.tenant.clone() };
    let client = ApiClient::new(&args.server)?;
    let content = match client.contents().get_content(request).await {
        Ok(content) => content.into_inner(),
        Err(status) => return Ok(report(&args.server.server, &status)),
    };
    match (args.part, args.output) {
        (Some(Part::Raw), _) => print_data(&content.raw)?,
        (Some(Part::Text), _) => print_data(content.text.as_bytes())?,
        (Some(Part::Html), _) => print_data(content.html.as_bytes())?,
        (None, Output::Json) => print(to_json(&content)?)?,
        (None, Output::Text) => show(&content)?,
    }
    if content.is_truncated {
        let (kept, size) = (content.raw.len(), content.size_bytes);
        print_stderr(format!("only the first {kept} of {size} bytes are kept"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the subject, the attachments, and the text. Prints the HTML if there is no text.
fn show(content: &KeptContent) -> anyhow::Result<()> {
    use Column::{Number, Text};
    let (id, until) = (&content.message_id, content.kept_until.as_ref());
    let mut page = Page::new();
    page.text(&format!("message {id}, kept until {}", local_time(until, "-")));
    page.text(&format!("subject: {}", content.subject));
    if !content.attachments.is_empty() {
        let mut table = Table::new([Text("ATTACHMENT"), Text("TYPE"), Number("BYTES")]);
        for attachment in &content.attachments {
            table.row([
                Cell::new(&attachment.filename),
                Cell::new(&attachment.content_type),
                Cell::new(attachment.size_bytes),
            ]);
        }
        page.text("").table(&table);
    }
    page.print()?;
    let body = match content.text.is_empty() {
        true => &content.html,
        false => &content.text,
    };
    print(format!("\n{}", body.replace("\r\n", "\n").trim_end()))
}
