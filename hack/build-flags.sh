# shellcheck shell=bash
# The settings of `make build`, for the scripts that build Kubernetes. Programs that are built alike share the packages
# that they have in the same version.
export CGO_ENABLED=0 GOGC=${GOGC:-400} GOFLAGS="${GOFLAGS:-} -tags=grpcnotrace -trimpath -buildvcs=false"
