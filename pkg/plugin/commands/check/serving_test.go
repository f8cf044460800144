package check

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

func TestAwaitServing(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		// steps are the results of the checks. The last one repeats.
		steps, want, progress string
		took                  time.Duration
	}{
		"it serves at once":                 {steps: "yes", want: "Yes"},
		"a rollout":                         {"pods pods lease yes", "Yes", "pods lease", 7 * time.Second},
		"it never serves":                   {"pods", "No: pods", "pods", time.Minute},
		"the time ends within a check":      {"pods hang", "No: pods", "pods", time.Minute},
		"the workload is created again":     {"pods gone yes", "Yes", "pods gone", 3 * time.Second},
		"the workload stays away":           {"pods gone", "Unknown: gone", "pods gone", time.Minute},
		"the name of the workload is wrong": {steps: "gone yes"},
	} {
		synctest.Test(t, func(t *testing.T) {
			steps := strings.Fields(tc.steps)
			check := func(ctx context.Context) (*checkAnswer, error) {
				step := steps[0]
				steps = steps[min(1, len(steps)-1):]
				switch step {
				case "yes":
					return &checkAnswer{Serving: &Answer{Verdict: Yes}}, nil
				case "gone":
					return nil, errors.New(step)
				case "hang":
					<-ctx.Done()
				}
				return &checkAnswer{Serving: &Answer{Verdict: No, Reason: step}}, nil
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var progress strings.Builder
			start, got := time.Now(), ""
			answer, err := awaitServing(ctx, check, &progress)
			if answer != nil {
				got = answer.Serving.String()
			}
			shown := strings.Join(strings.Fields(strings.ReplaceAll(progress.String(), "Waiting:", "")), " ")
			if got != tc.want || (err == nil) != (got == "Yes") || shown != tc.progress || time.Since(start) != tc.took {
				t.Errorf("%s: %q, %v after %s and %q, want %+v", name, got, err, time.Since(start), shown, tc)
			}
		})
	}
}

func TestNodeOfAHostNetworkIsNotCalledAPod(t *testing.T) {
	t.Parallel()
	for neighbor, want := range map[corev1.PodPhase]string{"": "pod p holds", corev1.PodFailed: "pod p holds", corev1.PodRunning: "a pod of"} {
		s, f := healthyWorkload()
		f.Pod.Spec.HostNetwork, f.Pod.Spec.NodeName = true, "node.example.com"
		f.Lease.Namespace, f.Lease.Spec.HolderIdentity = s.Namespace, new("node-example-com_0123456789abcdef")
		if neighbor != "" {
			other := f.Pod.DeepCopy()
			other.Name, other.Status.Phase = "other", neighbor
			s.deployed.Pods = []*corev1.Pod{other, f.Pod}
		}
		if got := servingAnswer(s, f, Answer{Verdict: Yes}); !strings.HasPrefix(got.String(), "Yes: "+want) {
			t.Errorf("beside a pod in phase %q: %s, want %q", neighbor, got, want)
		}
	}
}

// The file is a stored format, and must not change.
func TestNoteOnTopologyCountsOnlyForItsLeader(t *testing.T) {
	t.Parallel()
	stored, err := os.ReadFile("testdata/v1-no-topology.json")
	if err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*ClusterFacts){
		"its writer leads":       nil,
		"another process leads":  func(f *ClusterFacts) { f.Lease.Spec.HolderIdentity = new("p_fedcba9876543210") },
		"another workload leads": func(f *ClusterFacts) { f.Pod.Name = "other" },
		"the lease has expired":  func(f *ClusterFacts) { f.now = time.Now() },
		"no note and no holder":  func(f *ClusterFacts) { f.Lease.Annotations, f.Lease.Spec.HolderIdentity = nil, nil },
	} {
		s, f := healthyWorkload()
		if err := json.Unmarshal(stored, f.Lease); err != nil {
			t.Fatal(err)
		}
		if change != nil {
			change(&f)
		}
		if got := s.leaderSeesNoTopology(f); got != (change == nil) {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestEmbeddedSidecarIsUnknown(t *testing.T) {
	t.Parallel()
	own := []string{"--csi-address=/csi/csi.sock", "--pool=a"}
	for name, tc := range map[string]struct {
		containers []corev1.Container
		want       Verdict
	}{
		"a driver":                          {[]corev1.Container{{Name: "driver", Image: "driver", Args: own}, {Name: "attacher"}}, Undecided},
		"a driver with options in its code": {[]corev1.Container{{Name: "driver", Image: "driver"}}, Undecided},
		"a driver under the sidecar's name": {[]corev1.Container{{Name: "csi-provisioner", Image: "driver", Args: own}}, Undecided},
		"another program":                   {[]corev1.Container{{Name: "csi-provisioner", Command: []string{"/my-provisioner"}, Args: own}, {Name: "attacher"}}, Undecided},
		"the sidecar's image":               {[]corev1.Container{{Name: "a", Image: "example.com/csi-provisioner:v1", Args: own}}, No},
		"the sidecar's program":             {[]corev1.Container{{Name: "a", Command: []string{"/csi-provisioner"}, Args: own}}, No},
		"a wrapper":                         {[]corev1.Container{{Name: "a", Command: []string{"/gate", "/csi-provisioner"}, Args: own}}, No},
		"a renamed image beside its driver": {[]corev1.Container{{Name: "csi-provisioner", Image: "mirror:7", Args: own}, {Name: "driver"}}, No},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: tc.containers}}
		sidecar, err := workload.Find(t.Context(), fake.NewClientset(), pod, tc.containers[0].Name)
		if err != nil {
			t.Fatal(err)
		}
		r := Report{Ready: true}
		NewCommand(options.New(options.Environment{})).(*command).checkSidecar(&r, sidecar)
		if r.Works.Verdict != tc.want || r.Ready != (tc.want == Undecided) {
			t.Errorf("%s: %s, want %s", name, r.Works, tc.want)
		}
	}
}
