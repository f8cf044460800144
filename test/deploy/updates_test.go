package deploy_test

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
)

// moduleUpdate is an entry for Go modules in Dependabot's configuration.
type moduleUpdate struct {
	Ecosystem   string `json:"package-ecosystem"`
	Directories []string
	Allow       []allowedUpdate
}

type allowedUpdate struct {
	Name string `json:"dependency-name"`
	Type string `json:"dependency-type"`
}

func moduleUpdates(t *testing.T) []moduleUpdate {
	t.Helper()
	var config struct{ Updates []moduleUpdate }
	if err := yaml.Unmarshal(deploy.ReadFile(t, "..", ".github", "dependabot.yml"), &config); err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(config.Updates, func(u moduleUpdate) bool { return u.Ecosystem != "gomod" })
}

// A release requires govulncheck, which also fails for a vulnerability in an indirect dependency.
func TestScannedModulesGetIndirectUpdates(t *testing.T) {
	t.Parallel()
	scanned := regexp.MustCompile(`module: \[(.+)\]`).FindSubmatch(deploy.ReadFile(t, "..", ".github", "workflows", "govulncheck.yml"))
	if scanned == nil {
		t.Fatal("the workflow names no modules")
	}

	for module := range strings.SplitSeq(string(scanned[1]), ", ") {
		updatesAll := func(u moduleUpdate) bool {
			return slices.Contains(u.Directories, path.Join("/", module)) && slices.Contains(u.Allow, allowedUpdate{Type: "all"})
		}
		if !slices.ContainsFunc(moduleUpdates(t), updatesAll) {
			t.Errorf("Dependabot leaves the indirect dependencies of module %q alone", module)
		}
	}
}

func TestEachModuleGetsUpdates(t *testing.T) {
	t.Parallel()
	var updated, modules []string
	for _, update := range moduleUpdates(t) {
		updated = append(updated, update.Directories...)
	}
	for name := range filesBelow(t, deploy.Path(t, ".."), ".mod") {
		modules = append(modules, path.Dir("/"+filepath.ToSlash(name)))
	}
	slices.Sort(updated)
	if slices.Sort(modules); len(modules) == 0 || !slices.Equal(updated, modules) {
		t.Errorf("Dependabot updates %q, and the modules are %q", updated, modules)
	}
}
