package cluster

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// mocks surround a copy of hack/cluster-binaries.sh. Each program that they create prints its origin and version.
var mocks = map[string]string{
	".curlrc":                "",
	"path/program":           `mkdir -p "${1%/*}"; printf '#!/bin/sh\necho %s\n' "$2" >"$1"; chmod +x "$1"`,
	"path/go":                `case $2 in GOHOSTOS) echo "${OS:-linux}" ;; GOHOSTARCH) echo arm64 ;; *) echo go1 ;; esac`,
	"assets/etcd":            `echo assets`,
	"assets/kube-apiserver":  `echo assets v1.31.4`,
	"hack/cluster/go.mod":    "\tk8s.io/kubernetes v1.37.2",
	"hack/cluster/go.sum":    "",
	"hack/cluster-source.sh": `dir=$1 minor=$2; shift 2; for name; do program "$dir/$name" "source $minor"; done`,
	"conda/conda": `[ -z "$OFFLINE" ] && [ "$5 $6 $7" = "--override-channels --channel conda-forge" ] || exit 1
		for name in etcd kube-apiserver kube-controller-manager kube-scheduler kubectl; do
			program "$4/bin/$name" "conda ${8#*=}"
		done`,
}

// mockRepository returns a directory with the script and the mocks. Its directory "path" has no conda client.
func mockRepository(t *testing.T) string {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	for name, text := range mocks {
		file := filepath.Join(dir, name)
		must(os.MkdirAll(filepath.Dir(file), 0o700))
		must(os.WriteFile(file, []byte("#!/bin/sh\n"+text+"\n"), 0o700))
	}
	for _, name := range []string{"hack/cluster-binaries.sh", "hack/cluster-download.sh"} {
		script, err := os.ReadFile("../../../" + name)
		must(err)
		must(os.WriteFile(filepath.Join(dir, name), script, 0o700))
	}

	digest := "sha256sum"
	if _, err := exec.LookPath(digest); err != nil {
		digest = "shasum"
	}
	for tool := range strings.FieldsSeq("bash cat chmod cp curl dirname git grep gzip ln mkdir mv rm sed tail tar " + digest) {
		path, err := exec.LookPath(tool)
		must(err)
		must(os.Symlink(path, filepath.Join(dir, "path", tool)))
	}
	return dir
}

const fromSource = "source 1.37\nsource 1.37"

type scriptCase struct {
	commands string // "get" stands for the script.
	says     string
	programs string // what kube-apiserver and kube-scheduler print
}

// run checks the case in a new mock repository, which it returns. The test must not be parallel,
// because a file cannot be run while a concurrent fork holds it open for writing.
func (c scriptCase) run(t *testing.T, mirror string) string {
	t.Helper()
	dir := mockRepository(t)
	script := strings.ReplaceAll(c.commands, "get", "hack/cluster-binaries.sh")
	command := exec.CommandContext(t.Context(), "sh", "-ec", script+"; bin/cluster/kube-apiserver; bin/cluster/kube-scheduler")
	command.Dir = dir
	command.Env = []string{
		"PATH=" + dir + "/path:" + dir + "/conda", "KUBERNETES_MIRROR=" + mirror + "/k8s", "ETCD_MIRROR=" + mirror + "/etcd/",
		"CURL_HOME=" + dir, // The user's own settings could name a proxy.
	}

	out, err := command.CombinedOutput()
	if err != nil || !strings.Contains(string(out), c.says) || !strings.HasSuffix(string(out), c.programs+"\n") {
		t.Errorf("want %q and the programs %q, got %v and:\n%s", c.says, c.programs, err, out)
	}
	return dir
}

func TestOriginOfTheControlPlane(t *testing.T) {
	for name, tc := range map[string]scriptCase{
		"by default":      {"get", "from conda-forge: etcd", "conda 1.34\nconda 1.34"},
		"another version": {"get; KUBERNETES=1.29 get", "is Kubernetes 1.29", "conda 1.29\nconda 1.29"},
		"back, offline":   {"get; KUBERNETES=1.29 get; OFFLINE=1 get", "is Kubernetes 1.34", "conda 1.34\nconda 1.34"},
		"more programs":   {"get etcd; get", "kube-scheduler", "conda 1.34\nconda 1.34"},
		"source":          {"KUBERNETES=source KUBEBUILDER_ASSETS=assets get", "from source", fromSource},
		"no client":       {"PATH=$PWD/path get", "set KUBERNETES_MIRROR", fromSource},
		"failed download": {"OFFLINE=1 get", "WARNING: got no Kubernetes 1.34", fromSource},
		"failed, chosen":  {"OFFLINE=1 KUBERNETES=1.31 get", "WARNING", "source 1.31\nsource 1.31"},
		"assets":          {"KUBEBUILDER_ASSETS=assets get", "(assets): etcd kube-apiserver", "assets v1.31.4\nconda 1.31"},
		"other assets":    {"KUBEBUILDER_ASSETS=assets KUBERNETES=1.29 get", "not 1.29", "conda 1.29\nconda 1.29"},
		"missing assets":  {"KUBEBUILDER_ASSETS=none get", "WARNING: KUBEBUILDER_ASSETS", "conda 1.34\nconda 1.34"},
		"no version":      {"get; KUBERNETES=new get || echo code $?", "code 2", "conda 1.34\nconda 1.34"},
		"failed build": {
			"get; echo exit 7 >hack/cluster-source.sh; KUBERNETES=source get || echo code $?",
			"code 7", "conda 1.34\nconda 1.34",
		},
	} {
		t.Run(name, func(t *testing.T) { tc.run(t, startMirror(t, http.NotFound)) })
	}
}
