#!/bin/sh
# Usage: go.sh ARGUMENT...
# Runs go with the flags of `make build`.
set -eu
gogc=${GOGC:-}
# shellcheck source=hack/build-flags.sh
. "$(dirname "$0")/build-flags.sh"

case " $* " in
*" -race "*) CGO_ENABLED=1 ;;
esac
case ${1:-} in
test | run) GOGC=$gogc ;; # The program collects garbage as in production.
esac
# With the race detector, each test and each program that it starts would otherwise sleep for a second before it exits.
export GORACE="atexit_sleep_ms=0 ${GORACE:-}"
# A plain `go test` skips the tests that need a control plane or a built program.
export TEST_INTEGRATION=1
exec "${GO:-go}" "$@"
