//! Weeks of warm-up under a simulated clock.

use std::fmt::Write as _;

use expect_test::expect;
use model::{Provider, Timestamp};
use reputation::{Day, Outcome, Schedule, Signal, Step, WarmUp};

fn day(number: i64) -> Day {
    Day::of(Timestamp::from_second((20_000 + number) * 86_400 + 60).unwrap_or_default())
}

fn at_stage(stage: u32) -> WarmUp {
    WarmUp::new(Schedule::default(), stage, String::new())
}

fn count(warm_up: &mut WarmUp, provider: &str, number: i64, times: u32, outcome: Outcome) {
    let provider = Provider::new(provider);
    for _ in 0..times {
        warm_up.count(&provider, outcome, day(number));
    }
}

fn last_step(warm_up: &WarmUp, provider: &str) -> Option<Step> {
    warm_up.providers().get(provider)?.last_step
}

/// A sender with endless bulk mail, which may use four fifths of each cap. Yahoo's users complain about 1 % of it on
/// day 9. Outlook gets no mail on days 6 to 12, and iCloud never more than 200 messages.
#[test]
fn thirty_days_follow_the_results_at_each_provider() {
    let mut warm_up = at_stage(1);
    let mut caps = "day  google   yahoo outlook  icloud\n".to_owned();
    for number in 1..=30 {
        // Another process takes over each day.
        warm_up = WarmUp::decode(&warm_up.encode()).unwrap();
        warm_up.begin(day(number));
        write!(caps, "{number:3}").unwrap();
        for name in ["google", "yahoo", "outlook", "icloud"] {
            let Some(cap) = warm_up.cap(name) else {
                caps.push_str("    warm");
                continue;
            };
            write!(caps, "{cap:8}").unwrap();
            let wanted = match (name, number) {
                ("outlook", 6..=12) => 0,
                ("icloud", _) => 200,
                _ => u32::MAX,
            };
            let sent = wanted.min(cap * 4 / 5);
            count(&mut warm_up, name, number, sent, Outcome::Delivered);
            if (name, number) == ("yahoo", 9) {
                count(&mut warm_up, name, number, sent / 100, Outcome::Complaint);
            }
        }
        caps.push('\n');
    }
    expect![[r#"
        day  google   yahoo outlook  icloud
          1     100     100     100     100
          2     150     150     150     150
          3     230     230     230     230
          4     340     340     340     340
          5     510     510     510     340
          6     760     760     760     340
          7    1100    1100     760     340
          8    1700    1700     760     340
          9    2600    2600     760     340
         10    3800    1100     760     340
         11    5800    1700     760     340
         12    8600    2600     760     340
         13   13000    3800     510     340
         14   19000    5800     760     340
         15   29000    8600    1100     340
         16   44000   13000    1700     340
         17   66000   19000    2600     340
         18   99000   29000    3800     340
         19  150000   44000    5800     340
         20  220000   66000    8600     340
         21    warm   99000   13000     340
         22    warm  150000   19000     340
         23    warm  220000   29000     340
         24    warm    warm   44000     340
         25    warm    warm   66000     340
         26    warm    warm   99000     340
         27    warm    warm  150000     340
         28    warm    warm  220000     340
         29    warm    warm    warm     340
         30    warm    warm    warm     340
    "#]]
    .assert_eq(&caps);
}

#[test]
fn a_block_steps_back_at_once_and_once_a_day() {
    let mut warm_up = at_stage(10);
    count(&mut warm_up, "google", 1, 3_000, Outcome::Delivered);
    count(&mut warm_up, "google", 1, 4, Outcome::Blocked);
    assert_eq!(warm_up.cap("google"), Some(3_800));
    count(&mut warm_up, "google", 1, 500, Outcome::Blocked);
    assert_eq!(warm_up.cap("google"), Some(1_700));
    assert_eq!(warm_up.begin(day(2)), []);
    let step = Step::SteppedBack(Signal::Blocks);
    assert_eq!(last_step(&warm_up, "google"), Some(step));
}

#[test]
fn dead_addresses_hold_the_stage_until_they_are_certain() {
    for (dead, step, cap) in [
        (5, Step::Advanced, 1_700),
        (60, Step::HeldUnclear(Signal::DeadAddresses), 1_100),
        (100, Step::SteppedBack(Signal::DeadAddresses), 510),
    ] {
        let mut warm_up = at_stage(7);
        count(&mut warm_up, "gmx", 1, 900, Outcome::Delivered);
        count(&mut warm_up, "gmx", 1, dead, Outcome::DeadAddress);
        warm_up.begin(day(2));
        assert_eq!(last_step(&warm_up, "gmx"), Some(step));
        assert_eq!(warm_up.cap("gmx"), Some(cap));
    }
}

#[test]
fn a_day_of_deferrals_does_not_advance() {
    let mut warm_up = at_stage(1);
    count(&mut warm_up, "gmx", 1, 50, Outcome::Delivered);
    count(&mut warm_up, "gmx", 1, 50, Outcome::Refused);
    warm_up.begin(day(2));
    assert_eq!(last_step(&warm_up, "gmx"), Some(Step::HeldUnused));
}

#[test]
fn complaints_in_the_night_are_compared_with_the_mail_of_the_day_before() {
    let mut warm_up = at_stage(12);
    count(&mut warm_up, "yahoo", 1, 8_000, Outcome::Delivered);
    count(&mut warm_up, "yahoo", 2, 10, Outcome::Complaint);
    assert_eq!(last_step(&warm_up, "yahoo"), Some(Step::Advanced));
}

#[test]
fn small_providers_share_one_state() {
    let mut warm_up = at_stage(1);
    for provider in ["mx.one.example", "mx.two.example"] {
        count(&mut warm_up, provider, 1, 3, Outcome::Delivered);
    }
    assert_eq!(warm_up.providers().len(), 1);
    assert_eq!(warm_up.providers()["other"].results.sent, 6);
}

#[test]
fn another_schedule_raises_no_cap_and_forgets_no_message() {
    let mut warm_up = at_stage(1);
    for number in 1..=4 {
        count(&mut warm_up, "google", number, 200, Outcome::Delivered);
    }
    assert_eq!(warm_up.cap("google"), Some(340));
    warm_up.replan(Schedule::new(vec![50, 300, 5_000, 90_000]).unwrap(), 1);
    assert_eq!(warm_up.cap("google"), Some(300));
    assert_eq!(warm_up.providers()["google"].results.sent, 200);
}

#[test]
fn small_providers_step_back_only_for_the_blocks_of_three_domains() {
    let mut warm_up = at_stage(10);
    for host in ["a.one.example", "b.one.example", "one.example", "two.example"] {
        count(&mut warm_up, host, 1, 50, Outcome::Blocked);
    }
    assert_eq!(warm_up.cap("other"), Some(3_800));
    count(&mut warm_up, "mx.three.example", 1, 1, Outcome::Blocked);
    assert_eq!(warm_up.cap("other"), Some(1_700));
}
