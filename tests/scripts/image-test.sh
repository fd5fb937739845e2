#!/usr/bin/env bash
# Builds the image without a registry, and prints the path of a directory with its files. The base image is built from the same Debian
# packages as the real one. The builder image compiles nothing: it copies the binary that PROGRAM names.
# Needs buildah (deploy/tools.sh image) and root.
set -euo pipefail
cd "$(dirname "$0")/../.."
export BUILDAH_ISOLATION=chroot
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Builds the image $1 from the files in $work/$1 and the Debian packages that follow.
image_of() {
    local name=$1 container
    shift
    mkdir -p "$work/$name" "$work/packages"
    (cd "$work/packages" && apt-get download -qq -o APT::Sandbox::User=root "$@" >/dev/null)
    for package in "$work"/packages/*.deb; do dpkg-deb --extract "$package" "$work/$name"; done
    rm -r "$work/packages"
    container=$(buildah from scratch)
    buildah copy --quiet "$container" "$work/$name" / >/dev/null
    buildah commit --quiet --rm "$container" "localhost/postrider-$name" >/dev/null
}

mkdir -p "$work/base/etc/ssl/certs" "$work/builder/bin" "$work/builder/tmp"
cp /etc/ssl/certs/ca-certificates.crt "$work/base/etc/ssl/certs/"
image_of base base-files libc6 libgcc-s1 netbase tzdata

cp "$PROGRAM" "$work/builder/postrider.built"
cat >"$work/builder/bin/cargo" <<'END'
#!/bin/sh
mkdir -p target/production && cp /postrider.built target/production/postrider
END
printf '#!/bin/sh\ncp "$3" "$2"\n' >"$work/builder/bin/strip"
chmod +x "$work/builder/bin/cargo" "$work/builder/bin/strip"
for applet in sh cp mkdir; do ln -s busybox "$work/builder/bin/$applet"; done
image_of builder busybox-static

buildah build --quiet --file deploy/Dockerfile --tag localhost/postrider-test \
    --build-arg BUILDER=localhost/postrider-builder --build-arg BASE=localhost/postrider-base . >&2
buildah rm postrider-test >/dev/null 2>&1 || true
container=$(buildah from --name postrider-test localhost/postrider-test)
buildah run "$container" -- postrider --version >&2
buildah mount "$container"
