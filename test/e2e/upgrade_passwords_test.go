package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// Each release finishes the record of the other one. One PVC is deleted, so only its record leads to its volume.
func TestUpgradeAndDowngradeWithAMountPassword(t *testing.T) {
	t.Parallel()
	const option, shortened = "username=u,password=hunter2", "username=u,password="
	earlier := earlierRelease(t, lastRelease)
	startEarlier := func(s *environment) *sidecar.Sidecar {
		o := s.inOnePod(briefCalls)
		o.Binary = earlier
		return sidecar.Start(s.t, o)
	}
	startThis := func(s *environment) *sidecar.Sidecar { return sidecar.Start(s.t, s.inOnePod(briefCalls)) }

	for name, tc := range map[string]struct {
		first, second    func(*environment) *sidecar.Sidecar
		leaseHasPassword bool
		wantInRepeat     string
		// wantReported counts the volumes that stay, because memdriver refuses a repeat with other mount flags.
		wantReported int
	}{
		"upgrade":   {startEarlier, startThis, true, option, 0},
		"restart":   {startThis, startThis, false, option, 0},
		"downgrade": {startThis, startEarlier, false, shortened, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{})
			first := tc.first(s)
			class := s.Class(t, fixture.Class("smb").MountOptions(option))
			answer := s.Driver.Add(memdriver.FailLate("CreateVolume", codes.Unavailable, 0))
			orphan := s.Claim(t, fixture.Claim("orphan").Class(class))
			s.Claim(t, fixture.Claim("data").Class(class))
			await.Eventually(t, "the volumes and their records exist", func(context.Context) (bool, error) {
				return len(s.Driver.Volumes()) == 2 && s.countRecords() == 2, nil
			})
			first.Kill()
			if got := s.leasesContain("hunter2"); got != tc.leaseHasPassword {
				t.Errorf("a Lease has the password: %t, want %t", got, tc.leaseHasPassword)
			}

			s.DeleteClaim(t, "orphan")
			answer()
			second := tc.second(s)
			_, pv := s.Bound(t, "data")
			if diff := cmp.Diff([]string{option}, pv.Spec.MountOptions); diff != "" {
				t.Errorf("mount options of the PV (-want +got):\n%s", diff)
			}
			s.DeleteClaim(t, "data")
			await.Eventually(t, "the operations and deletions have ended", func(context.Context) (bool, error) {
				return len(s.Driver.Volumes()) == tc.wantReported && s.countRecords() == 0, nil
			})
			if tc.wantReported > 0 {
				await.Eventually(t, "the volume is reported", func(context.Context) (bool, error) {
					return strings.Contains(second.Log(), "Look for a volume in the storage system"), nil
				})
			}

			isOfOtherClaim := func(call memdriver.Call) bool { return call.Key != "pvc-"+string(orphan.UID) }
			calls := slices.DeleteFunc(s.Driver.Calls("CreateVolume"), isOfOtherClaim)
			repeat := calls[len(calls)-1].Request.(*csi.CreateVolumeRequest)
			if diff := cmp.Diff([]string{tc.wantInRepeat}, repeat.GetVolumeCapabilities()[0].GetMount().GetMountFlags()); diff != "" {
				t.Errorf("mount flags of the orphan's last call (-want +got):\n%s", diff)
			}
		})
	}
}
