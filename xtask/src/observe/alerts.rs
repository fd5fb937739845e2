//! The alerts, with the text of their runbooks.

mod blocklists;
mod capacity;
mod guard;
mod log;
mod processes;
mod resolvers;
mod sources;
mod webhooks;

use control::metrics::WAITING_OLDEST;
use delivery::metrics::{LOCAL_LIMITS, OUTCOMES, SOURCE_OUTCOMES, TENANT_OUTCOMES};
use feedback::metrics::TENANT_EVENTS;
use ingest::metrics::{MISSING_COPIES, QUEUE_USAGE, RECIPIENTS};
use postrider::health_port::READY;
use telemetry::Metric;

use super::query::{ENDED, ON_REQUEST, of};
use super::rules::{Alert, Severity};

/// A counter whose series appears late, and has counted everything by its first sample.
const BEFORE_FIRST_SAMPLE: &str = "_x90 500x60";

/// Every alert, the most urgent first.
pub(crate) fn alerts() -> Vec<Alert> {
    vec![
        processes::no_worker(),
        processes::no_ingest(),
        processes::no_metrics(),
        nothing_delivered(),
        mail_is_stuck(),
        guard::mail_is_paused(),
        capacity::events_are_lost(),
        storage_fills(),
        capacity::stream_fills(),
        capacity::redis_fills(),
        capacity::reader_lags(),
        capacity::certificate_expires(),
        capacity::domain_is_degraded(),
        processes::process_is_down(),
        processes::no_feedback(),
        processes::no_events(),
        provider_defers(),
        sources::source_is_down(),
        source_is_blocked(),
        blocklists::source_is_listed(),
        blocklists::domain_is_listed(),
        blocklists::list_is_down(),
        resolvers::resolver_breaks_dane(),
        mail_bounces(),
        recipients_complain(),
        guard::mail_is_above_a_line(),
        copies_are_missing(),
        limits_are_not_shared(),
        job_is_quarantined(),
        webhooks::webhooks_fail(),
        log::log_is_behind(),
        log::log_has_a_gap(),
        log::log_is_full(),
        processes::process_restarts(),
    ]
}

/// A series of `metric` with these labels.
pub(crate) fn series(metric: &Metric, labels: &str) -> String {
    format!("{}{{{labels}}}", metric.prometheus_name())
}

fn running_worker() -> (String, &'static str) {
    (series(&READY, "service=\"delivery\""), "1x150")
}

fn nothing_delivered() -> Alert {
    let accepted = of(&RECIPIENTS).only("outcome", "accepted").over("10m");
    let delivered = of(&OUTCOMES).only("outcome", "delivered").over("10m");
    Alert {
        name: "PostriderNothingDelivered",
        query: format!("{} > 0 and {} == 0", accepted.increase(&[]), delivered.increase(&[])),
        after: "5m",
        severity: Severity::Critical,
        summary: "Mail is accepted, but none is delivered",
        meaning: "Workers are running, but no mail is delivered to any provider.",
        look: &[
            "`postrider top` shows for each provider what its mail waits for.",
            "Dashboard Overview: for which reason do attempts fail? If it is `connect` or `timeout` for all \
             providers, this network cannot reach port 25.",
            "If it is `dns` for all providers, the DNS servers in `delivery.dns_servers` do not answer.",
            "If there are no attempts: is all mail scheduled for later? Do workers have lanes? Their log says `lanes \
             assigned to this worker`.",
        ],
        act: &[
            "If port 25 is closed, ask the hosting provider to open it, or send through a relay: `postrider relay set`.",
            "Postrider retries all mail by itself until it expires.",
        ],
        faults: vec![vec![
            (series(&RECIPIENTS, "class=\"bulk\",outcome=\"accepted\""), "0+10x150"),
            (
                series(&OUTCOMES, "provider=\"google\",class=\"bulk\",outcome=\"delivered\""),
                "0x150",
            ),
        ]],
    }
}

fn mail_is_stuck() -> Alert {
    let urgent = of(&WAITING_OLDEST).only("class", "transactional").except("reason", ON_REQUEST);
    let labels = "provider=\"google\",class=\"transactional\",reason=\"rate\"";
    Alert {
        name: "PostriderMailIsStuck",
        query: format!("{} > 600", urgent.max(&["provider", "reason"])),
        after: "2m",
        severity: Severity::Critical,
        summary: "Transactional mail to {{ $labels.provider }} has waited for over 10 minutes: {{ $labels.reason }}",
        meaning: "Urgent mail is late, such as receipts and password resets: it has not had its first attempt. The alert \
             does not fire for mail that is scheduled, suspended, or deferred by the recipient's server.",
        look: &[
            "The label `reason` says what the mail waits for ([the reasons](../observe.md#what-waits-and-why)).",
            "`postrider top --sort oldest` shows the value of the limit, or the provider's reply.",
            "`postrider top --by tenant`: does one tenant send a campaign as transactional mail?",
        ],
        act: &[
            "`rate`, `connections`, `cap`: raise the provider's limit with `postrider limit set` if it accepts more. Have campaigns submitted as bulk, so that \
             transactional mail overtakes them.",
            "`learned_rate`, `learned_connections`, `paused`, `sending_domain`: the provider limits our mail. \
             `postrider limit list` shows its reply.",
            "`no_connection`: connecting times out. If all providers have this reason, outbound port 25 is blocked.",
            "`provider`, `circuit_breaker`, `silent_server`: see [PostriderProviderDefers](PostriderProviderDefers.md).",
            "`source`: see [PostriderSourceDown](PostriderSourceDown.md).",
            "`warm_up`: the cap of a warm-up is used up. Add a warm source or a relay to the pool.",
            "`no_worker`: see [PostriderNoWorker](PostriderNoWorker.md).",
            "`queued` for all providers: start more workers. For one provider: its server is slow or silent, which \
             `postrider doctor --to DOMAIN` shows.",
        ],
        faults: vec![vec![(series(&WAITING_OLDEST, labels), "0+60x150")]],
    }
}

fn storage_fills() -> Alert {
    Alert {
        name: "PostriderStorageFills",
        query: format!("{} > 0.7", of(&QUEUE_USAGE).max(&[])),
        after: "5m",
        severity: Severity::Warning,
        summary: "A nats-server's file storage is over 70 % full",
        meaning: "At 75 %, ingest refuses bulk mail, and at 80 % all mail, to keep room for the mail that it has accepted.",
        look: &[
            "Dashboard Queue and brokers: which streams are large, and why does mail wait? `nats.event_bytes` limits `EVENTS`.",
            "`BODIES` holds large bodies and those of campaigns, up to a quarter of the storage for each tenant. \
             `nats stream subjects BODIES 'body.*.*.*.*.part.0'` lists them with tenant and bytes.",
            "Such a body is removed when its last recipient has an outcome. After a crash, it can stay until the day after \
             its message has expired.",
        ],
        act: &[
            "Raise `max_file_store` of the nats-servers, if their disks have room.",
            "Send faster, with more workers or higher limits.",
            "Cancel a campaign that nobody needs any more: `postrider cancel --tenant T --campaign C`.",
        ],
        faults: vec![vec![(series(&QUEUE_USAGE, "instance=\"a\""), "0.75x150")]],
    }
}

fn provider_defers() -> Alert {
    let share = |window| {
        let all = of(&OUTCOMES).over(window);
        let deferred = all.clone().only("outcome", "deferred");
        format!("{} / {}", deferred.rate(&["provider"]), all.rate(&["provider"]))
    };
    let (now, usual) = (share("15m"), share("1d"));
    let deferrals = of(&OUTCOMES).only("outcome", "deferred").over("15m");
    let deferrals = deferrals.increase(&["provider"]);
    let google = |outcome: &str, values| {
        let labels = format!("provider=\"google\",class=\"bulk\",outcome=\"{outcome}\"");
        (series(&OUTCOMES, &labels), values)
    };
    Alert {
        name: "PostriderProviderDefers",
        // Greylisting alone defers half of all attempts, so the fixed threshold is above that.
        query: format!(
            "(({now}) > 0.2 and ({now}) > 3 * ({usual})) or (({now}) > 0.6 and {deferrals} > 20)"
        ),
        after: "15m",
        severity: Severity::Warning,
        summary: "{{ $labels.provider }} defers most mail, or far more than usual",
        meaning: "One provider accepts our mail late or not at all: it defers over 60 % of the attempts, or over 20 % \
             and three times its daily mean. Mail to other providers is not delayed.",
        look: &[
            "`postrider top` shows the provider's last reply.",
            "Dashboard Providers: what is the reason? `rate_limited`: we send too fast. `reputation`: the provider \
             distrusts our address or domain. `connect`, `timeout`, `remote_system`: the provider has a technical \
             problem.",
            "`postrider events --kind deferred --since 1h`, with a tenant's API key, shows the provider's replies. \
             `postrider classify replies` explains them.",
        ],
        act: &[
            "`rate_limited`: `postrider limit list` shows what was learned. If learning is off, lower the limits with `postrider limit set`.",
            "`reputation`: hold this provider's mail back with `postrider suspend --provider P --for 2h --reason TEXT`, and check which tenants have many complaints and bounces.",
            "Technical problem: wait. Postrider retries the mail by itself.",
        ],
        faults: vec![
            vec![google("delivered", "0+100x94 9400+10x60"), google("deferred", "0+1x94 94+90x60")],
            // A rise that stays below the fixed threshold.
            vec![google("delivered", "0+100x90 9000+60x60"), google("deferred", "0+0x90 0+40x60")],
            // From the first day.
            vec![google("delivered", "0x150"), google("deferred", "0+10x150")],
        ],
    }
}

fn source_is_blocked() -> Alert {
    let blocked = of(&SOURCE_OUTCOMES).only("outcome", "blocked").over("1h");
    let blocked = blocked.increase(&["source", "provider"]);
    let refusals = |values| {
        let at = |provider| {
            let labels = format!("source=\"mta-1\",provider=\"{provider}\",outcome=\"blocked\"");
            (series(&SOURCE_OUTCOMES, &labels), values)
        };
        vec![at("google"), at("yahoo"), running_worker()]
    };
    Alert {
        name: "PostriderSourceBlocked",
        query: format!("count by (job, source) ({blocked} > 10) >= 2"),
        after: "5m",
        severity: Severity::Warning,
        summary: "Several providers refuse mail from {{ $labels.source }} because of its reputation",
        meaning: "The source address, or a domain that sends from it, is on a blocklist or has a bad reputation. Its \
             mail waits and is retried.",
        look: &[
            "Dashboard Sources: since when, and at which providers?",
            "`postrider events --kind deferred --since 1h`, with a tenant's API key, shows the replies. They often \
             name the blocklist and a page with the reason.",
            "Dashboard Tenants: which tenant has the most bounces? This tenant is probably the cause.",
        ],
        act: &[
            "First stop the campaign or the tenant that caused the problem. Then ask the blocklist to remove the address.",
            "Until then, take the source out of its pools with `postrider pool set`. Their other sources take over its \
             mail within seconds.",
        ],
        faults: vec![refusals("0+1x150"), refusals(BEFORE_FIRST_SAMPLE)],
    }
}

fn mail_bounces() -> Alert {
    let count = |outcomes| {
        let jobs = of(&TENANT_OUTCOMES).only("outcome", outcomes).over("1h");
        jobs.increase(&["tenant"])
    };
    let (bounced, ended) = (count("bounced"), count(ENDED));
    let acme = |outcome: &str, values| {
        let labels = format!("tenant=\"acme\",outcome=\"{outcome}\"");
        (series(&TENANT_OUTCOMES, &labels), values)
    };
    let half = vec![acme("delivered", "0+10x150"), acme("bounced", "0+10x150")];
    let among_deferrals = [half.clone(), vec![acme("deferred", "0+1000x150")]].concat();
    let first_campaign = vec![acme("bounced", BEFORE_FIRST_SAMPLE), running_worker()];
    Alert {
        name: "PostriderBounces",
        query: format!("{bounced} / {ended} > 0.1 and {bounced} > 20"),
        after: "15m",
        severity: Severity::Warning,
        summary: "More than 10 % of the mail of {{ $labels.tenant }} bounces",
        meaning: "Providers have refused over 10 % of this tenant's mail for good in the last hour. That mail is not \
             retried, and many bounces harm the reputation of all tenants. Bounces that arrive later by mail are not \
             counted.",
        look: &[
            "Dashboard Tenants: does the mail of one tenant bounce, or of all?",
            "Dashboard Providers: what is the reason? `invalid_recipient`, `inactive_mailbox`, `bad_domain`: the list \
             is old or bought. `auth_failure`: SPF, DKIM or DMARC fails. `content`, `policy`: the provider refuses \
             the message itself.",
            "`postrider events --kind bounced --since 1h`, with the tenant's API key, shows the replies.",
        ],
        act: &[
            "A bad list: cancel the rest of the campaign with `postrider cancel --tenant T --campaign C`.",
            "`auth_failure`: `postrider domain verify DOMAIN` names the DNS records to correct.",
            "If one provider refuses everything, hold its mail back until you know why: `postrider suspend --provider P \
             --for 2h --reason TEXT`.",
        ],
        faults: vec![half, among_deferrals, first_campaign],
    }
}

fn recipients_complain() -> Alert {
    let complained = of(&TENANT_EVENTS).only("kind", "complained").over("1d");
    let delivered = of(&TENANT_OUTCOMES).only("outcome", "delivered").over("1d");
    let (complaints, tenant) = (complained.increase(&["tenant"]), "tenant=\"acme\"");
    Alert {
        name: "PostriderComplaints",
        query: format!(
            "{complaints} > 10 and {complaints} / {} > 0.003",
            delivered.increase(&["tenant"])
        ),
        after: "15m",
        severity: Severity::Warning,
        summary: "More than 0.3 % of the recipients of {{ $labels.tenant }} report its mail as spam",
        meaning: "With so many complaints, providers begin to refuse this tenant's mail. Soon they also refuse other \
             tenants' mail from the same addresses.",
        look: &[
            "Dashboard Feedback: since when? Which campaign was sent then?",
            "`postrider events --kind complained --since 1h -o json`, with the tenant's API key, shows each complaint with its campaign and list.",
        ],
        act: &[
            "Cancel the rest of the campaign with `postrider cancel --tenant T --campaign C`. Ask the tenant where the addresses come from.",
            "You need not remove the recipients who complained. Postrider suppresses them, and they get no more bulk \
             mail from this tenant.",
        ],
        faults: vec![vec![
            (series(&TENANT_EVENTS, &format!("{tenant},kind=\"complained\"")), "0+1x150"),
            (series(&TENANT_OUTCOMES, &format!("{tenant},outcome=\"delivered\"")), "0+100x150"),
        ]],
    }
}

fn copies_are_missing() -> Alert {
    Alert {
        name: "PostriderCopiesMissing",
        query: format!("{} > 0", of(&MISSING_COPIES).max(&[])),
        after: "5m",
        severity: Severity::Warning,
        summary: "Streams have fewer replicas than nats.replicas",
        meaning: "No mail is lost yet. If another nats-server fails, mail can be lost.",
        look: &[
            "`nats server report jetstream` shows which nats-server is down or lags behind.",
            "A server that has just started needs some minutes to catch up.",
        ],
        act: &[
            "Start the server again. Do not restart another server before this one has caught up.",
        ],
        faults: vec![vec![(series(&MISSING_COPIES, "stream=\"EVENTS\""), "1x150")]],
    }
}

fn limits_are_not_shared() -> Alert {
    Alert {
        name: "PostriderLimitsNotShared",
        query: format!("{} > 0", of(&LOCAL_LIMITS).sum(&[])),
        after: "5m",
        severity: Severity::Warning,
        summary: "Workers cannot reach Redis",
        meaning: "Each worker uses its own share of the limits. Mail is still sent, but some of it more slowly. \
             Postrider cannot recognise repeated calls, so they may send mail twice.",
        look: &["Is Redis running, and can every worker reach it? The workers' logs say why not."],
        act: &["Start Redis again. Workers use it again within seconds."],
        faults: vec![vec![(series(&LOCAL_LIMITS, "instance=\"a\""), "1x150")]],
    }
}

fn job_is_quarantined() -> Alert {
    let quarantined = of(&OUTCOMES).only("outcome", "quarantined").over("1h");
    Alert {
        name: "PostriderJobQuarantined",
        query: format!("{} > 0", quarantined.increase(&[])),
        after: "0m",
        severity: Severity::Warning,
        summary: "A job was quarantined because it crashed workers or was damaged",
        meaning: "One recipient does not get a message. The cause is a bug in Postrider or a damaged disk.",
        look: &[
            "`postrider events --kind quarantined --since 1h`, with the tenant's API key, shows the job and the \
             reason. The worker's log has the error at the same time.",
        ],
        act: &["Send the message again. Report the bug with the event and the log lines."],
        faults: vec![vec![(
            series(&OUTCOMES, "provider=\"other\",class=\"bulk\",outcome=\"quarantined\""),
            "0x60 1x90",
        )]],
    }
}
