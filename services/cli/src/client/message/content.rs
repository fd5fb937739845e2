//! `postrider content`: prints a message whose tenant keeps content.

use std::process::ExitCode;

use api::v1::{GetContentRequest, KeptContent};
use clap::{Args, ValueEnum};

use crate::client::{ApiClient, CommonArgs, Output};
use crate::print::{Cell, Column, Page, Table, local_time, print, print_data, print_stderr};

/// Flags of `content`.
#[derive(Debug, Args)]
pub struct ContentArgs {
    /// Message id or job id, as `send` printed it.
    id: String,

    /// Print only this part, to save it in a file.
    #[arg(long, value_enum)]
    part: Option<Part>,

    /// The tenant. Needed with the admin key.
    #[arg(long, default_value = "")]
    tenant: String,

    #[command(flatten)]
    common: CommonArgs,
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
pub(crate) async fn run(args: &ContentArgs) -> anyhow::Result<ExitCode> {
    let request =
        GetContentRequest { id: args.id.clone(), tenant: args.tenant.clone(), attachment: 0 };
    let call = async |client: &ApiClient| client.contents().get_content(request).await;
    args.common.run(call, |content, output| show(content.get_ref(), args.part, output)).await
}

fn show(content: &KeptContent, part: Option<Part>, output: Output) -> anyhow::Result<()> {
    match part {
        Some(Part::Raw) => print_data(&content.raw)?,
        Some(Part::Text) => print_data(content.text.as_bytes())?,
        Some(Part::Html) => print_data(content.html.as_bytes())?,
        None => output.message(content, print_text)?,
    }
    if content.is_truncated {
        let kept = content.raw.len();
        let size = content.size_bytes;
        print_stderr(format!("only the first {kept} of {size} bytes are kept"));
    }
    Ok(())
}

/// Prints the subject, the attachments, and the text. Prints the HTML if there is no text.
fn print_text(content: &KeptContent) -> anyhow::Result<()> {
    use Column::{Number, Text};
    let id = &content.message_id;
    let until = content.kept_until.as_ref();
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
    let body = if content.text.is_empty() { &content.html } else { &content.text };
    print(format!("\n{}", body.replace("\r\n", "\n").trim_end()))
}
