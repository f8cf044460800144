package lookup

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// lateCache is empty until it has caught up. It then has a released PV with a VolumeAttachment.
type lateCache struct {
	laggingCache
	caughtUp atomic.Bool
}

func (c *lateCache) CaughtUp(cluster.Resource) bool { return c.caughtUp.Load() }

func (c *lateCache) PVsByHandle(handle string) []*corev1.PersistentVolume {
	if !c.caughtUp.Load() {
		return nil
	}
	pv := fixture.PV("pv").ProvisionedBy("d").Handle(handle).BoundTo(fixture.Claim("data").UID("uid").Obj())
	return []*corev1.PersistentVolume{pv.Phase(corev1.VolumeReleased).Obj()}
}

func (c *lateCache) PVsOfClaimName(string, types.NamespacedName) []*corev1.PersistentVolume {
	return c.PVsByHandle("h")
}

func (c *lateCache) AttachmentsOf(string) []*storagev1.VolumeAttachment {
	if !c.caughtUp.Load() {
		return nil
	}
	return []*storagev1.VolumeAttachment{{}}
}

// silentServer responds to no request.
type silentServer struct{}

func (silentServer) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestCacheThatCatchesUpReplacesARunningList(t *testing.T) {
	t.Parallel()
	for name, find := range map[string]func(context.Context, *Reader) (bool, error){
		"twins": func(ctx context.Context, r *Reader) (bool, error) {
			twins, err := r.CurrentSharing(ctx, provisioning.BackingVolume{Handle: "h"})
			return len(twins) == 1, err
		},
		"released twins": func(ctx context.Context, r *Reader) (bool, error) {
			twins, err := r.CurrentReleasedSharing(ctx, provisioning.BackingVolume{Handle: "h"})
			return len(twins) == 1, err
		},
		"namesakes": func(ctx context.Context, r *Reader) (bool, error) {
			names, err := r.NamesakeNames(ctx, fixture.Claim("data").Obj())
			return len(names) == 1, err
		},
		"attachments": func(ctx context.Context, r *Reader) (bool, error) {
			err := r.CheckDetachedLive(ctx, fixture.PV("pv").Obj())
			if _, attached := errors.AsType[*AttachedError](err); attached {
				return true, nil
			}
			return false, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cache := &lateCache{}
				r := &Reader{
					Settings: provisioning.Settings{Driver: "d"},
					Client:   kubernetes.NewForConfigOrDie(&rest.Config{Transport: silentServer{}}),
					Cache:    cache,
				}
				short, cancelShort := context.WithTimeout(t.Context(), time.Second)
				defer cancelShort()
				if _, err := find(short, r); err == nil {
					t.Fatal("a failed list is ignored, although the cache hasn't caught up")
				}

				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				time.AfterFunc(time.Second, func() { cache.caughtUp.Store(true) })
				found, err := find(ctx, r)

				if err := errors.Join(err, ctx.Err()); err != nil {
					t.Fatalf("the list hasn't given way to the cache: %v", err)
				}
				if !found {
					t.Error("the object that reached the cache during the list is overlooked")
				}
			})
		})
	}
}
