# Postrider's image: the binary, its libraries and the root certificates, without a shell. `make image` builds it.

# Both are Debian 12, because the binary needs the C library that it was built with. The Rust version is `rust-version` in Cargo.toml.
ARG BUILDER=docker.io/library/rust:1.95-bookworm
ARG BASE=gcr.io/distroless/cc-debian12:nonroot

# `deploy/release.sh image` replaces this stage with a folder that contains the released binary.
FROM ${BUILDER} AS build
WORKDIR /src
COPY . .
# The commit that `postrider --version` shows. The build context has no .git.
ARG POSTRIDER_COMMIT
# The caches are kept between builds, and are not part of the image.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --locked --profile production --package postrider && strip -o /postrider target/production/postrider

FROM ${BASE}
LABEL org.opencontainers.image.title="Postrider" \
      org.opencontainers.image.description="Self-hosted, high-volume email sending" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /postrider /usr/local/bin/postrider
# A numeric user, because Kubernetes cannot tell from a name that it is not root.
USER 65532:65532
ENTRYPOINT ["postrider"]
