package integration

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	controlplane "github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

// cacheRequests counts the requests of the caches.
type cacheRequests struct {
	next                           http.RoundTripper
	lists, singleKeyReads, refused atomic.Int32
}

func (c *cacheRequests) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := c.next.RoundTrip(r)
	switch query := r.URL.Query(); {
	case utilnet.IsConnectionRefused(err):
		c.refused.Add(1)
	case query.Has("sendInitialEvents"), !query.Has("watch") && query.Get("limit") != "1":
		c.lists.Add(1)
	case err == nil && query.Has("fieldSelector") && r.URL.Path != "/api/v1/persistentvolumeclaims":
		c.singleKeyReads.Add(1)
	}
	return response, err
}

func TestShortOutageNeedsNoListAndLosesNoChange(t *testing.T) {
	t.Parallel()
	for name, onNode := range map[string]bool{"central": false, "node deployment": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			plane := controlplane.Shared(t)
			ns := newNamespace(t, plane.Client())
			relay, err := plane.NewRelay()
			if err = errors.Join(err, relay.Open()); err != nil {
				t.Fatal(err)
			}
			defer relay.Close()
			config, requests := plane.Config(), &cacheRequests{}
			config.Host = relay.URL()
			config.Wrap(func(next http.RoundTripper) http.RoundTripper {
				requests.next = next
				return requests
			})
			i := runInformers(t, cluster.InformersConfig{
				Client: kubernetes.NewForConfigOrDie(config), Driver: ns, Attachments: true, FromWatchCache: onNode,
			})
			eventually(t, "the watches deliver changes", createOneOfEach(t, i, ns, "before"))
			lists := requests.lists.Load()

			relay.Close()
			outage := time.After(2 * time.Second)
			areCached := createOneOfEach(t, i, ns, "during")
			eventually(t, "connections are refused", func() bool { return requests.refused.Load() >= 4 })
			<-outage
			if err := relay.Open(); err != nil {
				t.Fatal(err)
			}

			eventually(t, "the caches have the changes from the outage", areCached)
			if again := requests.lists.Load() - lists; again != 0 {
				t.Errorf("%d new lists, want none", again)
			}
			if reads := requests.singleKeyReads.Load(); reads < 4 {
				t.Errorf("%d caches have checked their version by reading a single key, want all 4", reads)
			}
		})
	}
}

// createOneOfEach creates an object for each cache.
func createOneOfEach(t *testing.T, i *cluster.Informers, ns, suffix string) (areCached func() bool) {
	t.Helper()
	client, name := controlplane.Shared(t).Client(), ns+"-"+suffix
	controlplane.Create(t, client.StorageV1().StorageClasses().Create, fixture.Class(name).Provisioner(ns).Obj())
	controlplane.Create(t, client.CoreV1().PersistentVolumeClaims(ns).Create, fixture.Claim(name).Namespace(ns).Class(name).Obj())
	controlplane.Create(t, client.CoreV1().PersistentVolumes().Create, fixture.PV(name).Class(name).Driver(ns).Obj())
	controlplane.Create(t, client.StorageV1().VolumeAttachments().Create, &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       storagev1.VolumeAttachmentSpec{Attacher: ns, NodeName: "n", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &name}},
	})
	return func() bool {
		return i.Class(name) != nil && i.Claim(ns, name) != nil && i.PV(name) != nil && len(i.AttachmentsOf(name)) == 1
	}
}
