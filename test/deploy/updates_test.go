package deploy_test

import (
	"path"
	"path/filepath"
	"slices"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
)

func TestEachModuleGetsUpdates(t *testing.T) {
	t.Parallel()
	var config struct {
		Updates []struct {
			Ecosystem   string `json:"package-ecosystem"`
			Directories []string
		}
	}
	if err := yaml.Unmarshal(deploy.ReadFile(t, "..", ".github", "dependabot.yml"), &config); err != nil {
		t.Fatal(err)
	}
	var updated, modules []string
	for _, update := range config.Updates {
		if update.Ecosystem == "gomod" {
			updated = append(updated, update.Directories...)
		}
	}
	for name := range filesBelow(t, deploy.Path(t, ".."), ".mod") {
		modules = append(modules, path.Dir("/"+filepath.ToSlash(name)))
	}
	slices.Sort(updated)
	if slices.Sort(modules); len(modules) == 0 || !slices.Equal(updated, modules) {
		t.Errorf("Dependabot updates %q, and the modules are %q", updated, modules)
	}
}
