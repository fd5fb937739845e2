#!/usr/bin/env bash
# Runs each fuzz target for FUZZ_SECONDS (five minutes by default). FUZZ_TARGETS selects targets. Prints the number of runs, the time of
# the slowest input and the peak memory. An input that panics, takes over 5 s or needs over 512 MiB ends the run, and is saved in
# fuzz/artifacts. Inputs have at most 512 bytes, because size limits have their own tests.
#
# The sanitizer and comparison tracing are off, which makes fuzzing many times faster. There is no unsafe code to check, and the
# dictionaries supply the keywords. With --release, fuzz/Cargo.toml decides which crates have debug assertions.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="$PWD/.tools/bin:$PATH"

for target in ${FUZZ_TARGETS:-$(basename --suffix .rs fuzz/fuzz_targets/*.rs)}; do
    echo "$target"
    mkdir -p "fuzz/corpus/$target"
    cargo +nightly fuzz run --release --fuzz-dir fuzz --sanitizer none --no-trace-compares "$target" -- -dict="fuzz/dictionaries/$target.dict" \
        -max_total_time="${FUZZ_SECONDS:-300}" -max_len=512 -timeout=5 -rss_limit_mb=512 -print_final_stats=1 2>&1 |
        grep -E '^(stat::|==|error|thread|SUMMARY|Test unit)'
done
