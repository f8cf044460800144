package memdriver_test

import (
	"errors"
	"io/fs"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// share is a driver whose volumes are directories with files.
type share struct {
	*memdriver.Driver
	t      *testing.T
	client csi.ControllerClient
	// parameters are added to those of each request.
	parameters map[string]string
}

// with returns the share for requests with one more parameter.
func (s share) with(key, value string) share {
	parameters := map[string]string{key: value}
	maps.Copy(parameters, s.parameters)
	s.parameters = parameters
	return s
}

func serveShare(t *testing.T, habits memdriver.Habits) share {
	t.Helper()
	habits.DirectoryParameter = "subDir"
	driver, client, _ := serve(t, memdriver.Config{Dir: t.TempDir(), Habits: habits})
	return share{Driver: driver, t: t, client: client}
}

// create asks for a volume in the directory of the claim, as a clone of source unless that is empty.
func (s share) create(name, claim, source string) *csi.Volume {
	s.t.Helper()
	r := request(name)
	r.Parameters = map[string]string{"server": "nas", "subDir": "of-${pvc.metadata.name}", "csi.storage.k8s.io/pvc/name": claim}
	maps.Copy(r.Parameters, s.parameters)
	if source != "" {
		r.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{
			Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: source},
		}}
	}
	answer, err := s.client.CreateVolume(s.t.Context(), r)
	wantCode(s.t, err, codes.OK)
	return answer.GetVolume()
}

func (s share) delete(id string, want codes.Code) {
	s.t.Helper()
	_, err := s.client.DeleteVolume(s.t.Context(), &csi.DeleteVolumeRequest{VolumeId: id})
	wantCode(s.t, err, want)
}

func (s share) write(id, name, text string) {
	s.t.Helper()
	if err := s.WriteFile(id, name, text); err != nil {
		s.t.Fatal(err)
	}
}

// wantFiles compares what read finds for the volume. If want is nil, the directory must be gone.
func (s share) wantFiles(read func(string) (map[string]string, error), id string, want map[string]string) {
	s.t.Helper()
	got, err := read(id)
	if errors.Is(err, fs.ErrNotExist) != (want == nil) || !maps.Equal(got, want) {
		s.t.Errorf("files %v, %v; want %v", got, err, want)
	}
}

func TestAttributesNameTheDirectory(t *testing.T) {
	t.Parallel()
	volume := serveShare(t, memdriver.Habits{DirectoryAttributes: true}).create("v", "data", "")
	want := map[string]string{"name": "v", "server": "nas", "subDir": "of-data"}
	if !maps.Equal(volume.GetVolumeContext(), want) || !strings.Contains(volume.GetVolumeId(), "of-data") {
		t.Errorf("volume %v, want the attributes %v and the directory in the ID", volume, want)
	}
}

func TestHandleHidesTheDirectory(t *testing.T) {
	t.Parallel()
	s := serveShare(t, memdriver.Habits{HandleHidesDirectory: true}).with("ensureUniqueDirectory", "false")
	old, namesake, other := s.create("old", "data", "").GetVolumeId(), s.create("new", "data", "").GetVolumeId(), s.create("other", "logs", "").GetVolumeId()
	if old == namesake || strings.Contains(old, "data") || !strings.Contains(old, "::fsap-") {
		t.Errorf("IDs %s and %s, want two access points that do not tell the directory", old, namesake)
	}
	s.write(old, "file", "text")
	s.wantFiles(s.Files, namesake, map[string]string{"file": "text"})
	s.delete(old, codes.OK)
	s.wantFiles(s.Files, namesake, nil)
	s.wantFiles(s.Files, other, map[string]string{})
}

func TestWhichVolumesShareTheirFiles(t *testing.T) {
	t.Parallel()
	type parameters = map[string]string
	accounts, accessPoints := memdriver.Habits{HandleNamesAccount: true}, memdriver.Habits{HandleHidesDirectory: true}
	reused := parameters{"ensureUniqueDirectory": "false"}
	for name, tc := range map[string]struct {
		habits memdriver.Habits
		// Both volumes have the parameters in both, and the second one also those in second.
		both, second parameters
		firstID      string
		shared       bool
	}{
		"a server under a new name": {memdriver.Habits{}, nil, parameters{"server": "new"}, "share#of-data#first", true},
		"one share of an account":   {accounts, parameters{"csi.storage.k8s.io/pvc/namespace": "ns"}, nil, "group#chosen#of-data##first#ns", true},
		"another account":           {accounts, nil, parameters{"storageAccount": "other"}, "group#chosen#", false},
		"reused access points":      {accessPoints, reused, nil, "fs-0001::fsap-", true},
		"unique access points":      {accessPoints, parameters{"fileSystemId": "fs-7"}, nil, "fs-7::fsap-", false},
		"another base path":         {accessPoints, reused, parameters{"basePath": "/other"}, "fs-0001::fsap-", false},
		"another file system":       {accessPoints, reused, parameters{"fileSystemId": "fs-7"}, "fs-0001::fsap-", false},
		"one parent": {
			memdriver.Habits{ParentParameter: "pool"}, parameters{"subDir": "", "pool": "pools/${pvc.metadata.name}"}, nil, "pools/data/vol-", false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serveShare(t, tc.habits)
			s.parameters = tc.both
			first := s.create("first", "data", "").GetVolumeId()
			if !strings.HasPrefix(first, tc.firstID) {
				t.Errorf("ID %s, want one that begins with %s", first, tc.firstID)
			}
			for key, value := range tc.second {
				s = s.with(key, value)
			}
			second := s.create("second", "data", "").GetVolumeId()
			s.write(second, "file", "text")
			s.delete(first, codes.OK)
			if tc.shared {
				s.wantFiles(s.Files, second, nil)
			} else {
				s.wantFiles(s.Files, second, map[string]string{"file": "text"})
			}
		})
	}
}

func TestCommonAttributes(t *testing.T) {
	t.Parallel()
	volume := serveShare(t, memdriver.Habits{CommonAttributes: map[string]string{"share": "true"}}).create("v", "data", "")
	if want := map[string]string{"name": "v", "share": "true"}; !maps.Equal(volume.GetVolumeContext(), want) {
		t.Errorf("attributes %v, want %v", volume.GetVolumeContext(), want)
	}
}

func TestDeleteKeepsTheDirectoryForTheNextVolume(t *testing.T) {
	t.Parallel()
	s := serveShare(t, memdriver.Habits{DeleteKeepsDirectory: true})
	old := s.create("old", "data", "").GetVolumeId()
	s.write(old, "file", "text")
	s.delete(old, codes.OK)
	s.wantFiles(s.Files, s.create("new", "data", "").GetVolumeId(), map[string]string{"file": "text"})
	if volumes := s.Volumes(); len(volumes) != 1 {
		t.Errorf("volumes %v, want only the new one", volumes)
	}
}

func TestOnlyAVolumeWithTheParameterArchives(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]map[string]string{"archive": {"file": "text"}, "delete": nil} {
		s := serveShare(t, memdriver.Habits{ArchiveParameter: "onDelete"}).with("onDelete", value)
		id := s.create("v", "data", "").GetVolumeId()
		s.write(id, "file", "text")
		s.delete(id, codes.OK)
		s.wantFiles(s.Files, id, nil)
		s.wantFiles(s.ArchivedFiles, id, want)
	}
}

func TestSecondDeleteOfADirectory(t *testing.T) {
	t.Parallel()
	files := map[string]string{"file": "text"}
	for _, fails := range []bool{false, true} {
		s := serveShare(t, memdriver.Habits{ArchiveOnDelete: true, SecondDeleteFails: fails})
		first, second := s.create("first", "data", "").GetVolumeId(), s.create("second", "data", "").GetVolumeId()
		s.write(first, "file", "text")
		s.delete(first, codes.OK)
		s.wantFiles(s.Files, first, nil)
		s.wantFiles(s.ArchivedFiles, first, files)
		if fails {
			s.delete(second, codes.Internal)
			s.wantFiles(s.ArchivedFiles, first, files)
		} else {
			s.delete(second, codes.OK)
			s.wantFiles(s.ArchivedFiles, first, nil)
		}
	}
}

func TestDeletionOutlivesItsCallAndHoldsNoCreateBack(t *testing.T) {
	t.Parallel()
	s := serveShare(t, memdriver.Habits{DeletingTime: time.Hour})
	old := s.create("old", "data", "").GetVolumeId()
	s.ForgetCalls()
	_, err := s.client.DeleteVolume(endWhen(t, s.Driver, begun), &csi.DeleteVolumeRequest{VolumeId: old})
	wantCode(t, err, codes.Canceled)
	s.delete(old, codes.Aborted)
	namesake := s.create("new", "data", "").GetVolumeId()
	s.wantFiles(s.Files, namesake, map[string]string{})

	s.Change(func(cfg *memdriver.Config) { cfg.Habits.DeletingTime = 50 * time.Millisecond })
	s.ForgetCalls()
	_, _ = s.client.DeleteVolume(endWhen(t, s.Driver, begun), &csi.DeleteVolumeRequest{VolumeId: namesake}) // usually cut off
	if err := s.WaitVolumes(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	s.wantFiles(s.Files, namesake, nil)
}

func TestCopyAtEachCallOverwritesFiles(t *testing.T) {
	t.Parallel()
	for habit, want := range map[bool]string{false: "new", true: "old"} {
		s := serveShare(t, memdriver.Habits{CopyAtEachCall: habit})
		source := s.create("source", "source", "").GetVolumeId()
		s.write(source, "both", "old")
		clone := s.create("clone", "data", source).GetVolumeId()
		s.write(clone, "both", "new")
		s.write(clone, "own", "new")
		s.create("clone", "data", source)
		s.wantFiles(s.Files, clone, map[string]string{"both": want, "own": "new"})
	}
}

func TestDeleteWithoutItsSecretDeletesNothing(t *testing.T) {
	t.Parallel()
	s := serveShare(t, memdriver.Habits{SkipDeleteWithoutSecret: "password"})
	id := s.create("v", "data", "").GetVolumeId()
	s.delete(id, codes.OK)
	s.wantFiles(s.Files, id, map[string]string{})
	_, err := s.client.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: id, Secrets: map[string]string{"password": "x"}})
	wantCode(t, err, codes.OK)
	s.wantFiles(s.Files, id, nil)
}

func TestOnlyTheFirstCharactersOfANameCount(t *testing.T) {
	t.Parallel()
	s := serveShare(t, memdriver.Habits{NameLength: 4})
	first, second, other := s.create("data-0", "a", ""), s.create("data-1", "b", ""), s.create("dat", "c", "")
	if first.GetVolumeId() != second.GetVolumeId() || first.GetVolumeId() == other.GetVolumeId() {
		t.Errorf("volumes %v, %v and %v; want one for the first two names", first, second, other)
	}
}
