#!/usr/bin/env bash
# Starts a provider of OpenID Connect and a trial that uses it, and runs tests/browser/logins.py.
set -euo pipefail
cd "$(dirname "$0")/../.."

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }

console=127.0.0.1:$(free_port)
# Another address, so that the browser treats the provider as another site.
issuer=http://127.0.0.2:$(free_port)
export POSTRIDER__CONSOLE__LISTEN=$console POSTRIDER__LOGIN__CONSOLE_URL=http://$console POSTRIDER__LOGIN__OIDC_ISSUER=$issuer
export POSTRIDER__LOGIN__OIDC_CLIENT_ID=postrider POSTRIDER__LOGIN__OIDC_CLIENT_SECRET='a secret: with+odd/signs'
export no_proxy=127.0.0.1,127.0.0.2 NO_PROXY=127.0.0.1,127.0.0.2

node tests/browser/provider.mjs &
provider=$!
trap 'kill "$provider"' EXIT
curl --silent --fail --retry 300 --retry-delay 1 --retry-connrefused --output /dev/null "$issuer/.well-known/openid-configuration" ||
    { echo "the provider did not start" >&2; exit 1; }
tests/scripts/with-trial.sh .tools/browser/bin/python tests/browser/logins.py
