#!/bin/sh
# A post-renderer for Helm that applies the component ../swap to the chart of a driver. See docs/migrate.md.
set -eu
settings=${1:?name the file with the ConfigMap csi-provisioner-swap in --post-renderer-args}

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cat >"$dir/chart.yaml"
cp "$settings" "$dir/settings.yaml"
cp -R "$(dirname "$0")/../swap" "$dir/swap"
cat >"$dir/kustomization.yaml" <<EOF
resources: [chart.yaml, settings.yaml]
components: [swap]
EOF
kubectl kustomize "$dir"
