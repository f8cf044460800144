package deploy_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
)

// upstreamFlags are the flags of external-provisioner v6.4, and those that it has merged since.
var upstreamFlags = strings.Fields(`
	csi-address kubeconfig master kube-api-qps kube-api-burst version automaxprocs feature-gates
	volume-name-prefix volume-name-uuid-length default-fstype extra-create-metadata controller-publish-readonly
	prevent-volume-mode-conversion strict-topology immediate-topology
	timeout retry-interval-start retry-interval-max worker-threads cloning-protection-threads capacity-threads
	snapshot-orphan-sweep-interval
	enable-capacity capacity-ownerref-level capacity-poll-interval capacity-for-immediate-binding kube-api-capacity-qps
	kube-api-capacity-burst
	node-deployment node-deployment-immediate-binding node-deployment-base-delay node-deployment-max-delay
	leader-election leader-election-namespace leader-election-lease-duration leader-election-renew-deadline
	leader-election-retry-period leader-election-labels
	http-endpoint metrics-address metrics-path enable-pprof
	v vmodule logging-format log-flush-frequency log-text-split-stream log-json-split-stream log-text-info-buffer-size
	log-json-info-buffer-size help
	secret-cache-ttl secret-cache-max-entries node-deployment-pv-label-filter`)

// flag matches a flag in the usage text, flagRow a row in the table of new flags.
var flag = regexp.MustCompile(`(?m)^\s+(?:-\w, )?--([a-z0-9-]+)`)

func TestDocumentedFlags(t *testing.T) {
	t.Parallel()
	var want []string
	for _, match := range flag.FindAllStringSubmatch(helpText(t), -1) {
		if !slices.Contains(upstreamFlags, match[1]) {
			want = append(want, match[1])
		}
	}
	_, text, _ := strings.Cut(string(deploy.ReadFile(t, "..", "docs", "reference", "differences.md")), "\n## New flags\n")
	section, _, _ := strings.Cut(text, "\n## ")
	var got []string
	for _, match := range flagSpan.FindAllStringSubmatch(section, -1) {
		got = append(got, match[1])
	}
	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(want, got) {
		t.Errorf("new flags %q, documented %q", want, got)
	}
}

func TestManualListsEachManifest(t *testing.T) {
	t.Parallel()
	_, all := pages(t)
	for _, object := range deploy.Objects(t, "*.yaml") {
		page := "deploy/README.md"
		if strings.HasPrefix(object.File, "rbac-") || object.File == "explain-rights.yaml" {
			page = "docs/reference/rights.md"
		}
		if !strings.Contains(all[page], "`"+object.File+"`") {
			t.Errorf("%s does not list %s", page, object.File)
		}
	}
	for _, file := range []string{deploy.RulesFile, deploy.DashboardFile} {
		if !strings.Contains(all["docs/install.md"], file) {
			t.Errorf("docs/install.md does not list %s", file)
		}
	}
}
