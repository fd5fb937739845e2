#!/usr/bin/env bash
# Runs one tier of the tests, with cargo-nextest if it is installed or can be downloaded (docs/internals/tests.md).
#
# Usage: test.sh fast|slow|all [TEXT...]
#
#   TEXT   runs the tests whose names contain it, from both tiers. It selects no doctests
set -euo pipefail
cd "$(dirname "$0")/../.."

# The stores go to this tmpfs if it has 4 GiB free. A run uses under 1 GiB, but the servers derive their limits from the free space.
TMPFS=/dev/shm
TMPFS_BYTES=$((4 << 30))

tier=${1:-}
if [[ $tier != @(fast|slow|all) ]]; then
    echo "usage: $0 fast|slow|all [TEXT...]" >&2
    exit 2
fi
shift
if [ $# -gt 0 ]; then tier=all; fi

mapfile -t slow < <(grep --invert-match --extended-regexp '^(#|$)' tests/slow.txt)
is_slow='none()'
for test in "${slow[@]}"; do is_slow+=" or test(=$test)"; done
# The profile of .config/nextest.toml, and the selection as a filterset of cargo-nextest and as arguments of cargo test.
case $tier in
fast) profile=default filterset="not ($is_slow)" selection=(--exact "${slow[@]/#/--skip=}") ;;
slow) profile=slow filterset=$is_slow selection=(--exact "${slow[@]}") ;;
all) profile=slow filterset='all()' selection=("$@") ;;
esac

# Some tests put stand-ins for programs, such as systemctl, into their directory. With noexec, the real ones would run.
is_noexec() {
    [[ $(findmnt --noheadings --output OPTIONS --target "$1" 2>/dev/null | tail -n 1) == *noexec* ]]
}

is_tmpfs_usable() {
    local type free
    read -r type free < <(findmnt --noheadings --bytes --output FSTYPE,AVAIL --target "$TMPFS" 2>/dev/null | tail -n 1) &&
        [[ $type == tmpfs && $free -ge $TMPFS_BYTES && -w $TMPFS ]] && ! is_noexec "$TMPFS"
}

# A test that times out or is interrupted leaves its servers running, because each has its own process group.
# They all inherit the open file $marker, which tells them apart from other processes.
kill_leftovers() {
    find /proc/[0-9]*/fd/9 -maxdepth 0 -lname "$marker" 2>/dev/null | cut -d/ -f3 |
        while read -r pid; do kill -KILL "$pid" 2>/dev/null || true; done || true
    rm -f "$marker"
}

# A failed test keeps its directory. On tmpfs that would take memory until the next boot, so only its logs are kept, on disk.
save_logs_and_delete_scratch() {
    local kept=$target/test-logs/${scratch##*/}
    mkdir -p "$kept"
    (cd "$scratch" && find . -name '*.log' -exec cp --parents --target-directory="$kept" {} +) || true
    rmdir "$kept" 2>/dev/null || echo "The logs of failed tests are in $kept." >&2
    rm -rf "$scratch"
}

clean_up() {
    # make forwards a signal that this script has got already.
    trap '' INT TERM
    kill_leftovers
    if [ -n "$scratch" ]; then save_logs_and_delete_scratch; fi
}

# Below this, every service logs a warning (crates/runtime/src/files.rs), which fails its test.
MIN_OPEN_FILES=4096
if [[ $(ulimit -Hn) != unlimited && $(ulimit -Hn) -lt $MIN_OPEN_FILES ]]; then
    echo "The hard limit of open files is $(ulimit -Hn), and the tests need $MIN_OPEN_FILES. Raise it, for example in /etc/security/limits.conf." >&2
    exit 1
fi

has_nextest=yes
deploy/tools.sh cargo-nextest || has_nextest=
cargo test --locked --workspace --no-run
# cargo-nextest cannot run doctests. Looking for them takes half a minute, so they belong to the slow tier.
if [ $# -eq 0 ] && [ "$tier" != fast ]; then cargo test --locked --workspace --doc --quiet; fi

target=$(realpath "${CARGO_TARGET_DIR:-target}")
marker=$(realpath "$(mktemp)")
scratch=
trap clean_up EXIT
if [ -z "${TMPDIR:-}" ] && is_tmpfs_usable; then
    scratch=$(mktemp --directory "$TMPFS/postrider.XXXX")
    # Under root, PostgreSQL runs as another user.
    chmod 711 "$scratch"
    export TMPDIR=$scratch
fi
if is_noexec "${TMPDIR:-/tmp}"; then
    echo "${TMPDIR:-/tmp} is mounted with noexec, and the tests run programs from it. Set TMPDIR to another directory with a short path." >&2
    exit 1
fi

# Notices and OTLP over HTTP use the proxy in HTTP_PROXY, which cannot reach the tests' servers. Downloads of tools still need it.
no_proxy=${no_proxy:-${NO_PROXY:-}}
export no_proxy=${no_proxy:+$no_proxy,}localhost,127.0.0.0/8
export NO_PROXY=$no_proxy

if [ -z "$has_nextest" ]; then
    echo "WARNING: without cargo-nextest, tests have no time limit, and their times are not kept. Running cargo test instead." >&2
    # cargo test cannot give a busy test more room, so it gets the lower number of threads of .config/nextest.toml.
    RUST_TEST_THREADS=6 cargo test --locked --workspace --tests --no-fail-fast -- "${selection[@]}" 9<"$marker"
    exit
fi

export TEST_TIMES=$target/test-times.tsv
printf 'wall_seconds\tuser_seconds\tsystem_seconds\tbinary\ttest\n' >"$TEST_TIMES"
.tools/bin/cargo-nextest nextest run --locked --workspace --config "target.'cfg(all())'.runner = ['''$PWD/tests/scripts/timed.sh''']" \
    --profile "$profile" --filterset "$filterset" -- "$@" 9<"$marker"
