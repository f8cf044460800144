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
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

var (
	errDead     = status.Error(codes.Unavailable, "the process is dead")
	errFailed   = status.Error(codes.Internal, "the request has failed")
	errNoAnswer = status.Error(codes.DeadlineExceeded, "no response has arrived")
)

var shortNames = map[string]string{
	string(pvs):         "pv",
	string(pvcs):        "pvc",
	string(classes):     "class",
	string(attachments): "attachment",
}

// exchange does the work of a request or a call between its two points, as far as the fault lets it.
func (p *process) exchange(name, subject string, work func()) error {
	if p.dead {
		return errDead
	}
	w := p.w
	point := w.number(p, name)
	w.logf("%s sends %s %s", p.pod, cmp.Or(point, name), subject)

	outcome := w.reach("before-", point, p)
	switch {
	case outcome == doneLate:
		w.after(3*time.Second, work)
		return errNoAnswer
	case outcome == failed:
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
	if isRoutine(r) {
		return w.api.Serve(raw.Context(), r, p), nil
	}

	resource := r.Resource.Resource
	name := r.Verb + "-" + cmp.Or(shortNames[resource], strings.TrimSuffix(resource, "s"))
	if p.pod == pluginPod {
		name = pluginPod + "-" + name
	}
	if name == "create-pv" {
		w.noteSave(p, r)
	}

	var response *http.Response
	err = p.exchange(name, r.Name, func() { response = p.serve(raw.Context(), r) })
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

// isRoutine reports whether a request is no point, because it has nothing to do with the story.
func isRoutine(r *fakeapi.Request) bool {
	isReview := strings.HasSuffix(r.Resource.Resource, "reviews")
	return isReview || r.Verb == "watch" || r.Verb == "discover" || r.Name == leaderLease
}

var leaderLease = election.LeaseName(driverName)

func (p *process) serve(ctx context.Context, r *fakeapi.Request) *http.Response {
	resource := r.Resource.Resource
	if p.w.rejectsPVs && r.Verb == "create" && resource == string(pvs) {
		return r.Refuse(apierrors.NewForbidden(r.Resource.GroupResource(), "", errors.New("an admission webhook denied the request")))
	}
	if r.Verb == "get" {
		p.sightings = append(p.sightings, sighting{resource: resource, version: p.w.api.Version()})
	}
	if p.pod == pluginPod && r.Verb == "patch" {
		p.w.handBound[r.Name] = true
	}
	return p.w.api.Serve(ctx, r, p)
}

// Cached needs no lock, because the version is set before the process sends anything.
func (p *process) Cached(current int) int { return cmp.Or(p.cachedVersion, current) }

func (p *process) Await(ctx context.Context, resource string) error {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if thawed := p.frozen[resource]; thawed != nil {
		p.w.unlocked(func() {
			select {
			case <-thawed:
			case <-ctx.Done():
			}
		})
	}
	if p.expired[resource] {
		delete(p.expired, resource)
		return errors.New("too old resource version")
	}
	return ctx.Err()
}

func (p *process) Shown(resource string, version int) {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	p.sightings = append(p.sightings, sighting{resource: resource, version: version, delivered: time.Now()})
}

// sighting says that a read or a watch could have told a process about a resource at some version.
type sighting struct {
	resource  string
	version   int
	delivered time.Time // It is zero for a read.
}

// knowledge has, for each resource, the latest version that a process has read or been shown.
type knowledge map[string]int

// knowledge leaves out what a watch delivers at this very instant, which may not be in the cache yet.
func (p *process) knowledge() knowledge {
	known := knowledge{}
	for _, s := range p.sightings {
		if s.delivered.Before(time.Now()) {
			known[s.resource] = max(known[s.resource], s.version)
		}
	}
	return known
}
