package check

import (
	"fmt"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

func TestNamesThatADriverMishandles(t *testing.T) {
	t.Parallel()
	prefix := func(prefix string, digits int) provisioning.Settings {
		return provisioning.Settings{VolumeNamePrefix: prefix, VolumeNameUUIDLength: digits}
	}
	template := func(text string, maxLength int) provisioning.Settings {
		return provisioning.Settings{VolumeNameTemplate: volume.NameTemplate{Text: text, MaxLength: maxLength}}
	}
	for name, tc := range map[string]struct {
		driver   string
		settings provisioning.Settings
		want     string // empty for no warning
	}{
		"the defaults":                      {juiceFS, prefix("pvc", -1), ""},
		"a prefix that ends in pvc":         {juiceFS, prefix("east-pvc", -1), ""},
		"another prefix":                    {juiceFS, prefix("east", -1), "remove --volume-name-prefix"},
		"a part of the UID":                 {juiceFS, prefix("pvc", 16), "--volume-name-uuid-length"},
		"a template without pvc":            {juiceFS, template("${pvc.namespace}-${pvc.name}", 63), "end in pvc"},
		"a template whose end can be cut":   {juiceFS, template("${pvc.name}-pvc", 63), "cuts pvc off"},
		"a template whose end is never cut": {juiceFS, template("${pvc.namespace}-pvc", 128), ""},
		"a driver that cuts names":          {"csi.huawei.com", template("${pvc.name}-pvc", 63), "first 31 characters"},
		"another driver":                    {"csi.example.com", template("${pvc.name}", 63), ""},
	} {
		var r Report
		r.checkNames(tc.driver, namingOf(tc.settings))
		if got := fmt.Sprint(r.Checks); (len(r.Checks) == 0) != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%s: %s, want %q", name, got, tc.want)
		}
	}
}
