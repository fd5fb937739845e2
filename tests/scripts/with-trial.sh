#!/usr/bin/env bash
# Starts a trial (`postrider all --embedded --mailsim`) on free ports, runs a command against it, and stops it.
#
# Usage: tests/scripts/with-trial.sh COMMAND...
#
# The command gets POSTRIDER_SERVER, POSTRIDER_API_KEY, ADMIN_KEY, the simulator's LEDGER and INBOX, and the scratch directory TRIAL.
# POSTRIDER names the binary.
set -euo pipefail
cd "$(dirname "$0")/../.."

export TRIAL LEDGER INBOX POSTRIDER_SERVER POSTRIDER_API_KEY ADMIN_KEY
TRIAL=$(mktemp -d)
LEDGER=$TRIAL/ledger.jsonl
INBOX=$TRIAL/inbox
mkdir "$INBOX"
touch "$TRIAL/log"
PATH=$PWD/.tools/bin:$PATH POSTRIDER__INGEST__LISTEN=127.0.0.1:0 POSTRIDER__MAILSIM__DNS_LISTEN=127.0.0.1:0 \
    POSTRIDER__MAILSIM__MX_PORT=0 POSTRIDER__MAILSIM__LEDGER=$LEDGER POSTRIDER__MAILSIM__RECORD=$INBOX \
    "${POSTRIDER:-target/debug/postrider}" all --embedded --mailsim --data-dir "$TRIAL/data" >"$TRIAL/log" 2>&1 &
trial=$!
trap 'kill "$trial" && wait "$trial"; rm -rf "$TRIAL"' EXIT

fail() {
    cat "$TRIAL/log" >&2
    echo "$*" >&2
    exit 1
}

until grep -q "Press Ctrl-C" "$TRIAL/log"; do
    if [ "$SECONDS" -gt 120 ] || ! kill -0 "$trial"; then fail "the trial did not start"; fi
    sleep 0.2
done
POSTRIDER_SERVER=$(awk '$1 == "API" && $2 ~ /^http/ { print $2 }' "$TRIAL/log")
POSTRIDER_API_KEY=$(cat "$TRIAL/data/api-key")
ADMIN_KEY=$(cat "$TRIAL/data/admin-key")
"$@" || fail "$1 failed; the trial's log is above"
