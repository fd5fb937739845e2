//! Feeds any bytes to the parsers. `make fuzz` calls these functions.

use bytes::Bytes;
use http::Request;
use http::request::Parts;
use model::Timestamp;

use crate::Dialect;
use crate::form::Form;
use crate::ses::Signature;

const MULTIPART: &str = "multipart/form-data; boundary=b";
const MAX_BYTES: usize = 1 << 20;

/// Reads `input` as a multipart form, and as the value of a field in one.
pub fn fuzz_forms(input: &[u8]) {
    let Some(Ok(form)) =
        head("POST", b"/", &[("content-type", MULTIPART.as_bytes())]).map(|head| Form::of(&head))
    else {
        return;
    };
    let read = form.entries(&Bytes::copy_from_slice(input)).flatten();
    assert!(read.map(|entry| entry.value.len()).sum::<usize>() <= input.len());
    if memchr::memmem::find(input, b"\r\n--b").is_none() && !input.starts_with(b"--b") {
        let start = b"--b\r\nContent-Disposition: form-data; name=a\r\n\r\n";
        let body = [&start[..], input, b"\r\n--b--"].concat().into();
        let values = Vec::from_iter(form.entries(&body).map(|entry| entry.map(|it| it.value)));
        assert_eq!(values, [Ok(Bytes::copy_from_slice(input))]);
    }
}

/// Translates `input` as the body of each call that sends mail, and as the query of each list.
pub fn fuzz_requests(input: &[u8]) {
    // Short inputs would hardly ever get past the first checks by themselves.
    let routes: [(&str, &str, &str, &str); 10] = [
        ("/emails", "", "{", "}"),
        ("/emails/batch", "", "[", "]"),
        (
            "/v3/mail/send",
            "",
            r#"{"subject":"-a-","personalizations":[{"to":[{"email":"a@b.example"}],"#,
            "}]}",
        ),
        ("/v2/email/outbound-emails", "", r#"{"Content":{"Simple":{"#, "}}}"),
        (
            "/v2/email/outbound-bulk-emails",
            "",
            r#"{"DefaultContent":{"Template":{"TemplateContent":{"Text":"{{"#,
            r#"}}"}}}}"#,
        ),
        ("/", "", "Action=SendEmail&", ""),
        ("/", "", "Action=SendRawEmail&", ""),
        ("/v3/d/messages", "", "to=a@b.example&", ""),
        ("/v3/d/messages.mime", "", "message=", ""),
        ("/v3/d/messages", MULTIPART, "--b\r\nContent-Disposition: form-data; name=", "\r\n--b--"),
    ];
    for (path, content_type, before, after) in routes {
        let head = head("POST", path.as_bytes(), &[("content-type", content_type.as_bytes())]);
        translate(head.as_ref(), input);
        translate(head.as_ref(), &[before.as_bytes(), input, after.as_bytes()].concat());
    }
    for path in ["/v3/d/events?", "/v3/d/events/", "/v2/email/suppression/addresses?"] {
        translate(head("GET", &[path.as_bytes(), input].concat(), &[]).as_ref(), b"");
    }
}

/// Reads the lines of `input` as the parts of a signed request. None may pass without the secret.
pub fn fuzz_signatures(input: &[u8]) {
    let mut lines = input.split(|byte| *byte == b'\n');
    let mut next = |start: &str| [start.as_bytes(), lines.next().unwrap_or_default()].concat();
    let signed = next("AWS4-HMAC-SHA256 Credential=id/19700101/r/ses/aws4_request, ");
    let uri = next("/");
    let date = next("19700101T00");
    let host = next("");
    let headers = [("authorization", &signed[..]), ("x-amz-date", &date), ("host", &host)];
    let signature =
        head("POST", &uri, &headers).map(|head| Signature::of(&head, Timestamp::UNIX_EPOCH));
    if let Some(Ok(signature)) = signature {
        assert!(signature.verify("secret").is_err());
    }
}

fn translate(head: Option<&Parts>, body: &[u8]) {
    let Some((head, dialect)) =
        head.and_then(|it| Some((it, Dialect::of(&it.method, &it.uri, &it.headers)?)))
    else {
        return;
    };
    let body = Bytes::copy_from_slice(body);
    let mut wire = Vec::new();
    let translated = dialect.translate(head, &body, MAX_BYTES, Timestamp::UNIX_EPOCH);
    let converted = translated.and_then(|call| {
        assert!(call.weigh(&body).bytes >= body.len());
        call.request(&body, &mut wire)
    });
    if let Err(error) = converted {
        assert!(dialect.refuse(&head.uri, &error).status().is_client_error(), "{error:?}");
    }
}

fn head(method: &str, uri: &[u8], headers: &[(&str, &[u8])]) -> Option<Parts> {
    let start = Request::builder().method(method).uri(uri);
    let request =
        headers.iter().fold(start, |request, (name, value)| request.header(*name, *value));
    Some(request.body(()).ok()?.into_parts().0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Texts of the words that the fuzzer's dictionaries have, and of a few other bytes.
    fn inputs(dictionary: &'static str) -> impl Strategy<Value = Vec<u8>> {
        let words = dictionary.lines().filter_map(|line| line.strip_prefix('"')?.strip_suffix('"'));
        let unescaped =
            |word: &str| word.replace("\\x0d", "\r").replace("\\x0a", "\n").replace("\\\"", "\"");
        let words =
            prop::sample::select(Vec::from_iter(words.map(|word| unescaped(word).into_bytes())));
        let piece = prop_oneof![9 => words, 1 => prop::collection::vec(any::<u8>(), 0..4)];
        prop::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn no_input_panics(
            form in inputs(include_str!("../../../fuzz/dictionaries/forms.dict")),
            request in inputs(include_str!("../../../fuzz/dictionaries/dialects.dict")),
            signature in inputs(include_str!("../../../fuzz/dictionaries/signatures.dict")),
        ) {
            fuzz_forms(&form);
            fuzz_requests(&request);
            fuzz_signatures(&signature);
        }
    }
}
