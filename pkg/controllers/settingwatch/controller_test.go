package settingwatch

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// objects is a Cache that never changes. The test calls the handlers itself.
type objects struct {
	classes []*storagev1.StorageClass
	claims  []*corev1.PersistentVolumeClaim
}

func (objects) Class(string) *storagev1.StorageClass             { return nil }
func (o objects) Classes() []*storagev1.StorageClass             { return o.classes }
func (o objects) UnboundClaims() []*corev1.PersistentVolumeClaim { return o.claims }

func (objects) OnClass(cluster.Handler[*storagev1.StorageClass]) (func() bool, error) {
	return nil, nil
}

func (objects) OnClaimChange(cluster.Handler[*corev1.PersistentVolumeClaim]) (func() bool, error) {
	return nil, nil
}

func TestLeaderTellsEachOfItsObjectsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		classes := fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "72")
		class, foreign := classes.UID("class").Provisioner("d").Obj(), classes.UID("foreign").Provisioner("other").Obj()
		claims := fixture.Claim("c").For("d").Annotation(wellknown.AnnDeleteDelay, "72h")
		elsewhere, claim := claims.UID("elsewhere").SelectedNode("b").Obj(), claims.UID("claim").SelectedNode("a").Obj()
		recorder := record.NewFakeRecorder(10)
		c, err := New(Config{
			Settings: provisioning.Settings{Driver: "d"}, Recorder: recorder, Node: "a", Spread: time.Second,
			Cache: objects{[]*storagev1.StorageClass{class, foreign}, []*corev1.PersistentVolumeClaim{claim, elsewhere}},
		})
		if err != nil {
			t.Fatal(err)
		}
		wantEvents := func(when string, want int) {
			time.Sleep(time.Minute)
			if got := len(recorder.Events); got != want {
				t.Errorf("%s: %d events, want %d", when, got, want)
			}
		}
		c.onClaim(nil, claim)
		wantEvents("as a standby", 0)
		go func() { _ = c.Run(t.Context(), t.Context()) }()
		wantEvents("as the leader", 2)
		c.onClaim(claim, claim)
		c.onClass(class, class)
		wantEvents("after updates", 2)
		c.onClaim(claim, claims.Label(wellknown.AnnRebind, "false").Obj())
		wantEvents("after another mistake", 3)
		c.onClaim(claim, claims.Bound("pv").Obj())
		if _, remembered := c.lastWarning[claim.UID]; remembered {
			t.Error("a bound claim stays in memory")
		}
	})
}

func TestNoMistakeIsCutShort(t *testing.T) {
	t.Parallel()
	mistake := strings.Repeat("x", 400)
	got := summarize(slices.Repeat([]string{mistake}, 5))
	if len(got) > text.MaxEventBytes || strings.Count(got, mistake) != 2 || !strings.Contains(got, "To see 3 more") {
		t.Errorf("got %q", got)
	}
}
