package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	driver = "ours"
	pvName = "pvc-1"
)

// server is an API server with a Pending claim, and the question of a record that was written then.
type server struct {
	fakeapi.Transport
	t        *testing.T
	question Question
	claim    *corev1.PersistentVolumeClaim
	requests int
	// intercept can change a request, or refuse it with an error.
	intercept func(*http.Request) error
}

func newServer(t *testing.T) *server {
	t.Helper()
	s := &server{Transport: fakeapi.NewTransport(), t: t, claim: fixture.Claim("data").UID("1").Obj()}
	s.write(s.Tracker().Add(s.claim))
	now := strconv.Itoa(s.Version())
	s.question = Question{PV: pvName, Claim: types.NamespacedName{Namespace: "default", Name: "data"}, ClaimUID: "1"}
	s.question.Since.PVs, s.question.Since.Claims = now, now
	s.write(nil)
	return s
}

// write follows each write of a story with unrelated ones.
func (s *server) write(err error) {
	for range 20 {
		err = cmp.Or(err, s.Tracker().Add(fixture.Class(fmt.Sprint("class-", s.Version())).Obj()))
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) RoundTrip(raw *http.Request) (*http.Response, error) {
	s.requests++
	var refusal error
	if s.intercept != nil {
		refusal = s.intercept(raw)
	}
	r, err := fakeapi.Parse(raw)
	switch {
	case err != nil:
		return nil, err
	case refusal != nil:
		return r.Refuse(refusal), nil
	}
	return s.Serve(raw.Context(), r, fakeapi.UpToDate{}), nil
}

func (s *server) ask() Answer {
	client := kubernetes.NewForConfigOrDie(&rest.Config{Host: "https://api", Transport: s, QPS: -1})
	reader := Reader{Client: client, Owns: func(pv *corev1.PersistentVolume) bool { return pv.Spec.CSI.Driver == driver }}
	switch existed, err := reader.Existed(s.t.Context(), s.question); {
	case errors.Is(err, ErrLost):
		return Lost
	case err != nil:
		return Pending
	case existed:
		return Existed
	}
	return Never
}

type step = func(*server)

func savePV(s *server)      { s.write(s.Tracker().Add(fixture.PV(pvName).Driver(driver).Obj())) }
func saveOtherPV(s *server) { s.write(s.Tracker().Add(fixture.PV(pvName).Driver("other").Obj())) }
func restart(s *server)     { s.ForgetWatchHistory() }
func compact(s *server)     { s.Compact() }

func removePV(s *server) {
	s.write(s.Tracker().Delete(fakeapi.ResourceOf(&corev1.PersistentVolume{}), "", pvName))
}

func bindTo(name string) step {
	return func(s *server) {
		s.claim.Spec.VolumeName = name
		s.write(s.Tracker().Update(fakeapi.ResourceOf(s.claim), s.claim, "default"))
	}
}

func removeClaim(s *server) {
	s.write(s.Tracker().Delete(fakeapi.ResourceOf(s.claim), "default", "data"))
}

func recreateClaim(s *server) { s.write(s.Tracker().Add(fixture.Claim("data").UID("2").Obj())) }

// refuse answers the requests that have the parameter with an error.
func refuse(parameter string, err error) step {
	return func(s *server) {
		s.intercept = func(r *http.Request) error {
			if r.URL.Query().Has(parameter) {
				return err
			}
			return nil
		}
	}
}

// proxy drops the bookmarks, and gives watches another timeout.
func proxy(seconds string) step {
	return func(s *server) {
		s.intercept = func(r *http.Request) error {
			query := r.URL.Query()
			query.Del("allowWatchBookmarks")
			query.Set("timeoutSeconds", seconds)
			r.URL.RawQuery = query.Encode()
			return nil
		}
	}
}

func TestExisted(t *testing.T) {
	t.Parallel()
	bind := bindTo(pvName)
	forbidden := apierrors.NewForbidden(corev1.Resource("persistentvolumes"), "", errors.New("no"))
	broken := apierrors.NewInternalError(errors.New("broken"))
	slow := func(s *server) { s.intercept = func(*http.Request) error { time.Sleep(slowList); return nil } }
	for name, tc := range map[string]struct {
		story []step
		// want is Pending if the question must be asked again.
		want Answer
	}{
		"the PV came and went":           {[]step{savePV, bind, removeClaim, removePV}, Existed},
		"the PV exists":                  {[]step{removeClaim, savePV}, Existed},
		"there was no PV":                {[]step{removeClaim}, Never},
		"the PV was of another node":     {[]step{saveOtherPV, bind, removeClaim, removePV}, Never},
		"the watch needs no etcd":        {[]step{removeClaim, compact}, Never},
		"a watch without bookmarks":      {[]step{removeClaim, proxy("3")}, Never},
		"a watch that ends early":        {[]step{removeClaim, proxy("1")}, Pending},
		"a watch that doesn't end":       {[]step{removeClaim, proxy("3600")}, Lost},
		"a watch that fails":             {[]step{removeClaim, refuse("watch", broken)}, Pending},
		"a list that fails":              {[]step{removeClaim, refuse("fieldSelector", forbidden)}, Pending},
		"a server whose cache may lag":   {[]step{removeClaim, slow}, Pending},
		"a record from before a restore": {[]step{removeClaim, func(s *server) { s.question.Since.PVs = "9999" }}, Lost},
		"a version that is no number":    {[]step{removeClaim, func(s *server) { s.question.Since.PVs = "a" }}, Lost},

		"etcd: the PVC was bound":             {[]step{savePV, bind, removeClaim, removePV, restart}, Existed},
		"etcd: the PV went before the PVC":    {[]step{savePV, bind, removePV, removeClaim, restart}, Existed},
		"etcd: the PV was not bound yet":      {[]step{savePV, removeClaim, removePV, restart}, Existed},
		"etcd: the PVC was recreated":         {[]step{savePV, bind, removeClaim, recreateClaim, removePV, restart}, Existed},
		"etcd: the PVC was Pending":           {[]step{removeClaim, restart}, Never},
		"etcd: the PVC had another volume":    {[]step{bindTo("other"), removeClaim, restart}, Never},
		"etcd: the PV was of another node":    {[]step{saveOtherPV, bind, removeClaim, removePV, restart}, Never},
		"etcd: the watch is forbidden":        {[]step{removeClaim, refuse("watch", forbidden)}, Never},
		"etcd: only the deletion is left":     {[]step{compact, removeClaim, restart}, Never},
		"etcd: only the cache lacks the PVC":  {[]step{restart}, Never},
		"etcd: the deletion is compacted":     {[]step{removeClaim, restart, compact}, Lost},
		"etcd: the PVC names the volume":      {[]step{savePV, bind, removePV, restart}, Lost},
		"etcd: a list fails":                  {[]step{removeClaim, restart, refuse("resourceVersionMatch", broken)}, Pending},
		"etcd: a list is refused":             {[]step{removeClaim, restart, refuse("resourceVersionMatch", forbidden)}, Lost},
		"etcd: the record has no PVC version": {[]step{removeClaim, restart, func(s *server) { s.question.Since.Claims = "" }}, Lost},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newServer(t)
				for _, step := range tc.story {
					step(s)
				}
				if got := s.ask(); got != tc.want {
					t.Errorf("answer %d, want %d", got, tc.want)
				}
				if s.requests > 11 { // A bisection of about a hundred versions takes seven.
					t.Errorf("%d requests", s.requests)
				}
			})
		})
	}
}

func TestInquirerLimitsItsQuestionsAndTheirTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const questions = 3 * maxConcurrent
		running, answered, notices := make(chan struct{}, questions), make(chan struct{}, questions), make(chan error, questions)
		i := NewInquirer(func(ctx context.Context, _ Question) (bool, error) {
			running <- struct{}{}
			<-ctx.Done()
			return false, ctx.Err()
		})
		quiet := klog.NewContext(t.Context(), klog.Logger{})
		askAll := func(want Answer) {
			for n := range questions {
				got := i.Ask(quiet, Question{PV: fmt.Sprint(n)}, func() { answered <- struct{}{} }, func(err error) { notices <- err })
				if got != want {
					t.Fatalf("answer %d, want %d", got, want)
				}
			}
		}

		askAll(Pending)
		synctest.Sleep(noticeAfter)
		askAll(Pending)
		if len(running) != maxConcurrent || len(notices) != maxConcurrent {
			t.Errorf("%d questions are running with %d notices, want %d", len(running), len(notices), maxConcurrent)
		}
		synctest.Sleep(giveUpAfter - noticeAfter)
		askAll(Lost)
		if len(answered) != questions || len(i.answers) > 0 {
			t.Errorf("%d questions were answered, and %d answers are kept", len(answered), len(i.answers))
		}
	})
}

func TestFailedSearchInEtcdIsRepeatedAFewTimes(t *testing.T) {
	t.Parallel()
	for failures, want := range map[int]Answer{maxSearches - 1: Never, maxSearches: Lost} {
		synctest.Test(t, func(t *testing.T) {
			tries := 0
			i := NewInquirer(func(context.Context, Question) (bool, error) {
				if tries++; tries <= failures {
					return false, errSearchFailed
				}
				return false, nil
			})
			ask := func() Answer {
				return i.Ask(klog.NewContext(t.Context(), klog.Logger{}), Question{}, func() {}, func(error) {})
			}
			ask()
			synctest.Sleep(time.Minute)
			if got := ask(); got != want {
				t.Errorf("after %d failures, the answer is %d, want %d", failures, got, want)
			}
		})
	}
}
