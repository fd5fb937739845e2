#!/usr/bin/env bash
# Times the console's pages over the 5 million events of `make bench WHAT=log ARGS="--keep DIR"`, while that waits for Enter.
#
# Usage: POSTRIDER_SERVER=... POSTRIDER_API_KEY=... tests/scripts/page-times.sh
#
# The benchmark prints both variables. POSTRIDER names the binary. Each page must show the text beside it.
set -euo pipefail
cd "$(dirname "$0")/../.."

console=http://127.0.0.1:17980
scratch=$(mktemp -d)
POSTRIDER__CONSOLE__LISTEN=${console#http://} POSTRIDER__CONSOLE__API_URL=$POSTRIDER_SERVER POSTRIDER__HEALTH__LISTEN=127.0.0.1:0 \
    "${POSTRIDER:-target/production/postrider}" console >"$scratch/log" 2>&1 &
pid=$!
trap 'kill "$pid" && wait "$pid"; rm -rf "$scratch"' EXIT

ask() { curl --silent --show-error --fail --cookie "$scratch/cookies" --cookie-jar "$scratch/cookies" --output "$scratch/page" "$@"; }
ask --retry 10 --retry-connrefused --retry-delay 1 --header "Origin: $console" --data-urlencode "key=$POSTRIDER_API_KEY" "$console/login" 2>/dev/null

time_page() {
    local times=()
    for _ in 1 2 3 4 5; do
        times+=("$(ask --write-out '%{time_total}' "$console$1")")
        grep -q -- "$2" "$scratch/page" || { echo "$1 does not show $2" >&2 && exit 1; }
    done
    mapfile -t times < <(printf '%s\n' "${times[@]}" | sort -n)
    printf '%-50s %.3f s, at most %.3f s in 5 runs\n' "$1" "${times[2]}" "${times[4]}"
}

time_page / '<svg'
time_page /messages customer
time_page "$(grep -o '/messages/[0-9a-f-]\{36\}' "$scratch/page" | head -1)" customer
time_page /recipient?address=customer399999@d199.example A01999999
time_page /campaigns campaign-7
time_page /campaign?name=campaign-7 google
time_page /statistics google
time_page /messages?q=subject:A01500000 customer300000@
time_page /messages?q=tag:order=A01500000 customer300000@
