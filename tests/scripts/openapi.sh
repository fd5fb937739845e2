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
        --phases examples,fuzzing --max-examples "${EXAMPLES:-25}" --request-timeout 60 --suppress-health-check all
}

"$tools/openapi-spec-validator" "$document"
# Streams have no end, or no schema. Generated webhooks and relays would make the trial connect to strangers.
unsafe='^(watch_events|send_stream|test_webhook|check_.*)$'
fuzz "$POSTRIDER_API_KEY" --include-path-regex '^/v1/(messages|webhooks|suppressions|domains|keys)' --exclude-operation-id-regex "$unsafe"
fuzz "$ADMIN_KEY" --exclude-path-regex '^/v1/(messages|webhooks|suppressions|domains|keys)' --exclude-operation-id-regex "$unsafe"
