package sources

import (
	"fmt"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// BenchmarkHoldBesideFinishedRestores measures what each restore asks when it ends: whether another
// claim needs the snapshot. Both sizes should take the same time.
func BenchmarkHoldBesideFinishedRestores(b *testing.B) {
	for _, restores := range []int{500, 5000} {
		b.Run(fmt.Sprint("restores=", restores), func(b *testing.B) {
			s := protectorBesideRestores(b, restores)
			for b.Loop() {
				hold, err := s.users.Hold(source.SnapshotKey("default", "golden"), nil)
				if err != nil || hold.Held() {
					b.Fatalf("got %v and %v, want no hold", hold, err)
				}
			}
		})
	}
}

func protectorBesideRestores(b *testing.B, restores int) *Protector {
	b.Helper()
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}

	client := fakeapi.New()
	for i := range restores {
		check(client.Tracker().Add(fixture.Claim(fmt.Sprint("copy-", i)).FromSnapshot("golden").Bound(fmt.Sprint("pv-", i)).Obj()))
	}
	informers, err := cluster.NewInformers(cluster.InformersConfig{Client: client, Driver: "driver.example.com"})
	check(err)
	go informers.Run(b.Context())
	check(informers.WaitForSync(b.Context()))

	parts := &shared.Parts{Reader: &lookup.Reader{Cache: informers}, RetryStart: time.Second, RetryMax: time.Minute}
	s, err := NewProtector(parts, informers, claimstate.New(nil))
	check(err)
	return s
}
