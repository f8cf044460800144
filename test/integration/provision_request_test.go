package integration

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// A request that is smaller than its source fails with an error that names both sizes, or is increased with the flag.
func TestRequestSmallerThanItsSource(t *testing.T) {
	t.Parallel()
	for name, grow := range map[string]bool{"fails": false, "is increased": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newSourceEnvironment(t, memdriver.Config{RoundTo: 1 << 30})
			g.startProcess(func(cfg *kit.Setup) { cfg.Settings.GrowToSourceSize = grow })
			g.createClaim(g.assignedClaim("src").Size("100Mi"))
			g.waitBound("src")
			g.createSnapshot("snap", "src", "1Gi")
			restored := g.createClaim(g.assignedClaim("restored").Size("100Mi").FromSnapshot("snap"))
			g.createClaim(g.assignedClaim("clone").Size("100Mi").FromClaim("src"))
			if grow {
				for _, name := range []string{"restored", "clone"} {
					if size := g.waitBound(name).Spec.Capacity[corev1.ResourceStorage]; size.Value() != 1<<30 {
						t.Errorf("%s has %s", name, size.String())
					}
				}
				for _, call := range g.driver.Calls("CreateVolume")[1:] {
					if got := call.Create().GetCapacityRange().GetRequiredBytes(); got != 1<<30 {
						t.Errorf("requested %d bytes", got)
					}
				}
			} else {
				g.waitForEvent(g.ns, restored.UID, "ProvisioningFailed", "104857600", "1073741824", "snap")
				g.waitBound("clone") // the claim of its source requests the same size
			}
			for _, name := range []string{"restored", "clone", "src"} {
				g.deleteClaim(name)
			}
			g.waitEmpty()
		})
	}
}

// Claims with a volume populator get one event and are not changed, also if the kind of the data source has the name of a
// supported kind in another API group.
func TestClaimsWithPopulators(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	l := g.startProcess(func(cfg *kit.Setup) {
		cfg.Operations.ReadOnly = true
		cfg.Cache = syncedCache{cfg.Cache}
	})
	for name, claim := range map[string]*corev1.PersistentVolumeClaim{
		"recipe":  g.createClaim(g.assignedClaim("recipe").From("example.com", "Recipe", "r")),
		"foreign": g.createClaim(g.assignedClaim("foreign").From("example.com", wellknown.KindClaim, "c")),
	} {
		g.waitForEvent(g.ns, claim.UID, "Provisioning", "Assuming an external populator will provision the volume")
		g.updateClaim(name, func(claim *corev1.PersistentVolumeClaim) bool { claim.Annotations["a"] = "b"; return true })
	}
	// When a later claim is bound, the controller has seen these.
	g.createClaim(g.assignedClaim("plain"))
	g.waitBound("plain")
	for _, name := range []string{"recipe", "foreign"} {
		events := slices.DeleteFunc(g.eventsOf(g.ns, g.getClaim(name).UID), func(line string) bool { return strings.HasPrefix(line, "ExternalProvisioning") })
		if len(events) != 1 {
			t.Errorf("%s has the events %v", name, events)
		}
		if len(g.getClaim(name).Finalizers) != 1 {
			t.Errorf("%s has finalizers %v", name, g.getClaim(name).Finalizers)
		}
		g.deleteClaim(name)
	}
	if got := g.countCreates(); got != 1 {
		t.Errorf("%d CreateVolume calls, want 1", got)
	}
	if got := l.requests.count(isClaimRequest(http.MethodPut, http.StatusOK)); got != 0 {
		t.Errorf("%d writes of claims", got)
	}
	g.deleteClaim("plain")
	g.waitEmpty()
}

// An attempt reads each object at most once.
func TestSourcesAreReadOnce(t *testing.T) {
	t.Parallel()
	// The process doesn't sweep snapshots, because the sweep also reads those of other tests, which would be counted here.
	g := newDriverEnvironment(t, memdriver.Config{}, withSecret("s"))
	controlplane.Create(t, g.clients.Core.CoreV1().Secrets(g.ns).Create, fixture.Secret(g.ns, "s", map[string]string{"key": "value"}))
	g.createAttributesClass()
	setUp := g.startProcess()
	g.provisionSource("src")
	g.createSnapshot("snap", "src", "1Gi")
	setUp.kill()
	g.createClaim(g.assignedClaim("restored").FromSnapshot("snap").AttributesClass(g.ns))
	release := g.blockCreates(1)
	l := g.startProcess(func(cfg *kit.Setup) {
		cfg.Operations.ReadOnly = true
		cfg.Cache = syncedCache{cfg.Cache}
	})
	g.waitStarted("CreateVolume", 2)
	for resource, most := range map[string]int{
		"/volumesnapshots/snap": 1, "/volumesnapshotcontents/" + g.ns: 1, "/secrets/s": 1, "/volumeattributesclasses/": 1, "/persistentvolumeclaims/restored": 0, "/persistentvolumes/": 0,
	} {
		got := l.requests.count(func(r request) bool { return r.verb == http.MethodGet && strings.Contains(r.path, resource) })
		if got > most {
			t.Errorf("%d GETs of %s, want at most %d", got, resource, most)
		}
	}
	release()
	g.waitBound("restored")
}

// syncedCache is a Cache that always reports that it has caught up.
type syncedCache struct{ lookup.Cache }

func (syncedCache) CaughtUp(cluster.Resource) bool { return true }
