package check

import (
	"strings"
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestClassesGetOnlyTheRulesThatTheyNeed(t *testing.T) {
	t.Parallel()
	const delays = "get/patch persistentvolumes, get storageclasses"
	const rebinds = delays + ", get/update persistentvolumeclaims"
	for _, tc := range []struct {
		key, value string
		flag       time.Duration
		want       string
	}{
		{wellknown.AnnRebind, "false", 0, ""},
		{wellknown.AnnRebind, "false", time.Hour, delays},
		{wellknown.AnnDeleteDelay, "0", 0, ""},
		{wellknown.AnnDeleteDelay, "7d", 0, delays},
		{wellknown.AnnRebind, "always", 0, rebinds},
		{wellknown.AnnRebind, "true", 0, rebinds + ", get namespaces"},
	} {
		classes := []storagev1.StorageClass{*fixture.Class("a").Annotation(tc.key, tc.value).Obj(), *fixture.Class("plain").Obj()}
		if got := strings.Join(describePermissions(requiredRole{}.permissions(classRules(classes, tc.flag))), ", "); got != tc.want {
			t.Errorf("%+v: %q", tc, got)
		}
	}
}
