#!/usr/bin/env bash
# Builds the container image NAME of version VERSION with the container builder at hand.
set -euo pipefail
cd "$(dirname "$0")/.."
image=$1 version=$2
repository=${REPOSITORY:-https://$(sed -n 's/^module //p' go.mod)}
args=(--tag "$image" --build-arg "VERSION=$version" --build-arg "REPOSITORY=$repository")

# A source archive has no commit, even if it was unpacked inside another repository.
epoch=0
if [[ -e .git ]]; then
  commit=$(TZ=UTC git log -1 --no-show-signature --date=format-local:%Y-%m-%dT%H:%M:%SZ --format='%H %ct %cd')
  read -r revision epoch created <<<"$commit"
  args+=(--build-arg "REVISION=$revision" --build-arg "CREATED=$created")
fi
args+=(--build-arg "SOURCE_DATE_EPOCH=$epoch")

# With cached layers, podman's result would depend on which commits it has built before.
reproducible=(--timestamp "$epoch" --layers=false)
if command -v docker >/dev/null && docker info >/dev/null 2>&1; then
  # The legacy builder doesn't set BUILDPLATFORM. Before version 23, docker has BuildKit even without buildx.
  if ! DOCKER_BUILDKIT=1 docker build "${args[@]}" .; then
    docker buildx version >/dev/null 2>&1 ||
      echo "make image: the Dockerfile needs BuildKit. If docker lacks it, install the package docker-buildx or docker-buildx-plugin." >&2
    exit 1
  fi
elif command -v podman >/dev/null; then
  podman build "${reproducible[@]}" "${args[@]}" .
elif command -v buildah >/dev/null; then
  buildah build "${reproducible[@]}" "${args[@]}" .
else
  echo "make image: no container builder at hand: neither a docker with a running daemon, nor podman, nor buildah." >&2
  echo "bin/csi-provisioner of 'make build' is the very binary that the image holds." >&2
  exit 1
fi
echo "built $image"
