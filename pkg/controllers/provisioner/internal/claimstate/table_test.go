package claimstate

import (
	"fmt"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestOldestOrphansAreEvicted(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, tc := range map[string]struct{ old, young, evicted int }{
		"few old ones":                    {old: ManyOrphans},
		"many young ones":                 {young: maxOrphans},
		"old ones beyond the first limit": {old: ManyOrphans + 3, evicted: 3},
		"only the old ones":               {old: 2, young: ManyOrphans + 5, evicted: 2},
		"young ones beyond the second":    {young: maxOrphans + 2, evicted: 2},
	} {
		s := New(func(types.UID) bool { return true })
		// The oldest comes last, as can happen after a takeover.
		for n := range tc.old + tc.young {
			i := (n + 1) % (tc.old + tc.young)
			claim := fixture.Claim("c").UID(fmt.Sprint(i)).Obj()
			op := operationOf(claim)
			op.Progress.OrphanedSince = now.Add(-orphanGrace + time.Duration(i-tc.old+1)*time.Millisecond)
			s.Put(claim.UID, provisioning.Uncertain{Operation: op})
		}

		evicted := s.EvictOrphans(now)
		if len(evicted) != tc.evicted {
			t.Errorf("%s: %d are evicted, want %d", name, len(evicted), tc.evicted)
		}
		for i, claim := range evicted {
			if string(claim) != fmt.Sprint(i) || !s.IsSurplus(claim) {
				t.Errorf("%s: evicted claim %s at position %d, surplus: %t", name, claim, i, s.IsSurplus(claim))
			}
		}
	}
}

func TestIndexesOfVolumesAreEmptiedWithTheStates(t *testing.T) {
	t.Parallel()
	s := New(func(types.UID) bool { return true })
	claim := fixture.Claim("c").UID("uid").Obj()
	open := operationOf(claim)
	open.Plan.Request.Parameters = map[string]string{"server": "nas", "share": "/export", "subDir": "team"}
	open.Progress.OrphanedSince = time.Now()
	pv := fixture.PV("pv").Handle("nas#export#team#pv").Obj()
	pv.Spec.CSI.VolumeAttributes = open.Plan.Request.Parameters
	returned := provisioning.Unsaved{Operation: open, PV: pv, Handle: "h"}

	for _, state := range []provisioning.State{
		provisioning.Beginning{Operation: open}, provisioning.Creating{Operation: open}, returned,
		provisioning.Uncertain{Operation: open}, provisioning.Creating{Operation: open}, returned,
		provisioning.Saved{Claim: claim, PV: "pv"}, nil,
	} {
		s.SetHolder(claim.UID, "other")
		s.Put(claim.UID, state)
	}

	if got, want := fmt.Sprint(s.volumes), fmt.Sprint(claimVolumes{lastRank: s.volumes.lastRank}); got != want || len(s.orphans) > 0 {
		t.Errorf("the indexes have %s, and the orphans are %v", got, s.orphans)
	}
}

func operationOf(claim *corev1.PersistentVolumeClaim) provisioning.Operation {
	request := &csi.CreateVolumeRequest{Name: "pvc-" + string(claim.UID)}
	return provisioning.Operation{Plan: &provisioning.Plan{Claim: claim, Request: request}}
}
