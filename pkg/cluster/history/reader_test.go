package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/replay"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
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
	// intercepts can change a request, or refuse it with an error.
	intercepts []func(*http.Request) error
	// silentFor, if set, is how long a watch stays open without showing anything.
	silentFor time.Duration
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
	for _, intercept := range s.intercepts {
		refusal = cmp.Or(refusal, intercept(raw))
	}
	r, err := fakeapi.Parse(raw)
	switch {
	case err != nil:
		return nil, err
	case refusal != nil:
		return r.Refuse(refusal), nil
	case s.silentFor > 0 && raw.URL.Query().Has("watch"):
		body, writer := io.Pipe()
		time.AfterFunc(s.silentFor, func() { writer.Close() })
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}}, Body: body}, nil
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

func dropVersions(s *server)     { s.question.Since = provisioning.Versions{} }
func dropClaimVersion(s *server) { s.question.Since.Claims = "" }

// lag makes watches end on time, without their events. stall makes them end too late to prove anything.
func lag(s *server)   { s.silentFor = replay.BookmarkTimeout }
func stall(s *server) { s.silentFor = time.Minute }

func intercept(f func(*http.Request) error) step {
	return func(s *server) { s.intercepts = append(s.intercepts, f) }
}

// refuse answers the requests that have the parameter with an error.
func refuse(parameter string, err error) step {
	return intercept(func(r *http.Request) error {
		if r.URL.Query().Has(parameter) {
			return err
		}
		return nil
	})
}

// delay holds back the requests that have the parameter.
func delay(parameter string, d time.Duration) step {
	return intercept(func(r *http.Request) error {
		if r.URL.Query().Has(parameter) {
			time.Sleep(d)
		}
		return r.Context().Err()
	})
}

// proxy drops the bookmarks, and gives watches another timeout.
func proxy(seconds string) step {
	return intercept(func(r *http.Request) error {
		query := r.URL.Query()
		query.Del("allowWatchBookmarks")
		query.Set("timeoutSeconds", seconds)
		r.URL.RawQuery = query.Encode()
		return nil
	})
}

func TestExisted(t *testing.T) {
	t.Parallel()
	bind := bindTo(pvName)
	forbidden := apierrors.NewForbidden(corev1.Resource("persistentvolumes"), "", errors.New("no"))
	broken := apierrors.NewInternalError(errors.New("broken"))
	slow := delay("fieldSelector", replay.SlowList)
	refuseSearch := refuse("resourceVersionMatch", forbidden)
	refuseClaims := intercept(func(r *http.Request) error {
		if strings.HasSuffix(r.URL.Path, "claims") {
			return forbidden
		}
		return nil
	})
	for name, tc := range map[string]struct {
		story []step
		// want is Pending if the question must be asked again.
		want Answer
	}{
		"the PV came and went":              {[]step{savePV, bind, removeClaim, removePV}, Existed},
		"the PV was never bound":            {[]step{bindTo("other"), savePV, removePV}, Existed},
		"the PV exists":                     {[]step{removeClaim, savePV}, Existed},
		"there was no PV":                   {[]step{removeClaim}, Never},
		"the PV was of another node":        {[]step{saveOtherPV, bind, removeClaim, removePV}, Never},
		"another node's PV exists":          {[]step{saveOtherPV, bind, restart}, Never},
		"another node's PV came after it":   {[]step{savePV, removePV, saveOtherPV, bind}, Existed},
		"the watch needs no etcd":           {[]step{removeClaim, compact}, Never},
		"a watch that begins late":          {[]step{removeClaim, compact, delay("watch", 12*time.Second)}, Never},
		"a watch without bookmarks":         {[]step{removeClaim, proxy("3")}, Never},
		"a watch that ends early":           {[]step{removeClaim, proxy("1")}, Pending},
		"a watch that doesn't end":          {[]step{removeClaim, proxy("3600")}, Never},
		"a watch that fails":                {[]step{removeClaim, refuse("watch", broken)}, Pending},
		"a list that fails":                 {[]step{removeClaim, refuse("fieldSelector", forbidden)}, Pending},
		"a list that takes almost too long": {[]step{removeClaim, delay("fieldSelector", replay.ListLimit-time.Second)}, Never},
		"a server whose cache may lag":      {[]step{removeClaim, slow}, Never},
		"a record without versions":         {[]step{removeClaim, dropVersions}, Lost},
		"a record from before a restore":    {[]step{removeClaim, func(s *server) { s.question.Since.PVs = "9999" }}, Lost},
		"a version that is no number":       {[]step{removeClaim, func(s *server) { s.question.Since.PVs = "a" }}, Lost},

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
		"etcd: a list is refused":             {[]step{removeClaim, restart, refuseSearch}, Lost},
		"etcd: the record has no PVC version": {[]step{removeClaim, restart, dropClaimVersion}, Lost},

		"on time: etcd shows the PV":             {[]step{savePV, bind, removeClaim, removePV, lag}, Existed},
		"on time: the deletion is compacted":     {[]step{removeClaim, compact, lag}, Never},
		"on time: the search is refused":         {[]step{removeClaim, refuseSearch, lag}, Never},
		"on time: the record has no PVC version": {[]step{removeClaim, dropClaimVersion, lag}, Never},
		"on time: the PVC names the volume":      {[]step{savePV, bind, removePV, lag}, Lost},
		"on time: the PVC can't be read":         {[]step{savePV, bind, removePV, refuseClaims, lag}, Lost},
		"on time: a slow list, and etcd tells":   {[]step{removeClaim, slow, lag}, Never},
		"on time: a slow list, and no trace":     {[]step{removeClaim, compact, slow, lag}, Pending},
		"unproven: etcd shows the PV":            {[]step{savePV, bind, removeClaim, removePV, stall}, Existed},
		"unproven: the deletion is compacted":    {[]step{removeClaim, compact, stall}, Lost},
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
