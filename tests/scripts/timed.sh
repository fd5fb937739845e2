#!/usr/bin/env bash
# Runs one test for cargo-nextest, and appends its wall time and CPU time to the file TEST_TIMES.
# The CPU time includes the servers and services that the test has started and stopped.

# cargo-nextest also runs each binary once to list its tests.
if [ -z "${NEXTEST_TEST_NAME:-}" ]; then exec "$@"; fi
TIMEFORMAT=$'%2R\t%2U\t%2S\t'$NEXTEST_BINARY_ID$'\t'$NEXTEST_TEST_NAME
# A test that is stopped at its time limit gets its row too.
trap : TERM
# Inside a function, bash reports a crash in the test's output instead of among the times.
run() { "$@"; }
{ time run "$@" 2>&3 3>&-; } 3>&2 2>>"$TEST_TIMES"
