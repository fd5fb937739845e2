//! The list of current problems, as the frame shows it: at the top of two pages, and as a count in the menu.

use api::v1::{Problem, Severity};

use crate::view::{Html, Tone, Url, ago, badge, code, count, link, muted, notice, number};
use crate::visit::Visit;

/// A notice for each problem.
pub(crate) fn notices(visit: &Visit) -> Vec<Html> {
    let more = (visit.problems.more_problems > 0).then(|| {
        let title = format!("{} more", count(visit.problems.more_problems, "problem"));
        notice(Tone::Warning, &title, with_code("`postrider problems` shows all."))
    });
    visit.problems.problems.iter().map(|problem| show(visit, problem)).chain(more).collect()
}

/// The number of problems, in the tone of the worst. Nothing if there is none.
pub(crate) fn counter(visit: &Visit) -> Html {
    let all = visit.problems.problems.len() as u32 + visit.problems.more_problems;
    Html::all(visit.problems.problems.first().map(|worst| {
        let title = count(all, "problem");
        html!(
            r#"<span class="counter" title="{}">{}</span>"#,
            title,
            badge(tone(worst), &number(all))
        )
    }))
}

fn show(visit: &Visit, problem: &Problem) -> Html {
    let is_of_tenant = visit.caller.is_admin && !problem.tenant.is_empty();
    let owner = Html::all(is_of_tenant.then(|| html!(" Tenant {}.", &problem.tenant)));
    let (url, name) = place(visit, problem);
    let text = html!(
        "{} {}<br>{} {}",
        &problem.effect,
        with_code(&problem.remedy),
        muted(html!("Began {}.{}", ago(problem.since, visit.now), owner)),
        link(url, name)
    );
    notice(tone(problem), &problem.summary, text)
}

fn tone(problem: &Problem) -> Tone {
    match problem.severity() {
        Severity::Critical => Tone::Bad,
        Severity::Warning | Severity::Unspecified => Tone::Warning,
    }
}

/// The page that has more about `problem`, and the text of its link.
fn place(visit: &Visit, problem: &Problem) -> (Url, &'static str) {
    let url = |path: &str| match visit.caller.is_admin && !problem.tenant.is_empty() {
        true => Url::new(path).with("tenant", &problem.tenant),
        false => visit.url(path),
    };
    match (problem.kind.split('_').next().unwrap_or_default(), problem.kind.as_str()) {
        (_, "source_down") => (url("/sources"), "Open Sources"),
        ("guard" | "source" | "blocklist", _) => (url("/reputation"), "Open Reputation"),
        ("domain", _) => (url("/domains").segment(&problem.subject), "Open the domain"),
        ("webhook", _) => (url("/webhooks").segment(&problem.subject), "Open the webhook"),
        ("log", _) => (url("/statistics"), "Open Statistics"),
        _ => (url("/queue"), "Open Queue"),
    }
}

/// `text`, with the parts between backticks as code.
fn with_code(text: &str) -> Html {
    let parts = text.split('`').enumerate();
    Html::all(parts.map(|(at, part)| if at % 2 == 1 { code(part) } else { part.into() }))
}
