package check

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// wantRetention matches the rows about retention, which must leave the answers as they are.
func wantRetention(t *testing.T, s Settings, f ClusterFacts, pattern string) {
	t.Helper()
	yes := Answer{Verdict: Yes}
	r := Report{Ready: true, Works: yes, CrashSafe: yes}
	r.checkRetention(s, f)
	var rows []string
	for _, c := range r.Checks {
		rows = append(rows, fmt.Sprintf("%s %s %s", c.Result, c.Type, c.Message))
	}
	if got := strings.Join(rows, "\n"); !regexp.MustCompile(pattern).MatchString(got) {
		t.Errorf("the rows do not match %q:\n%s", pattern, got)
	}
	if !r.Ready || r.Works != yes || r.CrashSafe != yes {
		t.Errorf("the answers have changed: %+v", r)
	}
}

func TestRetentionOfClasses(t *testing.T) {
	t.Parallel()
	const key, corrected = wellknown.AnnDeleteDelay, `deleted immediately.*\nWarning Settings StorageClass c: .*annotation ` + wellknown.AnnDeleteDelay
	annotate := func(key, value string) func(*Settings, *ClusterFacts) {
		return func(_ *Settings, f *ClusterFacts) { f.Classes[0].Annotations = map[string]string{key: value} }
	}
	withArgument := func(arg string) func(*Settings, *ClusterFacts) {
		return func(s *Settings, _ *ClusterFacts) {
			s.deployed.Container.Args = []string{arg}
			s.deployed.Container.Env = []corev1.EnvVar{{Name: "HIDDEN", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{}}}}
		}
	}
	for name, tc := range map[string]struct {
		change func(*Settings, *ClusterFacts)
		want   string
	}{
		"a plain class": {annotate("example.com/delete-delay", "1h"), `^OK Deletion StorageClass c: .*deleted immediately$`},
		"a delay":       {annotate(key, "3d"), `kept for 72h$`},
		"Retain and rebind": {func(s *Settings, f *ClusterFacts) {
			annotate(wellknown.AnnRebind, "true")(s, f)
			f.Classes[0].ReclaimPolicy = new(corev1.PersistentVolumeReclaimRetain)
		}, `retained; rebinds$`},
		"the sidecar's flag": {withArgument("--delete-delay=1h"), `kept for 1h.*$`},
		"the caller's flag":  {func(s *Settings, _ *ClusterFacts) { s.deleteDelay, s.deleteDelayOverridden = time.Hour, true }, `kept for 1h.*\nUnknown .*might not be enforced`},
		"a hidden argument":  {withArgument("--delete-delay=$(HIDDEN)"), `which is unknown`},
		"no workload":        {func(s *Settings, _ *ClusterFacts) { s.deployed = nil }, `which is unknown.*\n.*might not be enforced`},
		"in the container": {func(s *Settings, _ *ClusterFacts) {
			s.deployed, s.inSidecarContainer, s.callerOptions = nil, true, &options.Options{Adopted: true}
		}, `immediately$`},
		"external-provisioner leads": {func(s *Settings, f *ClusterFacts) {
			annotate(key, "1h")(s, f)
			f.Lease.Spec.HolderIdentity = new("p")
		}, `a new PVC is deleted, its volume is deleted immediately, because external-provisioner ignores the delete delay$`},
		"in a standby of external-provisioner": {func(s *Settings, f *ClusterFacts) {
			s.deployed, s.inSidecarContainer, f.Lease.Spec.HolderIdentity = nil, true, new("p")
		}, `is deleted immediately$`},
		"another driver's class": {func(_ *Settings, f *ClusterFacts) { f.Classes[0].Provisioner = "other" }, `^$`},
		"an underscore":          {annotate("provisioner.storage.kubernetes.io/delete_delay", "72h"), corrected},
		"another word":           {annotate("provisioner.storage.kubernetes.io/deletion-delay", "72h"), corrected},
		"another domain":         {annotate("provisioner.storage.k8s.io/delete-delay", "72h"), corrected},
		"a label":                {func(_ *Settings, f *ClusterFacts) { f.Classes[0].Labels = map[string]string{key: "72h"} }, corrected},
		"a parameter":            {func(_ *Settings, f *ClusterFacts) { f.Classes[0].Parameters = map[string]string{key: "72h"} }, corrected},
		"no unit":                {annotate(key, "72"), `Warning Settings .*"72"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, f := healthyWorkload()
			f.Lease.Namespace, f.Lease.Spec.HolderIdentity = s.Namespace, new("p_0123456789abcdef")
			tc.change(&s, &f)
			wantRetention(t, s, f, tc.want)
		})
	}
}

func TestMistakesOnClaims(t *testing.T) {
	t.Parallel()
	claims := []runtime.Object{
		fixture.Claim("right").Class("c").Obj(), fixture.Claim("foreign").Class("other").Annotation(wellknown.AnnDeleteDelay, "1h").Obj(),
	}
	for i := range maxClaimMistakes + 2 {
		claims = append(claims, fixture.Claim(fmt.Sprint("data-", i)).Class("c").Annotation(wellknown.AnnDeleteDelay, "1h").Obj())
	}
	server := fake.NewClientset(claims...)
	s, f := healthy()
	f.claimMistakes = readClaimMistakes(t.Context(), server, f.Classes, false)
	wantRetention(t, s, f, `(Warning Settings PVC \S+/data-\d: .*no effect.*\n){5}.*not shown: 2$`)

	server.PrependReactor("list", "*", func(k8stesting.Action) (bool, runtime.Object, error) { return true, nil, errors.New("no right") })
	f.claimMistakes = readClaimMistakes(t.Context(), server, f.Classes, false)
	wantRetention(t, s, f, `Unknown Settings .*no right$`)
}
