//! Gives a message with only HTML a text part, if its request asks for one.

use api::v1::SubmitRequest;
use api::v1::submit_request::Content;

/// This ends any tag that is still open. Otherwise the library searches the rest of the HTML again at each `<`.
const LAST_TAG: &str = "<x '\">";

pub(crate) fn derive_text(request: &mut SubmitRequest) {
    if let Some(Content::Parts(parts)) = &mut request.content
        && request.derive_text
        && parts.text.is_empty()
    {
        let text = nanohtml2text::html2text(&format!("{}{LAST_TAG}", parts.html));
        text.trim().trim_end_matches(LAST_TAG).clone_into(&mut parts.text);
    }
}

#[cfg(test)]
mod tests {
    use api::v1::MessageParts;

    use super::*;

    #[test]
    fn tags_that_never_end_take_linear_time() {
        for piece in ["<a", "<a b='", "<a b=\"", "<a href=b>", "<!--", "<head>", "</"] {
            let parts =
                MessageParts { html: piece.repeat(20_000) + "=", ..MessageParts::default() };
            let content = Some(Content::Parts(parts));
            derive_text(&mut SubmitRequest {
                content,
                derive_text: true,
                ..SubmitRequest::default()
            });
        }
    }
}
