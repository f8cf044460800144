package locate

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// rollout is a Deployment whose template has --delete-delay=72h, while its old pod still leads with 45s.
type rollout struct {
	*Deployed
	old    *corev1.Container
	others []*Deployed
	holder string
	caller *options.Options
}

func newRollout() *rollout {
	d := running("a")
	d.Pod.Spec.Containers[0].Args = []string{"--delete-delay=72h"}
	old := d.Pods[0].DeepCopy()
	old.Name, old.Spec.Containers[0].Args = "old", []string{"--delete-delay=45s"}
	d.Pods = append(d.Pods, old)
	return &rollout{Deployed: d, old: &old.Spec.Containers[0], holder: "old_0123456789abcdef"}
}

// runIn runs the command in the container of a sidecar with --delete-delay=1h, which cannot list pods.
func (r *rollout) runIn(pod string) {
	r.Pods, r.PodsErr = nil, errors.New("forbidden")
	r.caller = options.New(options.Environment{PodName: pod})
	r.caller.Adopted, r.caller.Election.Enabled, r.caller.Provisioning.DeleteDelay = true, true, time.Hour
}

func (r *rollout) addFromConfigMap(arg string) {
	r.old.Args = append(r.old.Args, arg)
	r.old.Env = []corev1.EnvVar{{Name: "V", ValueFrom: &corev1.EnvVarSource{ConfigMapKeyRef: &corev1.ConfigMapKeySelector{}}}}
}

func TestDeleteDelay(t *testing.T) {
	t.Parallel()
	given, err := options.New(options.Environment{}).OfArguments([]string{"--delete-delay=2h"}, options.Environment{}, func(string) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	const unknown = "unknown"
	for name, tc := range map[string]struct {
		change func(*rollout)
		want   string
	}{
		"the old pod leads":                {func(*rollout) {}, "45s"},
		"the old pod leads while it stops": {func(r *rollout) { r.Pods[1].DeletionTimestamp = &r.Pod.CreationTimestamp }, "45s"},
		"the old pod has no flag":          {func(r *rollout) { r.old.Args = nil }, "0s"},
		"the new pod leads":                {func(r *rollout) { r.holder = r.Pods[0].Name + "_0123456789abcdef" }, "72h0m0s"},
		"an unknown pod leads":             {func(r *rollout) { r.holder = "other_0123456789abcdef" }, unknown},
		"no leader":                        {func(r *rollout) { r.holder = "" }, unknown},
		"no leader and no new pod yet":     {func(r *rollout) { r.holder, r.Pods = "", r.Pods[1:] }, unknown},
		"no leader after the rollout":      {func(r *rollout) { r.holder, r.Pods = "", r.Pods[:1] }, "72h0m0s"},
		"no leader and an evicted old pod": {func(r *rollout) { r.holder, r.Pods[1].Status.Phase = "", corev1.PodFailed }, "72h0m0s"},
		"pods cannot be listed":            {func(r *rollout) { r.holder, r.Pods, r.PodsErr = "", nil, errors.New("forbidden") }, unknown},
		"another workload stands by":       {func(r *rollout) { r.others = []*Deployed{running("b")} }, "45s"},
		"another workload works too": {func(r *rollout) {
			r.others = []*Deployed{running("b")}
			r.others[0].Options.Election.Enabled = false
		}, unknown},
		"the flag comes from a ConfigMap":     {func(r *rollout) { r.addFromConfigMap("--delete-delay=$(V)") }, unknown},
		"an argument comes from a ConfigMap":  {func(r *rollout) { r.addFromConfigMap("$(V)") }, unknown},
		"another flag comes from a ConfigMap": {func(r *rollout) { r.addFromConfigMap("--timeout=$(V)") }, "45s"},
		"the command's flag does not win":     {func(r *rollout) { r.caller = given.Options }, "45s"},
		"the command's flag fills a gap":      {func(r *rollout) { r.caller, r.old.Command = given.Options, []string{"sh"} }, "2h0m0s"},
		"in the leader's container":           {func(r *rollout) { r.runIn("old") }, "1h0m0s"},
		"in a standby's container":            {func(r *rollout) { r.runIn("new") }, unknown},
	} {
		r, got := newRollout(), unknown
		tc.change(r)
		l := LeadershipOf("d", lease("ns", r.holder, 0), nil, nil, now)
		if flag := l.DeleteDelay(r.caller, append(r.others, r.Deployed)...); flag != nil {
			got = flag.String()
		}
		if got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}
