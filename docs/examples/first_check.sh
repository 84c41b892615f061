#!/usr/bin/env bash
# Grants a permission, checks it, revokes it, and checks again: with curl, at the JSON gateway.
#
#     quorate dev --no-example --gateway &
#     ./first_check.sh
#
# Environment: QUORATE_GATEWAY (addresses of JSON gateways, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.
set -euo pipefail

gateways=${QUORATE_GATEWAY:-127.0.0.1:50101,127.0.0.1:50102,127.0.0.1:50103}
key=${QUORATE_KEY:-quorate-dev}
resource='{"objectType": "report", "objectId": "q1"}'
subject='{"object": {"objectType": "person", "objectId": "ada"}}'

# call PATH JSON [OPTION...]: prints the answer. Goes on to the next node if one does not answer, or answers 503 or 504.
call() {
    local path=$1 json=$2 gateway answer
    shift 2
    for gateway in ${gateways//,/ }; do
        answer=$(curl --silent --max-time 10 --write-out '%{http_code}' "http://$gateway/v1/$path" "$@" \
            --header "Authorization: Bearer $key" --header "Content-Type: application/json" --data "$json") || continue
        case $answer in
            *200) echo "${answer%200}" && return ;;
            *503 | *504) ;;
            *) break ;;
        esac
    done
    echo "$path failed: $answer" >&2
    return 1
}

# With an idempotency key, the write takes effect once, however many nodes get it.
change() {
    call relationships/write "{\"updates\": [{\"operation\": \"$1\",
        \"relationship\": {\"resource\": $resource, \"relation\": \"reader\", \"subject\": $subject}}]}" \
        --header "quorate-idempotency-key: $(od -An -N16 -tx1 /dev/urandom | tr -d ' ')" >/dev/null
}

may_read() {
    local answer
    answer=$(call permissions/check "{\"consistency\": {\"fullyConsistent\": true},
        \"resource\": $resource, \"permission\": \"read\", \"subject\": $subject}") || return
    case $answer in
        *PERMISSIONSHIP_HAS_PERMISSION*) echo true ;;
        *) echo false ;;
    esac
}

call schema/write '{"schema": "definition person {}\ndefinition report {\nrelation reader: person\npermission read = reader\n}"}' >/dev/null
change OPERATION_TOUCH
granted=$(may_read)
change OPERATION_DELETE
revoked=$(may_read)
echo "granted: $granted, revoked: $revoked"
