package sweep

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

var (
	errDead     = status.Error(codes.Unavailable, "the process is dead")
	errFailed   = status.Error(codes.Internal, "the request has failed")
	errNoAnswer = status.Error(codes.DeadlineExceeded, "no response has arrived")
	errRunning  = status.Error(codes.Aborted, "an earlier call is still running")
	errNoSource = status.Error(codes.NotFound, "the source doesn't exist")
	errTypo     = status.Error(codes.InvalidArgument, "a parameter is unknown")

	errWebhook = apierrors.NewForbidden(corev1.Resource(string(pvs)), "", errors.New("an admission webhook denied the request"))
	errPolicy  = apierrors.NewInvalid(schema.GroupKind{Kind: "PersistentVolume"}, "", nil)
)

// shortNames has the resources that the sidecar watches, with their names in points.
var shortNames = map[string]string{
	string(pvs):         "pv",
	string(pvcs):        "pvc",
	string(classes):     "class",
	string(attachments): "attachment",
	string(capacities):  "capacity",
	string(nodes):       "node",
	string(csiNodes):    "csinode",
}

// exchange does the work of a request or a call between its two points, as far as the fault lets it.
func (p *process) exchange(name, subject string, work func()) (err error) {
	if p.dead {
		return errDead
	}
	w := p.w
	defer func() {
		if err != nil {
			w.noteEffect(requestFailed)
		}
	}()
	point := w.number(p, name)
	w.logf("%s sends %s %s", p.pod, cmp.Or(point, name), subject)
	w.sent[name]++
	if p != w.struck && p.pod != pluginPod {
		w.noteEffect(otherProcessWorked)
	}

	outcome := w.reach("before-", point, p)
	switch {
	case outcome == doneLate:
		w.after(3*time.Second, work)
		return errNoAnswer
	case outcome == failed && w.story.failureLasts:
		w.failingRequest = name + subject
		return errFailed
	case outcome == failed, w.failingRequest == name+subject:
		return errFailed
	case p.dead:
		return errDead
	}

	work()
	if w.reach("after-", point, p) == responseLost || p.dead {
		return errNoAnswer
	}
	return nil
}

func (p *process) RoundTrip(raw *http.Request) (*http.Response, error) {
	r, err := fakeapi.Parse(raw)
	if err := cmp.Or(err, raw.Context().Err()); err != nil {
		return nil, err
	}
	w := p.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.dead {
		return nil, errDead
	}
	// A streaming list is always up to date, so only an API server without them serves every list stale.
	if p.cachedVersion != 0 && r.IsStreamingList() {
		return r.Refuse(apierrors.NewBadRequest("streaming lists are turned off")), nil
	}
	if isRoutine(r) {
		return w.api.Serve(raw.Context(), r, p), nil
	}

	resource := r.Resource.Resource
	name := r.Verb + "-" + cmp.Or(shortNames[resource], strings.TrimSuffix(resource, "s"))
	if p.pod == pluginPod {
		name = pluginPod + "-" + name
	}
	w.noteRequest(p, name, r)

	var response *http.Response
	serve := func() { response = p.serve(raw.Context(), r) }
	work := serve
	if name == "delete-pv" || name == "patch-pv" || name == "update-pv" {
		known := p.knowledge()
		work = func() { w.checkRemoval(r.Name, known, serve) }
	}
	err = p.exchange(name, r.Name, work)
	switch {
	case errors.Is(err, errFailed):
		return r.Refuse(apierrors.NewInternalError(err)), nil
	case err != nil:
		return nil, err
	case raw.Context().Err() != nil:
		return nil, raw.Context().Err()
	}
	return response, nil
}

// noteRequest shows the judges a request at the moment when it is sent.
func (w *world) noteRequest(p *process, name string, r *fakeapi.Request) {
	switch name {
	case "create-pv":
		w.noteSave(p, r)
	case "update-pvc", "update-volumesnapshot":
		w.noteSourceUpdate(p, r)
	}
}

// isRoutine reports whether a request is no point, because it has nothing to do with the story.
func isRoutine(r *fakeapi.Request) bool {
	isReview := strings.HasSuffix(r.Resource.Resource, "reviews")
	return isReview || r.Verb == "watch" || r.Verb == "discover" || r.Name == leaderLease
}

var leaderLease = election.LeaseName(driverName)

func (p *process) serve(ctx context.Context, r *fakeapi.Request) *http.Response {
	resource := r.Resource.Resource
	if p.w.rejectsPVs != nil && r.Verb == "create" && resource == string(pvs) {
		return r.Refuse(p.w.rejectsPVs)
	}
	if r.Verb == "get" {
		p.reads[resource] = reading{version: p.w.api.Version(), at: time.Now()}
	}
	if p.pod == pluginPod && r.Verb == "patch" {
		p.w.handBound[r.Name] = true
	}
	return p.w.api.Serve(ctx, r, p)
}
