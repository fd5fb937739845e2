#!/usr/bin/env bash
# Validates the served OpenAPI document, and sends requests that are generated from it: no answer may be a 5xx or
# differ from the document. Runs inside with-trial.sh.
set -euo pipefail
tools=${SCHEMATHESIS:-$PWD/.tools/schemathesis}/bin
document=$POSTRIDER_SERVER/v1/openapi.json
cd "$TRIAL"

fuzz() {
    "$tools/schemathesis" run "$document" --header "Authorization: Bearer $1" "${@:2}" \
        --checks not_a_server_error,content_type_conformance,response_headers_conformance,response_schema_conformance \
        --phases examples,fuzzing --max-examples "${EXAMPLES:-25}" --request-timeout 60 --suppress-health-check all --warnings off
}

curl --silent --fail "$document" >served.json
"$tools/openapi-spec-validator" served.json

# Streams have no end, or no schema. The other two would make the trial connect to generated addresses.
fuzz "$ADMIN_KEY" --exclude-operation-id-regex '^(watch_events|send_stream|test_webhook|check_source)$'
fuzz "$POSTRIDER_API_KEY" --include-path-regex '^/v1/messages' --exclude-operation-id send_stream

# Generated names rarely exist. With real ones, the answers are full objects instead of errors.
id=$(curl --silent --fail "$POSTRIDER_SERVER/v1/messages" --header "Authorization: Bearer $POSTRIDER_API_KEY" \
    --data '{"from": "you@shop.example", "to": ["bounce@gmail.example", "defer@gmail.example"], "text": "Hi"}' | cut -d '"' -f 4)
cat >schemathesis.toml <<END
[parameters]
"path.id" = "$id"
"path.name" = "shop.example"
"path.recipient" = "bounce@gmail.example"
"query.tenant" = "default"
"query.page_token" = ""
END
fuzz "$POSTRIDER_API_KEY" --include-method GET --exclude-operation-id watch_events
