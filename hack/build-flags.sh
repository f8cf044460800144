# shellcheck shell=sh
# The flags of all builds, tests and checks: programs that are built alike share their compiled packages. Scripts source
# this file; all else runs go.sh. README.md explains the tag.
GOFLAGS="$("${GO:-go}" env GOFLAGS) -tags=grpcnotrace -trimpath -buildvcs=false"
# A cold build is faster if the compiler collects garbage less often. Its output is the same.
export CGO_ENABLED=0 GOFLAGS GOGC="${GOGC:-400}"
