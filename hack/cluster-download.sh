#!/usr/bin/env bash
# Usage: cluster-download.sh DIR VERSION PROGRAM...
# Downloads official releases of etcd or of Kubernetes programs into DIR, for cluster-binaries.sh.
# A program reaches DIR only after its checksum has been verified, and what is there stays.
# For Kubernetes, VERSION can be a minor version, which stands for its latest patch release.
set -euo pipefail

out=$1 version=$2
shift 2
kubernetes_url=${KUBERNETES_MIRROR:-https://dl.k8s.io/release}
etcd_url=${ETCD_MIRROR:-https://github.com/etcd-io/etcd/releases/download}
patience=${DOWNLOAD_PATIENCE:-30}
arch=$(go env GOHOSTARCH)

fail() {
  echo "$*" >&2
  exit 1
}

fetch() { # fetch URL FILE
  local cause
  type -P curl >/dev/null || fail "Cannot download $1: curl is not on the PATH."
  # The checksum comes from the same server, so a redirect must not lead from HTTPS to HTTP.
  cause=$(curl --fail --silent --show-error --location --proto-redir "=https,${1%%:*}" \
    --connect-timeout 30 --speed-limit 1000 --speed-time "$patience" --output "$2" "$1" 2>&1) ||
    case $? in
    7) fail "Cannot download $1: the connection was refused, or the host is unreachable ($cause)" ;;
    18) fail "Cannot download $1: the file is truncated ($cause)" ;;
    28) fail "Cannot download $1: the transfer stalled ($cause)" ;;
    *) fail "Cannot download $1: $cause" ;;
    esac
}

fetch_verified() { # fetch_verified URL CHECKSUM_URL: into $work
  local name=${1##*/} want got
  echo "Downloading $1"
  fetch "$1" "$work/$name"
  fetch "$2" "$work/checksums"

  # Kubernetes publishes a bare digest, and etcd a list of digests and file names.
  want=$(sed -n -E "s/^([0-9a-f]{64})( [ *]$name)?\$/\1/p" "$work/checksums")
  [[ -n $want ]] || fail "Cannot verify $1: $2 has no checksum for it."
  got=$(if type -P sha256sum >/dev/null; then sha256sum; else shasum -a 256; fi <"$work/$name")
  [[ ${got%% *} == "$want" ]] || fail "Cannot use $1: wrong checksum ${got%% *}, want $want."
}

download_etcd() {
  local release=${etcd_url%/}/v$version folder=etcd-v$version-linux-$arch
  fetch_verified "$release/$folder.tar.gz" "$release/SHA256SUMS"
  tar -xzf "$work/$folder.tar.gz" -O "$folder/etcd" >"$work/etcd"
}

download_kubernetes() { # download_kubernetes PROGRAM
  [[ $version == *.*.* ]] || resolve_patch_release
  local url=${kubernetes_url%/}/v$version/bin/linux/$arch/$1
  fetch_verified "$url" "$url.sha256"
}

# The answer is kept, so that programs that are added later have the same version.
resolve_patch_release() {
  local url=${kubernetes_url%/}/stable-$version.txt
  if [[ ! -f $out/.release ]]; then
    fetch "$url" "$work/.release"
    [[ $(<"$work/.release") =~ ^v$version\.[0-9]+$ ]] || fail "$url names no release of Kubernetes $version."
    mv "$work/.release" "$out/"
  fi
  version=$(sed 's/^v//' "$out/.release")
}

[[ $patience =~ ^[1-9][0-9]*$ ]] || fail "DOWNLOAD_PATIENCE=$patience: want a number of seconds, such as 30."
for url in "KUBERNETES_MIRROR=$kubernetes_url" "ETCD_MIRROR=$etcd_url"; do
  [[ ${url#*=} == *://* ]] || fail "$url: want a URL, such as https://mirror.example.com/path."
done

work=$out.new
trap 'rm -rf "$work"' EXIT
mkdir -p "$work" "$out"
for program in "$@"; do
  [[ ! -x $out/$program ]] || continue
  case $program in
  etcd) download_etcd ;;
  *) download_kubernetes "$program" ;;
  esac
  chmod +x "$work/$program"
  mv "$work/$program" "$out/"
done
