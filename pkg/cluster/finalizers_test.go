package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"
)

// authorizer is an API server with RBAC for persistentvolumes.
type authorizer struct {
	*fake.Clientset
	mu       sync.Mutex
	granted  string           // verbs with blanks between them
	review   error            // of a review; nil for none
	evaluate string           // the evaluation error of a review that does not allow
	object   map[string]error // verb → what an admission plugin says to it
	requests []string         // "<verb>" or "review <verb>", in order
}

// newAuthorizer returns an API server with one PersistentVolume that grants these verbs.
func newAuthorizer(granted string) *authorizer {
	a := &authorizer{granted: granted, Clientset: fake.NewClientset(&corev1.PersistentVolume{
		Name: "pv", UID: "u", ResourceVersion: "7", Labels: map[string]string{"user": "data"}, Finalizers: []string{"other"},
	})}
	a.PrependReactor("*", "persistentvolumes", func(action clienttesting.Action) (bool, runtime.Object, error) {
		verb := action.GetVerb()
		a.mu.Lock()
		defer a.mu.Unlock()
		a.requests = append(a.requests, verb)
		if !a.grants(verb) {
			return true, nil, apierrors.NewForbidden(action.GetResource().GroupResource(), "pv", errors.New("cannot "+verb))
		}
		err := a.object[verb]
		return err != nil, nil, err
	})
	a.PrependReactor("create", "selfsubjectaccessreviews", func(action clienttesting.Action) (bool, runtime.Object, error) {
		create, ok := action.(clienttesting.CreateAction)
		if !ok {
			return false, nil, nil
		}
		review, ok := create.GetObject().DeepCopyObject().(*authorizationv1.SelfSubjectAccessReview)
		if !ok {
			return false, nil, nil
		}
		verb := review.Spec.ResourceAttributes.Verb
		a.mu.Lock()
		defer a.mu.Unlock()
		a.requests = append(a.requests, "review "+verb)
		review.Status = authorizationv1.SubjectAccessReviewStatus{Allowed: a.grants(verb)}
		if !review.Status.Allowed {
			review.Status.EvaluationError = a.evaluate
		}
		return true, review, a.review
	})
	return a
}

func (a *authorizer) grants(verb string) bool {
	return slices.Contains(strings.Fields(a.granted), verb)
}

func (a *authorizer) change(edit func(*authorizer)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	edit(a)
}

// asked returns the requests since it was last called.
func (a *authorizer) asked() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	requests := a.requests
	a.requests = nil
	return requests
}

func (a *authorizer) finalizers(t *testing.T) []string {
	t.Helper()
	object, err := a.Tracker().Get(corev1.SchemeGroupVersion.WithResource("persistentvolumes"), "", "pv")
	if err != nil {
		t.Fatal(err)
	}
	pv, ok := object.(*corev1.PersistentVolume)
	if !ok || pv.Labels["user"] != "data" {
		t.Errorf("the API server has %v", object)
	}
	return pv.Finalizers
}

func finalizersOf(a *authorizer) *PVFinalizers {
	return NewPVFinalizers(NewAccess(a, PVResource(), ""))
}

var addsX = FinalizerPatch{PV: "pv", UID: "u", Finalizer: "x"}

// Finalizers are changed with a granted verb, and each denied verb is reviewed once.
func TestPVFinalizersUseTheGrantedVerb(t *testing.T) {
	t.Parallel()
	webhook := apierrors.NewForbidden(PVResource(), "pv", errors.New("admission webhook denied the request"))
	unavailable := apierrors.NewServiceUnavailable("starting")
	for name, tc := range map[string]struct {
		granted       string
		prepare       func(*authorizer)
		first, second []string // requests of the first and the second change
		wantErr       bool
		notGranted    bool // the error says so
		denied        bool
	}{
		"patch": {
			granted: "get patch update", first: []string{"patch"}, second: []string{"patch"},
		},
		"update": {
			granted: "get update", first: []string{"patch", "review patch", "review update", "review get", "get", "update"},
			second: []string{"get"}, // it is there
		},
		"neither": {
			granted: "get", first: []string{"patch", "review patch", "review update", "review get"},
			wantErr: true, notGranted: true, denied: true,
		},
		"update, but no get": {
			granted: "update", first: []string{"patch", "review patch", "review update", "review get"},
			wantErr: true, notGranted: true, denied: true,
		},
		"an admission plugin forbids the change of this object": {
			granted: "get patch update", prepare: func(a *authorizer) { a.object = map[string]error{"patch": webhook} },
			first: []string{"patch", "review patch"}, second: []string{"patch"}, wantErr: true,
		},
		"an admission plugin forbids the update of this object": {
			granted: "get update", prepare: func(a *authorizer) { a.object = map[string]error{"update": webhook} },
			first:  []string{"patch", "review patch", "review update", "review get", "get", "update"},
			second: []string{"get", "update"}, wantErr: true,
		},
		"the API server cannot review": {
			granted: "get", prepare: func(a *authorizer) { a.review = unavailable },
			first: []string{"patch", "review patch", "get", "update", "review update"}, wantErr: true, notGranted: true,
		},
		"an authorizer fails": {
			granted: "get update", prepare: func(a *authorizer) { a.evaluate = "webhook authorizer: timeout" },
			first: []string{"patch", "review patch", "get", "update"}, second: []string{"get"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				a := newAuthorizer(tc.granted)
				if tc.prepare != nil {
					tc.prepare(a)
				}
				f := finalizersOf(a)
				for i, want := range [][]string{tc.first, tc.second} {
					err := f.Write(t.Context(), a, addsX)
					if diff := cmp.Diff(want, a.asked()); diff != "" {
						t.Errorf("requests of change %d (-want +got):\n%s", i+1, diff)
					}
					if (err != nil) != tc.wantErr || errors.Is(err, ErrNotGranted) != tc.notGranted {
						t.Errorf("change %d: error %v", i+1, err)
					}
					if tc.notGranted && !strings.Contains(err.Error(), `add the rule {apiGroups: [""], resources: [persistentvolumes], verbs: [patch]}`) {
						t.Errorf("the error does not name the rule: %v", err)
					}
				}
				if got := f.Denied(); got != tc.denied {
					t.Errorf("denied: %v", got)
				}
				if got := f.Refusal() != nil; got != tc.notGranted {
					t.Errorf("refusal: %v", f.Refusal())
				}
				if got := slices.Contains(a.finalizers(t), "x"); got == tc.wantErr {
					t.Errorf("finalizers %v", a.finalizers(t))
				}
			})
		})
	}
}

// An unconfirmed refusal is valid for a minute, a confirmed one until a review allows the verb.
func TestPVFinalizersUseVerbGrantedLater(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		prepare func(*authorizer)
		asks    bool // reviews go on
	}{
		"denied":        {func(*authorizer) {}, true},
		"not confirmed": {func(a *authorizer) { a.review = errors.New("no connection") }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				a := newAuthorizer("get")
				tc.prepare(a)
				f := finalizersOf(a)
				if err := f.Write(t.Context(), a, addsX); !errors.Is(err, ErrNotGranted) {
					t.Fatal(err)
				}
				a.change(func(a *authorizer) { a.granted = "get patch" })
				time.Sleep(accessInterval - time.Nanosecond)
				if err := f.Write(t.Context(), a, addsX); !errors.Is(err, ErrNotGranted) {
					t.Errorf("error %v before the minute is over", err)
				}
				time.Sleep(time.Nanosecond)
				if tc.asks {
					f.access.AskAgain(t.Context())
				}
				if err := f.Write(t.Context(), a, addsX); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A confirmed refusal stays valid if later reviews fail.
func TestFailedReviewChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthorizer("get")
		f := finalizersOf(a)
		f.Ask(t.Context())
		a.change(func(a *authorizer) { a.review = errors.New("no connection") })
		for range 10 {
			time.Sleep(accessInterval)
			f.access.AskAgain(t.Context())
			if !f.Denied() {
				t.Fatal("the right is taken for granted")
			}
		}
	})
}

// A failed review at the start denies nothing.
func TestFailedReviewDeniesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthorizer("get")
		a.review = apierrors.NewForbidden(authorizationv1.Resource("selfsubjectaccessreviews"), "", errors.New("starting"))
		f := finalizersOf(a)
		f.Ask(t.Context())
		if f.Denied() || f.Refusal() != nil {
			t.Errorf("denied: %v, refusal %v", f.Denied(), f.Refusal())
		}
	})
}

// Run reviews refused verbs every minute, and logs each change once, with the missing rule.
func TestPVFinalizersLogChangesOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
		ctx, cancel := context.WithCancel(klog.NewContext(t.Context(), logger))
		a := newAuthorizer("get")
		f := finalizersOf(a)
		f.Ask(ctx)
		asked := 0
		ended := make(chan struct{})
		go func() { defer close(ended); f.Run(ctx, func() { asked++ }) }()
		hour := func(granted string) {
			a.change(func(a *authorizer) { a.granted = granted })
			synctest.Sleep(time.Hour)
		}
		hour("get")
		hour("get update")
		hour("get patch")
		a.asked()
		hour("get patch")
		if requests := a.asked(); len(requests) != 0 {
			t.Errorf("nothing is missing, and there are the requests %v", requests)
		}
		cancel()
		<-ended
		if asked != 4*60 {
			t.Errorf("told %d times in four hours", asked)
		}
		underlier, ok := logger.GetSink().(ktesting.Underlier)
		if !ok {
			t.Fatal("the log cannot be read")
		}
		log := underlier.GetBuffer().String()
		for _, line := range []string{"new PersistentVolumes get none", "are changed with the verb update", "was granted"} {
			if n := strings.Count(log, line); n != 1 {
				t.Errorf("%q is logged %d times:\n%s", line, n, log)
			}
		}
		if n := strings.Count(log, `verbs: [patch]}`); n < 2 {
			t.Errorf("the rule is not logged:\n%s", log)
		}
	})
}

// UPDATE changes only the finalizer of the live object, and only if its UID matches.
func TestUpdatePVFinalizer(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change    FinalizerPatch
		conflicts int
		wantErr   error
		conflict  bool
		want      []string // finalizers
		wantPuts  int
	}{
		"it is added":                         {change: addsX, want: []string{"other", "x"}, wantPuts: 1},
		"it is removed":                       {change: FinalizerPatch{PV: "pv", UID: "u", Finalizer: "other", Remove: true}, wantPuts: 1},
		"it is removed already":               {change: FinalizerPatch{PV: "pv", UID: "u", Finalizer: "x", Remove: true}, want: []string{"other"}},
		"of the version that was decided for": {change: FinalizerPatch{PV: "pv", UID: "u", Finalizer: "x", ResourceVersion: "7"}, want: []string{"other", "x"}, wantPuts: 1},
		"not of another version":              {change: FinalizerPatch{PV: "pv", UID: "u", Finalizer: "x", ResourceVersion: "6"}, conflict: true, want: []string{"other"}},
		"not of another one of the name":      {change: FinalizerPatch{PV: "pv", UID: "v", Finalizer: "x"}, wantErr: ErrGone, want: []string{"other"}},
		"a removal from another is done":      {change: FinalizerPatch{PV: "pv", UID: "v", Finalizer: "other", Remove: true}, want: []string{"other"}},
		"a removal of what is gone is done":   {change: FinalizerPatch{PV: "gone", UID: "u", Finalizer: "other", Remove: true}, want: []string{"other"}},
		"an addition to what is gone is not":  {change: FinalizerPatch{PV: "gone", UID: "u", Finalizer: "x"}, wantErr: ErrGone, want: []string{"other"}},
		"a conflict is tried again":           {change: addsX, conflicts: 2, want: []string{"other", "x"}, wantPuts: 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAuthorizer("get update")
			puts := refuse(&a.Fake, "update", tc.conflicts, conflict)
			err := finalizersOf(a).Write(t.Context(), a, tc.change)
			if apierrors.IsConflict(err) != tc.conflict || (!tc.conflict && !errors.Is(err, tc.wantErr)) {
				t.Errorf("error %v", err)
			}
			if got := a.finalizers(t); !slices.Equal(tc.want, got) {
				t.Errorf("finalizers %v, want %v", got, tc.want)
			}
			if *puts != tc.wantPuts {
				t.Errorf("%d updates, want %d", *puts, tc.wantPuts)
			}
		})
	}
}

// A patch for one resource version is not retried after a conflict.
func TestPatchPVFinalizerOfOneVersion(t *testing.T) {
	t.Parallel()
	client := fake.NewClientset(&corev1.PersistentVolume{Name: "pv", UID: "u"})
	var body string
	patches := 0
	client.PrependReactor("patch", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		if patch, ok := action.(clienttesting.PatchAction); ok {
			body = string(patch.GetPatch())
		}
		patches++
		return true, nil, conflict
	})
	err := PatchPVFinalizer(t.Context(), client, FinalizerPatch{PV: "pv", UID: types.UID("u"), Finalizer: "x", ResourceVersion: "7"})
	if !apierrors.IsConflict(err) || patches != 1 {
		t.Errorf("error %v after %d patches", err, patches)
	}
	if !strings.Contains(body, `"resourceVersion":"7"`) {
		t.Errorf("the patch is %s", body)
	}
}

// The argument may belong to a cache and is not changed.
func TestFinalizersAreNotChangedInPlace(t *testing.T) {
	t.Parallel()
	before := append(make([]string, 0, 8), "a", "b", "c")
	added, changed := AddFinalizer(before, "d")
	if want := []string{"a", "b", "c", "d"}; !changed || !slices.Equal(added, want) {
		t.Errorf("added: %v, want %v", added, want)
	}
	if got := before[:4][3]; got != "" {
		t.Errorf("adding wrote %q into the array of the argument", got)
	}
	removed, changed := RemoveFinalizer(before, "b")
	if want := []string{"a", "c"}; !changed || !slices.Equal(removed, want) {
		t.Errorf("removed: %v, want %v", removed, want)
	}
	if want := []string{"a", "b", "c"}; !slices.Equal(before, want) {
		t.Errorf("removing made %v of the argument, want %v", before, want)
	}
	if _, changed := AddFinalizer(before, "a"); changed {
		t.Error("a finalizer was added twice")
	}
	if _, changed := RemoveFinalizer(before, "d"); changed {
		t.Error("removing what is not there is a change")
	}
}

func TestPatchPVFinalizer(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		uid     types.UID
		remove  bool
		times   int
		err     error
		wantErr error
		want    int // patches
	}{
		"it is one request":                            {uid: "u", want: 1},
		"a removal of what is gone is done":            {uid: "u", remove: true, times: 1, err: notFound, want: 1},
		"an addition to what is gone is not":           {uid: "u", times: 1, err: notFound, wantErr: ErrGone, want: 1},
		"a conflict with another one's UID: gone":      {uid: "other", times: 1, err: conflict, wantErr: ErrGone, want: 1},
		"a UID that is invalid: gone":                  {uid: "other", times: 1, err: invalid, wantErr: ErrGone, want: 1},
		"any other thing invalid is an error":          {uid: "u", times: 1, err: invalid, wantErr: invalid, want: 1},
		"a removal from another one of that name":      {uid: "other", remove: true, times: 1, err: conflict, want: 1},
		"a conflict with other writers is tried again": {uid: "u", times: 2, err: conflict, want: 3},
		"a refusal is an error":                        {uid: "u", remove: true, times: 1, err: forbidden, wantErr: forbidden, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client := fake.NewClientset(&corev1.PersistentVolume{Name: "pv", UID: "u"})
			patches := refuse(&client.Fake, "patch", tc.times, tc.err)
			err := PatchPVFinalizer(t.Context(), client, FinalizerPatch{PV: "pv", UID: tc.uid, Finalizer: "x", Remove: tc.remove})
			if !errors.Is(err, tc.wantErr) {
				t.Errorf("error %v, want %v", err, tc.wantErr)
			}
			if *patches != tc.want {
				t.Errorf("%d patches, want %d", *patches, tc.want)
			}
		})
	}
}
