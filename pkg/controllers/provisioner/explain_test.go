package provisioner

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/explain"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// explainer ends the instance and returns an Explainer for the same objects.
func (w *world) explainer() *explain.Explainer {
	w.Helper()
	w.end()
	c := w.c
	ownership, _ := c.ownership.(*nodedeployment.Ownership)
	return &explain.Explainer{
		ClaimsBySource: w.api.ClaimsBySource, Segments: func() ([]map[string]string, bool) { return nil, false },
		SecretExists: func(_ context.Context, namespace, name string) error {
			if liveAs[*corev1.Secret](w, "secrets/"+namespace+"/"+name) == nil {
				return apierrors.NewNotFound(corev1.Resource("secrets"), name)
			}
			return nil
		},
		Reader: c.reader, Ownership: ownership, Operations: w.cfg.Operations, RetryStart: c.retryStart, RetryMax: c.retryMax}
}

// stopped returns the name of the failed check and its cause, "" for none. All checks before it must have passed, and none after it may
// have a result.
func stopped(t *testing.T, e explain.Explanation) (name, cause string) {
	t.Helper()
	for i, check := range e.Checks {
		want := explain.CheckPassed
		switch {
		case name != "":
			want = explain.CheckNotReached
		case check.Result == explain.CheckFailed:
			name, cause, want = check.Type, check.Cause, explain.CheckFailed
		}
		if check.Result != want || (check.Cause != "") != (want == explain.CheckFailed) {
			t.Errorf("check %d is %+v, want %s", i, check, want)
		}
	}
	return name, cause
}

// shortening is a cache that trims claims which are not for this driver yet, like the real one.
type shortening struct{ lookup.Cache }

func (s shortening) Claim(namespace, name string) *corev1.PersistentVolumeClaim {
	claim := s.Cache.Claim(namespace, name).DeepCopy()
	delete(claim.Annotations, wellknown.AnnSelectedNode)
	return claim
}

// The controller does what explain predicts: the same call, the same error, or nothing.
func TestExplainMatchesProvisioning(t *testing.T) {
	t.Parallel()
	claim := func() *fixture.ClaimBuilder { return fixture.Claim("c").UID("u").Class("fast").For(driverName) }
	class := func(name string) *fixture.ClassBuilder { return fixture.Class(name).Provisioner(driverName) }
	for name, tc := range map[string]struct {
		claim      *fixture.ClaimBuilder
		others     []metav1.Object
		edit       func(*setup)
		want       explain.Answer
		wantFailed string
		wantCause  string
	}{
		"a plain claim": {claim: claim(), want: explain.AnswerCreate},
		"a claim of a class with secrets": {
			claim: claim().Class("secret"), want: explain.AnswerCreate,
			others: []metav1.Object{
				class("secret").Parameter(wellknown.ParamSecretName, "s").Parameter(wellknown.ParamSecretNamespace, "default").Obj(),
				secretObject("s"),
			},
		},
		"a clone": {
			claim: claim().FromClaim("source"), want: explain.AnswerCreate,
			others: []metav1.Object{
				boundSource(), fixture.PV("pv-of-source").ProvisionedBy(driverName).Handle("handle").Phase(corev1.VolumeBound).BoundTo(boundSource()).Obj(),
			},
		},
		"a bound claim":                 {claim: claim().Volume("pv-of-c"), want: explain.AnswerNothing, wantFailed: "ClaimUnbound", wantCause: "pv-of-c"},
		"another driver's":              {claim: claim().For("other"), want: explain.AnswerNothing, wantFailed: "ProvisionerMatches", wantCause: `"other"`},
		"nobody's yet":                  {claim: fixture.Claim("c").UID("u").Class("fast"), want: explain.AnswerNothing, wantFailed: "ProvisionerMatches", wantCause: "has not set"},
		"nobody's, for want of a class": {claim: fixture.Claim("c").UID("u").Class("gone"), want: explain.AnswerNothing, wantFailed: "ProvisionerMatches", wantCause: `"gone" does not exist`},
		"late binding, nobody's yet":    {claim: fixture.Claim("c").UID("u").Class("late"), others: []metav1.Object{class("late").WaitForFirstConsumer().Obj()}, want: explain.AnswerNothing, wantFailed: "ProvisionerMatches", wantCause: "first pod"},
		"late binding with a node, nobody's yet": {
			claim: fixture.Claim("c").UID("u").Class("late").SelectedNode("n"), others: []metav1.Object{class("late").WaitForFirstConsumer().Obj()},
			edit: func(c *setup) { c.Cache = shortening{c.Cache} },
			want: explain.AnswerNothing, wantFailed: "ProvisionerMatches", wantCause: "has not set the provisioner",
		},
		"late binding without a node":  {claim: claim().Class("late"), others: []metav1.Object{class("late").WaitForFirstConsumer().Obj()}, want: explain.AnswerNothing, wantFailed: "NodeSelected", wantCause: `"late"`},
		"late binding with a node":     {claim: claim().Class("late").SelectedNode("n"), others: []metav1.Object{class("late").WaitForFirstConsumer().Obj()}, want: explain.AnswerCreate},
		"a claim of no class":          {claim: claim().Class("gone"), want: explain.AnswerNothing, wantFailed: "StorageClassExists", wantCause: `"gone"`},
		"a class of another driver":    {claim: claim().Class("theirs"), others: []metav1.Object{fixture.Class("theirs").Provisioner("other").Obj()}, want: explain.AnswerNothing, wantFailed: "StorageClassMatches", wantCause: `"other"`},
		"a volume that waits for it":   {claim: claim(), others: []metav1.Object{fixture.PV("pvc-u").ProvisionedBy(driverName).BoundTo(claim().Obj()).Obj()}, want: explain.AnswerNothing, wantFailed: "NoPersistentVolume", wantCause: "pvc-u"},
		"a name that is taken":         {claim: claim(), others: []metav1.Object{fixture.PV("pvc-u").ProvisionedBy(driverName).BoundTo(fixture.Claim("d").UID("other").Obj()).Obj()}, want: explain.AnswerRefuse, wantFailed: "VolumeNameFree"},
		"a selector":                   {claim: claim().Selector("a", "b"), want: explain.AnswerRefuse, wantFailed: "NoSelector"},
		"a capability that is missing": {claim: claim(), edit: func(c *setup) { c.Settings.Capabilities.CreateDeleteVolume = false }, want: explain.AnswerRefuse, wantFailed: "DriverCapable"},
		"a clone of nothing":           {claim: claim().FromClaim("gone"), want: explain.AnswerRefuse, wantFailed: "DataSourceReady"},
		"a populator's":                {claim: claim().From("example.com", "Thing", "t"), want: explain.AnswerNothing, wantFailed: "DataSourceAllowed"},
		"another node's":               {claim: claim().SelectedNode("there"), edit: onNode, want: explain.AnswerNothing, wantFailed: "NodeMatches", wantCause: `"there"`},
		"this node's":                  {claim: claim().SelectedNode("here"), edit: onNode, want: explain.AnswerCreate},
		"any node's":                   {claim: claim(), edit: onNode, want: explain.AnswerContend},
		"any node's, without capacity": {claim: claim(), edit: func(c *setup) { onNode(c); c.Node.Driver = full{} }, want: explain.AnswerNothing, wantFailed: "CapacityAvailable", wantCause: "less than"},
		"this node's, which is full":   {claim: claim().SelectedNode("here"), edit: func(c *setup) { onNode(c); c.Node.Driver = full{} }, want: explain.AnswerCreate},
		"no node contends for it":      {claim: claim(), edit: func(c *setup) { onNode(c); c.Node.ImmediateBinding = false }, want: explain.AnswerNothing, wantFailed: "NodeMatches", wantCause: "contend"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, tc.edit, func(t *testing.T, w *world) {
				c := w.explainer()
				for _, object := range append(tc.others, tc.claim.Obj()) {
					w.put(object)
				}
				e, err := c.Claim(t.Context(), "default", "c")
				if err != nil {
					t.Fatal(err)
				}
				failed, cause := stopped(t, e.Explanation)
				if e.Answer != tc.want || failed != tc.wantFailed || !strings.Contains(cause, tc.wantCause) {
					t.Errorf("answer %q at %q because of %q, want %q at %q because of %q", e.Answer, failed, cause, tc.want, tc.wantFailed, tc.wantCause)
				}
				marks := slices.ContainsFunc(e.Notes, func(note string) bool { return strings.Contains(note, "the operation is recorded") })
				if marks != (e.Answer == explain.AnswerCreate || e.Answer == explain.AnswerContend) {
					t.Errorf("notes %q of a claim whose operation is recorded by then, or never", e.Notes)
				}
				if writes := w.api.writes; len(writes) > 0 {
					t.Errorf("it wrote %q", writes)
				}
				w.start()
				w.pass(time.Second)
				w.happens(e, cause)
			})
		})
	}
}

// A recorded operation continues whatever happens to its claim, unless its secrets have changed.
func TestExplainRecordedOperation(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		meanwhile  func(w *world)
		want       explain.Answer
		wantFailed string
	}{
		"an earlier process began it": {func(*world) {}, explain.AnswerResume, ""},
		"the claim has changed since": {func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Spec.Selector = &metav1.LabelSelector{} })
		}, explain.AnswerResume, ""},
		"the PersistentVolume is there": {func(w *world) {
			w.put(fixture.PV("pvc-uid-of-c").ProvisionedBy(driverName).BoundTo(w.live("c")).Obj())
		}, explain.AnswerNothing, "NoPersistentVolume"},
		"its class is gone": {func(w *world) { w.remove(w.api.Class("fast")) }, explain.AnswerRefuse, ""},
		"its class is gone, and the claim is going": {func(w *world) {
			w.remove(w.api.Class("fast"))
			w.terminate("c")
		}, explain.AnswerRefuse, "SecretsUnchanged"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.withSecret()
				w.driver.answers(madeInBad)
				w.claim("c")
				w.pass(100 * time.Millisecond)
				w.end()
				tc.meanwhile(w)
				w.driver.creates = nil
				e, err := w.explainer().Claim(t.Context(), "default", "c")
				if err != nil {
					t.Fatal(err)
				}
				if failed, cause := stopped(t, e.Explanation); e.Answer != tc.want || failed != tc.wantFailed {
					t.Errorf("answer %q at %q because of %q, want %q at %q", e.Answer, failed, cause, tc.want, tc.wantFailed)
				}
				w.start()
				w.pass(time.Second)
				if calls := len(w.driver.createCalls()); (calls > 0) != (tc.want == explain.AnswerResume) {
					t.Errorf("%d calls", calls)
				}
			})
		})
	}
}

// The next call of an open operation is the explained one, and there is none if none is explained.
func TestExplainNextCallOfOpenOperation(t *testing.T) {
	t.Parallel()
	misspelled := func(class *storagev1.StorageClass) {
		class.Parameters = map[string]string{"csi.storage.k8s.io/nosuch": "x"}
	}
	for name, tc := range map[string]struct {
		meanwhile func(w *world)
		want      explain.Answer
		cause     string
		replaces  bool
	}{
		"the same class again": {meanwhile: func(w *world) { w.recreateClass(func(*storagev1.StorageClass) {}) }, want: explain.AnswerResume},
		"a corrected class":    {meanwhile: func(w *world) { w.recreateClass(corrected) }, want: explain.AnswerResume, replaces: true},
		"an invalid class":     {meanwhile: func(w *world) { w.recreateClass(misspelled) }, want: explain.AnswerRefuse, cause: "nosuch"},
		"no node":              {meanwhile: func(w *world) { w.selectNode("") }, want: explain.AnswerNothing, cause: "no pod uses"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.driver.answers(madeInBad)
				w.claimOn("n")
				w.pass(100 * time.Millisecond)
				x := w.explainer()
				tc.meanwhile(w)
				w.driver.creates = nil
				e, err := x.Claim(t.Context(), "default", "c")
				if err != nil {
					t.Fatal(err)
				}
				replaces := strings.Contains(strings.Join(e.Notes, " "), "replaces it")
				if e.Checks[0].Type != "OperationInFlight" || e.Answer != tc.want || !strings.Contains(e.Cause, tc.cause) || replaces != tc.replaces {
					t.Fatalf("explanation %+v", e.Explanation)
				}
				w.start()
				w.pass(time.Minute)
				if e.Plan != nil {
					w.happens(e, "")
				} else if calls := w.driver.createCalls(); len(calls) > 0 {
					t.Errorf("%d calls", len(calls))
				}
			})
		})
	}
}

// happens compares what the running instance has done with the explanation.
func (w *world) happens(e *explain.ClaimExplanation, cause string) {
	w.Helper()
	calls, complaints := w.driver.createCalls(), w.events.having("ProvisioningFailed", cause)
	switch e.Answer {
	case explain.AnswerCreate, explain.AnswerResume, explain.AnswerContend:
		if len(calls) == 0 {
			w.Fatal("the driver was not called")
		}
		got := calls[0].req
		if (len(got.GetSecrets()) > 0) != (e.Plan.Secrets.Provisioner != nil) {
			w.Errorf("secrets in the call: %v, explained: %v", calls[0].keys, e.Plan.Secrets.Provisioner)
		}
		got.Secrets = nil
		if diff := cmp.Diff(got, e.Plan.Request, protocmp.Transform()); diff != "" {
			w.Errorf("request (-called +explained):\n%s", diff)
		}
		if protected := w.api.wrote("update persistentvolumeclaims source") > 0; protected != (e.SourceFinalizer != "") {
			w.Errorf("the source was protected: %v, explained: %q", protected, e.SourceFinalizer)
		}
	case explain.AnswerRefuse:
		if len(calls) > 0 || len(complaints) == 0 {
			w.Errorf("%d calls, and no complaint like %q among %q", len(calls), cause, w.events.lines)
		}
	case explain.AnswerNothing, explain.AnswerDelete, explain.AnswerWait:
		if complaints := w.events.having("ProvisioningFailed"); len(calls) > 0 || len(complaints) > 0 {
			w.Errorf("%d calls and complaints %q", len(calls), complaints)
		}
	case explain.AnswerNoDriver:
		w.Error("the driver runs, but was not found")
	}
}

func secretObject(name string) *corev1.Secret {
	return &corev1.Secret{Namespace: "default", Name: name, Data: map[string][]byte{"password": []byte("hush")}}
}

func boundSource() *corev1.PersistentVolumeClaim {
	source := fixture.Claim("source").UID("uid-of-source").Class("fast").For(driverName).Obj()
	source.Spec.VolumeName, source.Status.Phase = "pv-of-source", corev1.ClaimBound
	source.Status.Capacity = source.Spec.Resources.Requests
	return source
}

func TestExplainMatchesDeletion(t *testing.T) {
	t.Parallel()
	attachment := &storagev1.VolumeAttachment{Name: "va"}
	attachment.Spec.NodeName, attachment.Spec.Source.PersistentVolumeName = "n", new("pv")
	for name, tc := range map[string]struct {
		pv         *fixture.PVBuilder
		others     []metav1.Object
		edit       func(*setup)
		want       explain.Answer
		wantFailed string
		wantCause  string
	}{
		"released":                    {pv: released(), want: explain.AnswerDelete},
		"released, with a secret":     {pv: released().DeletionSecret("default", "s"), others: []metav1.Object{secretObject("s")}, want: explain.AnswerDelete},
		"bound":                       {pv: released().Phase(corev1.VolumeBound), want: explain.AnswerNothing, wantFailed: "PhaseReleased", wantCause: "Bound"},
		"kept":                        {pv: released().Policy(corev1.PersistentVolumeReclaimRetain), want: explain.AnswerNothing, wantFailed: "ReclaimPolicyDelete", wantCause: "Retain"},
		"another driver's":            {pv: fixture.PV("pv").ProvisionedBy("other").Phase(corev1.VolumeReleased), want: explain.AnswerNothing, wantFailed: "DriverMatches", wantCause: `"other"`},
		"going without the finalizer": {pv: fixture.PV("pv").Driver(driverName).Phase(corev1.VolumeReleased).Terminating().Finalizer("other"), want: explain.AnswerNothing, wantFailed: "FinalizerPresent", wantCause: wellknown.FinalizerPV},
		"attached":                    {pv: released(), others: []metav1.Object{attachment}, want: explain.AnswerWait, wantFailed: "VolumeDetached", wantCause: `node n`},
		"a driver that cannot":        {pv: released(), edit: func(c *setup) { c.Settings.Capabilities.CreateDeleteVolume = false }, want: explain.AnswerRefuse, wantFailed: "DriverCapable"},
		"offered to another claim": {
			pv: released().BoundTo(fixture.Claim("d").UID("").Obj()), want: explain.AnswerNothing, wantFailed: "ClaimRefHasUID",
		},
		"its claim exists": {
			pv: released(), others: []metav1.Object{fixture.Claim("c").UID("claim-uid").Obj()},
			want: explain.AnswerNothing, wantFailed: "ClaimDeleted", wantCause: "default/c",
		},
		"another one retains the volume": {
			pv:     released(),
			others: []metav1.Object{fixture.PV("twin").Driver(driverName).Handle("handle-pv").Policy(corev1.PersistentVolumeReclaimRetain).Obj()},
			want:   explain.AnswerNothing, wantFailed: "VolumeUnshared", wantCause: "Retain",
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, tc.edit, func(t *testing.T, w *world) {
				c := w.explainer()
				for _, object := range append(tc.others, tc.pv.Obj()) {
					w.put(object)
				}
				e, err := c.PersistentVolume(t.Context(), "pv")
				if err != nil {
					t.Fatal(err)
				}
				failed, cause := stopped(t, e.Explanation)
				if e.Answer != tc.want || failed != tc.wantFailed || !strings.Contains(cause, tc.wantCause) {
					t.Errorf("answer %q at %q because of %q, want %q at %q because of %q", e.Answer, failed, cause, tc.want, tc.wantFailed, tc.wantCause)
				}
				if writes := w.api.writes; len(writes) > 0 {
					t.Errorf("it wrote %q", writes)
				}
				w.start()
				w.pass(time.Second)
				calls := w.driver.deleteCalls()
				if (len(calls) > 0) != (e.Answer == explain.AnswerDelete) {
					t.Fatalf("%d calls of DeleteVolume, explained as %q", len(calls), e.Answer)
				}
				if e.Answer == explain.AnswerDelete && (calls[0].id != e.Request.GetVolumeId() || (len(calls[0].keys) > 0) != (e.Secret != nil)) {
					t.Errorf("call %+v, explained %v with secret %v", calls[0], e.Request, e.Secret)
				}
				if told := w.events.having(cause); cause != "" && e.Answer != explain.AnswerNothing && len(told) == 0 {
					t.Errorf("no event like %q among %q", cause, w.events.lines)
				}
			})
		})
	}
}
