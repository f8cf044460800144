package memdriver_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// requestIn returns a request that allows the zones and prefers them in their order.
func requestIn(name string, zones ...string) *csi.CreateVolumeRequest {
	var list []*csi.Topology
	for _, value := range zones {
		list = append(list, &csi.Topology{Segments: map[string]string{zone: value}})
	}
	r := request(name)
	r.AccessibilityRequirements = &csi.TopologyRequirement{Requisite: list, Preferred: list}
	return r
}

// cloneIn is requestIn for a clone of the driver's first volume.
func cloneIn(zones ...string) *csi.CreateVolumeRequest {
	r := requestIn("copy", zones...)
	r.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{
		Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: "vol-0001"},
	}}
	return r
}

func TestHabitsOfNamesAndSegments(t *testing.T) {
	t.Parallel()
	type requests []*csi.CreateVolumeRequest
	faster := requestIn("v", "a")
	faster.Parameters = map[string]string{"type": "fast"}
	restored := requestIn("copy", "b")
	restored.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{
		Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: "snap-0002"},
	}}
	// The volume v is in zone a and has a snapshot.
	for name, tc := range map[string]struct {
		habits    memdriver.Habits
		then      requests
		code      codes.Code
		wantZones []string
	}{
		"none: another preference":  {then: requests{requestIn("v", "b", "a")}, wantZones: []string{"a"}},
		"none: a copy":              {then: requests{cloneIn("b")}, wantZones: []string{"a", "b"}},
		"same segment: the same":    {memdriver.Habits{SameSegmentOnly: true}, requests{requestIn("v", "a", "b")}, codes.OK, []string{"a"}},
		"same segment: another":     {memdriver.Habits{SameSegmentOnly: true}, requests{requestIn("v", "b", "a"), faster}, codes.AlreadyExists, []string{"a"}},
		"name only":                 {memdriver.Habits{NameOnly: true}, requests{requestIn("v", "b"), faster}, codes.OK, []string{"a"}},
		"names per segment":         {memdriver.Habits{NamesPerSegment: true}, requests{requestIn("v", "b", "a"), requestIn("v", "a")}, codes.OK, []string{"a", "b"}},
		"a clone beside its source": {memdriver.Habits{CopyBesideSource: true, NamesPerSegment: true}, requests{cloneIn("b"), cloneIn("c")}, codes.OK, []string{"a", "a"}},
		"a restore beside it":       {memdriver.Habits{CopyBesideSource: true}, requests{restored, restored}, codes.OK, []string{"a", "a"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			driver, client, _ := serve(t, memdriver.Config{Habits: tc.habits, Topology: map[string]string{zone: "a"}})
			_, err := client.CreateVolume(t.Context(), requestIn("v", "a"))
			wantCode(t, err, codes.OK)
			_, err = client.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{Name: "s", SourceVolumeId: "vol-0001"})
			wantCode(t, err, codes.OK)
			for _, r := range tc.then {
				_, err := client.CreateVolume(t.Context(), r)
				wantCode(t, err, tc.code)
			}
			var zones []string
			for _, volume := range driver.Volumes() {
				zones = append(zones, volume.Segment[zone])
			}
			if !slices.Equal(zones, tc.wantZones) {
				t.Errorf("volumes in %v, want %v", zones, tc.wantZones)
			}
		})
	}
}

func TestSourceFirstHidesTheCopy(t *testing.T) {
	t.Parallel()
	for habit, want := range map[bool]codes.Code{false: codes.OK, true: codes.NotFound} {
		_, client, _ := serve(t, memdriver.Config{Habits: memdriver.Habits{SourceFirst: habit}})
		for _, r := range []*csi.CreateVolumeRequest{request("v"), cloneIn()} {
			_, err := client.CreateVolume(t.Context(), r)
			wantCode(t, err, codes.OK)
		}
		_, err := client.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: "vol-0001"})
		wantCode(t, err, codes.OK)
		_, err = client.CreateVolume(t.Context(), cloneIn())
		wantCode(t, err, want)
	}
}

func TestVolumesShareTheDirectoryOfAClaimName(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	driver, client, _ := serve(t, memdriver.Config{Dir: dir, Habits: memdriver.Habits{DirectoryParameter: "subDir"}})
	createFor := func(name, claim string) string {
		r := request(name)
		r.Parameters = map[string]string{
			"subDir":                           "${pvc.metadata.namespace}/${pvc.metadata.name}",
			"csi.storage.k8s.io/pvc/namespace": "shop", "csi.storage.k8s.io/pvc/name": claim,
		}
		answer, err := client.CreateVolume(t.Context(), r)
		wantCode(t, err, codes.OK)
		return answer.GetVolume().GetVolumeId()
	}
	old, other := createFor("old", "data"), createFor("other", "logs")
	file := filepath.Join(dir, "volumes", memdriver.Place(old), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	// The second time, the old volume is long gone, and its ID still names the directory.
	for range 2 {
		if id := createFor("new", "data"); id != "share#shop/data#new" {
			t.Errorf("ID %q, want the directory and the name", id)
		}
		if _, err := os.Stat(file); (err == nil) != (len(driver.Volumes()) == 3) {
			t.Errorf("the file: %v; want it as long as the old volume is among %v", err, driver.Volumes())
		}
		_, err := client.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: old})
		wantCode(t, err, codes.OK)
		if left := driver.Volumes(); len(left) != 1 || left[0].ID != other {
			t.Errorf("volumes %v, want only %s", left, other)
		}
	}
}

func TestSlowVolumeOutlivesItsCall(t *testing.T) {
	t.Parallel()
	for _, lock := range []bool{false, true} {
		driver, client, _ := serve(t, memdriver.Config{Habits: memdriver.Habits{MakingTime: time.Hour, LockWhileMaking: lock}})
		_, err := client.CreateVolume(endWhen(t, driver, worked), request("v"))
		wantCode(t, err, codes.Canceled)
		if lock {
			_, err = client.CreateVolume(t.Context(), request("v"))
			wantCode(t, err, codes.Aborted)
		}

		client = restart(t, driver)
		driver.ForgetCalls()
		waiting := endWhen(t, driver, worked)
		go func() {
			<-waiting.Done()
			driver.Change(func(cfg *memdriver.Config) { cfg.Habits.MakingTime = 0 })
		}()
		answer, err := client.CreateVolume(t.Context(), request("v"))
		wantCode(t, err, codes.OK)
		if waiting.Err() == nil || answer.GetVolume().GetVolumeId() != "vol-0001" {
			t.Errorf("answer %v, want the first volume, and only when it is made", answer)
		}
	}
}

func TestControllerOnlyWithTopology(t *testing.T) {
	t.Parallel()
	_, client, conn := serve(t, memdriver.Config{Habits: memdriver.Habits{AlwaysTopology: true, ControllerOnly: true}})
	plugin, err := csi.NewIdentityClient(conn).GetPluginCapabilities(t.Context(), &csi.GetPluginCapabilitiesRequest{})
	wantCode(t, err, codes.OK)
	if !slices.ContainsFunc(plugin.GetCapabilities(), func(c *csi.PluginCapability) bool {
		return c.GetService().GetType() == csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS
	}) {
		t.Errorf("capabilities %v, want topology", plugin)
	}
	_, err = csi.NewNodeClient(conn).NodeGetInfo(t.Context(), &csi.NodeGetInfoRequest{})
	wantCode(t, err, codes.Unimplemented)
	answer, err := client.CreateVolume(t.Context(), request("v"))
	wantCode(t, err, codes.OK)
	if got := answer.GetVolume().GetAccessibleTopology(); got != nil {
		t.Errorf("the volume has the topology %v, want none", got)
	}
}
