package explain

import (
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// record returns the requests of later commands, each as its path with the query.
func (s *scene) record() *[]string {
	var uris []string
	s.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
		uris = append(uris, r.URL.RequestURI())
		return false
	}
	return &uris
}

func countContaining(uris []string, part string) int {
	return len(slices.DeleteFunc(slices.Clone(uris), func(uri string) bool { return !strings.Contains(uri, part) }))
}

// forbid refuses all requests for the resources.
func (s *scene) forbid(resources ...string) {
	s.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		isForbidden := slices.Contains(resources, resourcePath.ReplaceAllString(r.URL.Path, "$2"))
		if isForbidden {
			w.WriteHeader(http.StatusForbidden)
		}
		return isForbidden
	}
}

func failingScene() *scene {
	s := newScene()
	unbound(s)
	driverFails(s)
	return s
}

func TestEachListIsReadOnce(t *testing.T) {
	t.Parallel()
	for args, drivers := range map[string]int{"shop/data": 1, "pod/app -n shop": 1, "-A": 2} {
		s := failingScene()
		put(s, "storageclasses", fixture.Class("other").Provisioner("other.example.com").Obj())
		put(s, "persistentvolumeclaims", shopClaim("other").Class("other").For("other.example.com").Obj())
		uris := s.record()
		s.run(t, NewCommand, args).expect(t, "invalid parameter")

		for _, list := range []string{"/persistentvolumes?", "/persistentvolumeclaims?", "/volumeattachments?"} {
			if n := countContaining(*uris, list); n != 1 {
				t.Errorf("%s: %d requests for %s, want 1", args, n, list)
			}
		}
		// A Lease is judged as of its request, so no driver gets the Leases that were read for another.
		if n := countContaining(*uris, "/leases?labelSelector"); n != drivers {
			t.Errorf("%s: %d lists of operations, want %d", args, n, drivers)
		}
	}
}

func TestWaitingObjectsShareTheirRequests(t *testing.T) {
	t.Parallel()
	requestsFor := func(n int) int64 {
		s := newScene()
		s.class.Parameters = map[string]string{
			"csi.storage.k8s.io/provisioner-secret-name": "key", "csi.storage.k8s.io/provisioner-secret-namespace": "storage",
		}
		for i := range n {
			name := fmt.Sprint("gone-", i)
			put(s, "persistentvolumeclaims", shopClaim(fmt.Sprint("new-", i)).Obj())
			pv := fixture.PV(name).UID(name).Class("fast").ProvisionedBy(driverName).BoundTo(shopClaim(name).Obj())
			put(s, "persistentvolumes", pv.Phase(corev1.VolumeReleased).Obj())
			s.event("PersistentVolume", name, "VolumeFailedDelete", "the array is busy")
		}
		r := s.run(t, NewCommand, "-A")
		r.expect(t, "gone-1 .*the array is busy")
		r.expect(t, "new-1 .*secret storage/key does not exist")
		return r.requests
	}
	if few, many := requestsFor(2), requestsFor(20); many > few {
		t.Errorf("%d requests for 20 PVCs and PVs, and %d for two", many, few)
	}
}

// The PVC is bound right after the PVs are listed. If it were read later, it would seem to lack its PV.
func TestClaimIsReadBeforeThePVs(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"shop/data", "pod/app -n shop", "-A"} {
		s := newScene()
		bound := s.claim.DeepCopy()
		unbound(s)
		driverFails(s)
		hasListedPVs := false
		s.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if path.Base(r.URL.Path) != "persistentvolumes" || hasListedPVs {
				return false
			}
			hasListedPVs = true
			s.ServeHTTP(w, r)
			*s.claim = *bound
			put(s, "persistentvolumes", s.pv)
			return true
		}
		s.run(t, NewCommand, args).expect(t, "failing:? +invalid parameter")
	}
}

func TestListThatWasNotNeededIsNotUnknown(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"shop/data", "pod/app -n shop", "-A"} {
		s := failingScene()
		s.forbid("volumeattachments", "csinodes")
		r := s.run(t, NewCommand, args)
		r.expect(t, "invalid parameter")
		if strings.Contains(r.page, "insufficient permissions") {
			t.Errorf("%s names a list that the answer doesn't need", args)
		}

		// This answer needs the attachments, which were read ahead.
		s = newScene()
		attachFails(s)
		s.forbid("volumeattachments")
		s.run(t, NewCommand, args).expect(t, "insufficient permissions to list all volumeattachments")
	}
}

// The limits are the requests of the last release.
func TestTenantSendsFewRequests(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		args           string
		canReadClasses bool
		limit          int64
	}{
		{"shop/data", false, 10},
		{"shop/missing", false, 11},
		{"pod/app -n shop", false, 15},
		{"shop/data", true, 29},
		{"shop/missing", true, 11},
		{"pod/app -n shop", true, 34},
	} {
		s := failingScene()
		s.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
			if tc.canReadClasses && path.Base(r.URL.Path) == "storageclasses" {
				r.Header.Del("Impersonate-User")
			}
			return false
		}
		r := s.run(t, NewCommand, tc.args+" --as=tenant")
		r.expect(t, "invalid parameter|PVC shop/missing")
		if r.requests > tc.limit {
			t.Errorf("%+v: %d requests", tc, r.requests)
		}
	}
}

// The caches read small pages and keep little of each object, unlike the lists that they could share.
func TestSidecarsContainerReadsSmallPages(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"shop/data", "pod/app -n shop", "-A"} {
		s := newScene()
		attachFails(s)
		s.isBesideSidecar = true
		uris := s.record()
		s.run(t, NewCommand, args+" --driver="+driverName).expect(t, "no free slot")

		for _, uri := range *uris {
			isLarge := strings.Contains(uri, "/v1/persistentvolumeclaims?") || strings.Contains(uri, "/v1/pods?") ||
				strings.Contains(uri, "/volumeattachments?")
			if isLarge && !strings.HasSuffix(uri, "limit=500") {
				t.Errorf("%s has sent %s", args, uri)
			}
		}
	}
}

// The sidecar doesn't trust its cache with the volumes of earlier PVCs, and neither does explain.
func TestRebindingIsConfirmedByARead(t *testing.T) {
	t.Parallel()
	s := newScene()
	unbound(s)
	s.class.Annotations = map[string]string{wellknown.AnnDeleteDelay: "72h", wellknown.AnnRebind: "always"}
	s.pv.Spec.ClaimRef.UID = "earlier"
	s.pv.Status.Phase = corev1.VolumeReleased
	put(s, "persistentvolumes", s.pv)
	uris := s.record()
	s.run(t, NewCommand, "shop/data").expect(t, "It gets PersistentVolume pv-data")
	if countContaining(*uris, "/persistentvolumes/pv-data") == 0 {
		t.Errorf("the PV was taken from the shared list: %q", *uris)
	}
}
