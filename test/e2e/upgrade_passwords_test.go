package e2e

import (
	"context"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// Each release finishes the record of the other one. Its PVC is deleted, so only the record leads to the volume.
func TestUpgradeAndDowngradeWithAMountPassword(t *testing.T) {
	t.Parallel()
	const option, shortened = "username=u,password=hunter2", "username=u,password="
	earlier := earlierRelease(t, lastRelease)
	startEarlier := func(s *environment) (kill func()) {
		o := s.inOnePod(briefCalls)
		o.Binary = earlier
		return sidecar.Start(s.t, o).Kill
	}
	startThis := func(s *environment) (kill func()) { return sidecar.Start(s.t, s.inOnePod(briefCalls)).Kill }

	for name, tc := range map[string]struct {
		first, second    func(*environment) (kill func())
		leaseHasPassword bool
		wantInRepeat     string
	}{
		"upgrade":   {startEarlier, startThis, true, option},
		"restart":   {startThis, startThis, false, option},
		"downgrade": {startThis, startEarlier, false, shortened},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{})
			kill := tc.first(s)
			class := s.Class(t, fixture.Class("smb").MountOptions(option))
			answer := s.Driver.Add(memdriver.FailLate("CreateVolume", codes.Unavailable, 0))
			s.Claim(t, fixture.Claim("orphan").Class(class))
			s.Claim(t, fixture.Claim("data").Class(class))
			await.Eventually(t, "the volumes and their records exist", func(context.Context) (bool, error) {
				return len(s.Driver.Volumes()) == 2 && s.countRecords() == 2, nil
			})
			kill()
			if got := s.leasesContain("hunter2"); got != tc.leaseHasPassword {
				t.Errorf("a Lease has the password: %t, want %t", got, tc.leaseHasPassword)
			}

			s.DeleteClaim(t, "orphan")
			answer()
			tc.second(s)
			_, pv := s.Bound(t, "data")
			if diff := cmp.Diff([]string{option}, pv.Spec.MountOptions); diff != "" {
				t.Errorf("mount options of the PV (-want +got):\n%s", diff)
			}
			s.DeleteClaim(t, "data")
			s.Empty(t)

			calls := s.Driver.Calls("CreateVolume")
			repeat := calls[len(calls)-1].Request.(*csi.CreateVolumeRequest)
			if diff := cmp.Diff([]string{tc.wantInRepeat}, repeat.GetVolumeCapabilities()[0].GetMount().GetMountFlags()); diff != "" {
				t.Errorf("mount flags of the last call (-want +got):\n%s", diff)
			}
		})
	}
}
