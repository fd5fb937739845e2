#!/usr/bin/env bash
# Builds Postrider's image with docker, podman or buildah. IMAGE sets its name, such as registry.example.com/postrider:0.1.0.
# PLATFORM, such as linux/amd64, builds for another architecture than that of this machine.
set -euo pipefail
cd "$(dirname "$0")/.."

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
image=${IMAGE:-postrider:$version}
commit=${POSTRIDER_COMMIT:-$(git rev-parse --short=8 HEAD 2>/dev/null || true)}
problems=()

for tool in docker podman buildah; do
    if ! command -v "$tool" >/dev/null; then
        problems+=("$tool is not installed")
    elif ! problem=$("$tool" info 2>&1 >/dev/null); then
        problems+=("$tool does not work here: ${problem%%$'\n'*}")
    else
        echo "building $image with $tool, which takes half an hour or more on two cores" >&2
        exec "$tool" build ${PLATFORM:+--platform "$PLATFORM"} --file deploy/Dockerfile --build-arg "POSTRIDER_COMMIT=$commit" --tag "$image" .
    fi
done

echo "cannot build the image without docker, podman or buildah:" >&2
printf '  %s\n' "${problems[@]}" >&2
exit 1
