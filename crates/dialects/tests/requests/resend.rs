//! Resend's API.

use super::*;

#[test]
fn a_wrong_key_has_a_name_that_all_clients_of_resend_know() {
    let error = Error::new(StatusCode::UNAUTHORIZED, "API_KEY_INVALID", "the key is unknown");
    let answer = Dialect::Resend.refuse(&head(RESEND, &[]).uri, &error);
    assert_eq!(answer.status(), StatusCode::UNAUTHORIZED);
    assert!(answer.body().contains(r#""name":"validation_error""#), "{answer:?}");
}

#[test]
fn a_calendar_needs_no_base64_at_resend() {
    let calendar = "BEGIN:VCALENDAR\r\nMETHOD:REQUEST\r\nEND:VCALENDAR\r\n";
    let mail = |content: &str| json!({ "attachments": [{ "content": content }] });
    assert_eq!(parts(&sent(RESEND, &[], mail(calendar))[0]).attachments[0].content, calendar);
    assert!(refused(RESEND, &[], mail("a: b")).body().contains("is not base64"));
}

#[test]
fn a_file_as_a_list_of_numbers_counts_as_one_value() {
    let body = json!({ "attachments": [{ "content": vec![255; 300_000] }] }).to_string();
    let weight = call(&head(RESEND, &[]), "").unwrap().weigh(&body.clone().into());
    assert!(weight.entries < 10, "{weight:?}");
    assert_eq!(parts(&sent(RESEND, &[], body)[0]).attachments[0].content, vec![255; 300_000]);
    let not_bytes = r#"{"attachments": [{"content": [256, 256]}]}"#;
    assert!(refused(RESEND, &[], not_bytes).body().contains("bytes of a file"));
    for (body, problem) in [
        (r#"{"to": [256, 256]}"#, "to[0]: must be a string"),
        (r#"{"subject": [1, 2]}"#, "subject: must be a string"),
    ] {
        assert!(refused(RESEND, &[], body).body().contains(problem), "{body}");
    }
}

#[test]
fn a_warning_about_a_batch_names_the_field_as_resend_does() {
    let error = SubmitError {
        reason: "INVALID_FIELD".into(),
        detail: "parts.to[0]: is no address".into(),
        ..SubmitError::default()
    };
    let outcomes = [Outcome::Refused(error), Outcome::Accepted(SubmitResponse::default())];
    let results = outcomes.map(|outcome| SubmitResult { outcome: Some(outcome) });
    let batch = SubmitBatchResponse { results: results.into() };
    let batch_call = call(&head("POST /emails/batch", &[]), "").unwrap();
    let answer = batch_call.answer(batch.encode_to_vec().into());
    let Ok(ApiResponse::Done(done)) = answer else { panic!("{answer:?}") };
    assert_eq!(
        done.headers()["postrider-warning"],
        "invalid messages were left out: 1; the first is to[0]: is no address"
    );
}
