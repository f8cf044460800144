package integration

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const pingPath = "/livez/ping"

// cacheRequests counts the requests of the caches.
type cacheRequests struct {
	next                           http.RoundTripper
	lists, singleKeyReads, refused atomic.Int32
}

func (c *cacheRequests) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := c.next.RoundTrip(r)
	switch query := r.URL.Query(); {
	case r.URL.Path == pingPath:
	case utilnet.IsConnectionRefused(err):
		c.refused.Add(1)
	case query.Has("sendInitialEvents"), !query.Has("watch") && query.Get("limit") != "1":
		c.lists.Add(1)
	case err == nil && query.Has("fieldSelector") && r.URL.Path != "/api/v1/persistentvolumeclaims":
		c.singleKeyReads.Add(1)
	}
	return response, err
}

// lateReader is the connection of a busy process, which writes to a closed socket before it has read
// that the socket is closed.
type lateReader struct {
	net.Conn
	closed     <-chan struct{}
	markClosed func()
}

func dialLateReader(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	open, markClosed := context.WithCancel(context.WithoutCancel(ctx))
	return &lateReader{Conn: conn, closed: open.Done(), markClosed: markClosed}, nil
}

func (c *lateReader) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		<-c.closed
	}
	return n, err
}

func (c *lateReader) Close() error {
	c.markClosed()
	return c.Conn.Close()
}

func TestShortOutageNeedsNoListAndLosesNoChange(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ onNode, writeFailsFirst bool }{
		"central":                    {},
		"node deployment":            {onNode: true},
		"a write notices the outage": {writeFailsFirst: true},
	} {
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
			if tc.writeFailsFirst {
				config.Dial = dialLateReader
			}
			clients, err := cluster.NewClients(config, cluster.ClientConfig{})
			if err != nil {
				t.Fatal(err)
			}

			// This request opens the connection that all watches then share.
			if err := ping(t.Context(), clients); err != nil {
				t.Fatal(err)
			}
			i := runInformers(t, cluster.InformersConfig{
				Client: clients.Caches, Driver: ns, Attachments: true, FromWatchCache: tc.onNode,
			})
			await.Until(t, "the watches deliver changes", createOneOfEach(t, i, ns, "before"))
			lists := requests.lists.Load()

			relay.Close()
			if tc.writeFailsFirst {
				await.Until(t, "the client drops the connection", func() bool {
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					return utilnet.IsConnectionRefused(ping(ctx, clients))
				})
			}
			outage := time.After(2 * time.Second)
			areCached := createOneOfEach(t, i, ns, "during")
			await.Until(t, "connections are refused", func() bool { return requests.refused.Load() >= 4 })
			<-outage
			if err := relay.Open(); err != nil {
				t.Fatal(err)
			}

			await.Until(t, "the caches have the changes from the outage", areCached)
			if again := requests.lists.Load() - lists; again != 0 {
				t.Errorf("%d new lists, want none", again)
			}
			if reads := requests.singleKeyReads.Load(); reads < 4 {
				t.Errorf("%d caches have checked their version by reading a single key, want all 4", reads)
			}
		})
	}
}

func ping(ctx context.Context, clients *cluster.Clients) error {
	return clients.Caches.CoreV1().RESTClient().Get().AbsPath(pingPath).Do(ctx).Error()
}

// createOneOfEach creates an object for each cache.
func createOneOfEach(t *testing.T, i *cluster.Informers, ns, suffix string) (areCached func() bool) {
	t.Helper()
	client, name := controlplane.Shared(t).Client(), ns+"-"+suffix
	controlplane.Create(t, client.StorageV1().StorageClasses().Create, fixture.Class(name).Provisioner(ns).Obj())
	controlplane.Create(t, client.CoreV1().PersistentVolumeClaims(ns).Create, fixture.Claim(name).Namespace(ns).Class(name).Obj())
	controlplane.Create(t, client.CoreV1().PersistentVolumes().Create, fixture.PV(name).Class(name).Driver(ns).Obj())
	controlplane.Create(t, client.StorageV1().VolumeAttachments().Create, &storagev1.VolumeAttachment{
		Name: name,
		Spec: storagev1.VolumeAttachmentSpec{Attacher: ns, NodeName: "n", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &name}},
	})
	return func() bool {
		return i.Class(name) != nil && i.Claim(ns, name) != nil && i.PV(name) != nil && len(i.AttachmentsOf(name)) == 1
	}
}
