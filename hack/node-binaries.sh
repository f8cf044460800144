#!/usr/bin/env bash
# Builds into bin/node what a Kubernetes node runs beside the control plane, from the Go module proxy: kubelet, containerd,
# and the sidecars that a driver has besides csi-provisioner. With the argument "suite", also Kubernetes' tests of storage
# drivers. Go relinks only what is out of date.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/build-flags.sh

out=$PWD/bin/node
mkdir -p "$out"

missing=()
[[ -x /usr/sbin/runc ]] || missing+=(runc)
[[ -x /usr/lib/cni/ptp ]] || missing+=(containernetworking-plugins)
[[ -x /bin/busybox ]] || missing+=(busybox-static)
[[ -x /usr/sbin/ip || -x /sbin/ip ]] || missing+=(iproute2)
if ((${#missing[@]})); then
  echo "A node needs programs of these Debian packages: apt-get install ${missing[*]}" >&2
  exit 1
fi

version=$(sed -n 's|^\tk8s.io/kubernetes \(v[0-9.]*\).*|\1|p' hack/cluster/go.mod)
stamped="-s -w -X k8s.io/component-base/version.gitVersion=$version"
stamped+=" -X k8s.io/component-base/version.gitMajor=$(cut -d. -f1 <<<"${version#v}")"
stamped+=" -X k8s.io/component-base/version.gitMinor=$(cut -d. -f2 <<<"$version")"

build() { # build MODULE PACKAGE...: into bin/node
  local module=$1 started=$SECONDS
  shift
  # The node needs only the overlayfs snapshotter of containerd.
  go -C "$module" build -tags="$(go list -f '{{join context.BuildTags ","}}' unsafe),no_btrfs,no_devmapper,no_zfs" -ldflags "$stamped" -o "$out/" "$@"
  ((SECONDS - started < 10)) || echo "  built after $((SECONDS - started)) s: ${*##*/}"
}

[[ -x $out/kubelet ]] || echo "Building the node's programs into bin/node; the first time this takes 10 to 20 minutes on two cores."
mapfile -t tools < <(go -C hack/node list tool)
build hack/node "${tools[@]}"
build hack/cluster k8s.io/kubernetes/cmd/kubelet
if [[ ${1:-} == suite ]]; then
  build hack/cluster ./agnhost github.com/onsi/ginkgo/v2/ginkgo
  go -C hack/cluster test -c -vet=off -ldflags "$stamped" -o "$out/storagesuite.test" ./storagesuite
fi
