package e2e

import (
	"context"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// stuckWatches stalls the watches with which a sidecar caches PVs and VolumeAttachments.
type stuckWatches struct {
	stalled atomic.Bool
	// bookmarks lets the short watches of a new leader through. The lists then wait for those, so that
	// a wrong conclusion from a bookmark has its effect.
	bookmarks    bool
	shortWatches atomic.Int32
}

func isAboutVolumes(r *http.Request) bool {
	resource := path.Base(r.URL.Path)
	return resource == "persistentvolumes" || resource == "volumeattachments"
}

// waiveCheck refuses the watch with which a sidecar checks its caches before a late deletion. The sidecar
// then goes on without that check, as with a Role that lacks the verb, so only live reads protect a volume.
func waiveCheck(w http.ResponseWriter, r *http.Request) (answered bool) {
	if shortTimeoutOf(r) != time.Second {
		return false
	}
	apiproxy.Fail(w, http.StatusForbidden, metav1.StatusReasonForbidden)
	return true
}

func (s *stuckWatches) letsThrough(r *http.Request) bool {
	return s.bookmarks && r.URL.Query().Get("timeoutSeconds") == "3"
}

func (s *stuckWatches) serve(w http.ResponseWriter, r *http.Request, forward http.Handler) {
	switch {
	case !isAboutVolumes(r):
	case waiveCheck(w, r):
		return
	case s.letsThrough(r):
		s.shortWatches.Add(1)
		defer s.shortWatches.Add(-1)
	case r.URL.Query().Get("limit") == "500":
		haveEnded := func(context.Context) (bool, error) { return s.shortWatches.Load() == 0, nil }
		if await.Poll(r.Context(), await.Patience, haveEnded) != nil {
			return
		}
	}
	forward.ServeHTTP(w, r)
}

func (s *stuckWatches) stall(response *http.Response) error {
	if r := response.Request; isAboutVolumes(r) && r.URL.Query().Has("watch") && !s.letsThrough(r) {
		response.Body = stalledBody{ReadCloser: response.Body, request: r, stalled: &s.stalled}
	}
	return nil
}

// The caches lack a twin and an attachment, and never catch up. Even without a check of its caches,
// the leader must keep those two volumes, and delete a third.
func TestNewLeaderBehindAStuckWatch(t *testing.T) {
	t.Parallel()
	for name, bookmarks := range map[string]bool{"new watches work": true, "new watches are stuck too": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Publish}})
			class := s.defaultClass()
			shared := s.awaitPV(s.createReleased("shared", class, "").Name, "is released", isReleased)
			attached := s.awaitPV(s.createReleased("attached", class, "").Name, "is released", isReleased)
			unused := s.awaitPV(s.createReleased("unused", class, "").Name, "is released", isReleased)
			watches := &stuckWatches{bookmarks: bookmarks}
			s.Kubeconfig = apiproxy.Start(t, s.Kubeconfig, apiproxy.Hooks{Serve: watches.serve, Response: watches.stall})
			takeOver := s.startStandby()

			watches.stalled.Store(true)
			pvs := s.Client.CoreV1().PersistentVolumes()
			twin := fixture.PV(s.Namespace).Driver(s.Driver.Name()).Handle(shared.Spec.CSI.VolumeHandle)
			cluster.Create(t, pvs.Create, twin.Class("none").Policy(corev1.PersistentVolumeReclaimRetain).Obj())
			detach := s.attachVolume(attached.Name)
			defer detach()
			takeOver()

			s.awaitDeleteCallFor(unused)
			await.Eventually(t, "the PV of the shared volume is gone", func(ctx context.Context) (bool, error) {
				_, err := pvs.Get(ctx, shared.Name, metav1.GetOptions{})
				return apierrors.IsNotFound(err), sidecar.IgnoreNotFound(err)
			})
			await.Until(t, "the leader has decided about the attached volume", func() bool {
				return len(s.deletesOf(attached)) > 0 || strings.Contains(s.sidecar.Log(), "is still attached to node")
			})
			for _, pv := range []*corev1.PersistentVolume{shared, attached} {
				if calls := s.deletesOf(pv); len(calls) > 0 {
					t.Errorf("the volume of %s was deleted: %v", pv.Name, calls)
				}
			}
		})
	}
}
