#!/usr/bin/env bash
# Breaks each guarantee in turn, and runs the test that must detect it. Fails if a test still passes (docs/internals/sabotage.md).
#
# Usage: sabotage.sh [SABOTAGE ...]    runs all by default
set -uo pipefail
cd "$(dirname "$0")/../.." || exit
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-target}/sabotage"

caught_by=(
  "AnswerBeforeStored a_killed_ingest_accepts_nothing_twice"
  "NoLeaseCheck a_stopped_worker_sends_nothing_late"
  "OpenThrottle limits_hold_when_redis_dies"
  "NoCompletionRecord unsettled_jobs_are_not_sent_twice"
  "WaitWithJobId a_job_deferred_often_is_delivered"
  "AnswerBeforeStored smtp_mail_survives_a_killed_queue"
  "UnsignedMail no_mail_of_a_sending_domain_leaves_unsigned::no_mail"
  "SuppressedMail a_suppressed_address_gets_no_mail"
  "ForgedReturnPath bounces_and_complaints_become_events"
  "NoQuotas quotas_hold_over_all_ingests"
)

run() { # <sabotage or nothing> <test>
  # The tests wait at most 60 seconds for a lost message.
  POSTRIDER_TEST_PATIENCE=60 POSTRIDER_SABOTAGE="$1" RUST_BACKTRACE=0 cargo test --locked --quiet --workspace --features tests/sabotage --test e2e -- "$2"
}

mkdir -p "$CARGO_TARGET_DIR"
failed=0
for line in "${caught_by[@]}"; do
  read -r sabotage test <<<"$line"
  [[ $# -eq 0 || " $* " == *" $sabotage "* ]] || continue
  log="$CARGO_TARGET_DIR/${test//:/}.log"
  if ! run "" "$test" >"$log" 2>&1; then
    echo "VOID    $test fails without any sabotage: $log"
    failed=1
  elif grep -q '^running 0 tests' "$log"; then
    echo "VOID    there is no test named $test"
    failed=1
  elif run "$sabotage" "$test" >"$log" 2>&1; then
    echo "MISSED  $sabotage by $test"
    failed=1
  else
    echo "caught  $sabotage by $test: $log"
  fi
done
exit $failed
