#!/bin/sh
# Applies the component ../swap to the manifests on standard input, and refuses a result that would break the driver.
# It is a post-renderer for Helm, and a filter for other manifests. See docs/reference/swap.md.
set -eu
here=$(dirname "$0")
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

# reread prints the objects in a file as kubectl reads them, in an output format.
reread() {
	# An empty patch changes nothing, whereas "annotate" can drop all annotations of an object if one has no value.
	kubectl patch --local -f "$1" --type=merge -p '{}' -o "$2"
}

# divide writes the workloads on standard input to chart.yaml, and all other objects to others. Only the workloads
# go through kustomize, which needs unique names, reads some files differently, and can drop objects without an error.
divide() {
	reread - jsonpath='{@}{"\n"}' >"$dir/read.json" || return
	# kustomize would give an annotation without a value the text "null". The pattern skips the keys and values before it.
	sed -E -e :next -e 's/("kind":"[^"]*","metadata":\{"annotations":\{("([^"\\]|\\.)*"[:,])*)null/\1""/' -e 't next' \
		"$dir/read.json" >"$dir/objects.json" || return
	awk -v chart="$dir/chart.yaml" -f "$here/divide.awk" "$dir/objects.json" >"$dir/others"
}

# combine prints all objects in their first order. kubectl doesn't separate YAML documents, so an object marks each end.
combine() {
	reread "$dir/swapped.yaml" jsonpath='{@}{"\n"}' >"$dir/swapped.json" &&
		awk -v end='{"apiVersion":"swap/v1","kind":"EndOfSwapDocument"}' -f "$here/combine.awk" \
			"$dir/swapped.json" "$dir/others" >"$dir/all.json" &&
		reread "$dir/all.json" yaml >"$dir/all.yaml" &&
		sed -e '/^apiVersion: swap\/v1$/d' -e 's/^kind: EndOfSwapDocument$/---/' "$dir/all.yaml"
}

# facts prints a line for each fact of the objects in a file. It needs no cluster.
facts() {
	kubectl annotate --local --overwrite -f "$1" read=true -o go-template-file="$here/facts.tmpl"
}

# render applies the component with the settings in a file, and binds its Role to the service accounts that follow.
render() {
	settings=$1 first=$2
	shift 2
	kubectl patch --local -f "$settings" --type=merge -p "{\"data\": {\"serviceAccount\": \"$first\"}}" -o yaml \
		>"$dir/settings.yaml" || return
	{
		printf 'resources: [chart.yaml, settings.yaml]\ncomponents: [swap]\nsortOptions: {order: fifo}\npatches:\n'
		for account; do
			printf -- '- target: {kind: RoleBinding, labelSelector: app.kubernetes.io/name=csi-provisioner-leases}\n'
			printf '  patch: |\n    - {op: add, path: /subjects/-, value: {kind: ServiceAccount, name: "%s"}}\n' "$account"
		done
	} >"$dir/kustomization.yaml"
	kubectl kustomize "$dir" >"$dir/swapped.yaml"
}

swap() {
	divide || return
	if [ ! -f "${1:-}" ]; then
		echo "no settings file '${1:-}': name the file with the ConfigMap csi-provisioner-swap in --post-renderer-args" >&2
		return 1
	fi
	if [ ! -f "$dir/chart.yaml" ]; then
		echo "the manifests have no Deployment, StatefulSet or DaemonSet: pass those of the driver's controller" >&2
		return 1
	fi
	facts "$1" >"$dir/settings" && awk -f "$here/settings.awk" "$dir/settings" >&2 || return

	# Only the component knows which containers are sidecars. So a first run finds their service accounts.
	cp -R "$here/../swap" "$dir/swap" &&
		render "$1" default &&
		facts "$dir/chart.yaml" >"$dir/before" &&
		facts "$dir/swapped.yaml" >"$dir/after" &&
		awk -f "$here/refuse.awk" "$dir/settings" swapped=0 "$dir/before" swapped=1 "$dir/after" >&2 &&
		accounts=$(awk -f "$here/accounts.awk" "$dir/settings" "$dir/after") || return
	# shellcheck disable=SC2086 # one argument for each account
	render "$1" $accounts && combine
}

if swap "$@" >"$dir/result.yaml" 2>"$dir/errors"; then
	cat "$dir/result.yaml"
elif [ "${HELM_PLUGIN_NAME:-}" = csi-provisioner ]; then
	# Helm 4 discards what a plugin that fails has printed. But it quotes output that is no object, and fails too.
	printf '|\n  csi-provisioner was not swapped in:\n'
	sed 's/^/  /' "$dir/errors"
else
	cat "$dir/errors" >&2
	exit 1
fi
