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
}

func serveShare(t *testing.T, habits memdriver.Habits) share {
	t.Helper()
	habits.DirectoryParameter = "subDir"
	driver, client, _ := serve(t, memdriver.Config{Dir: t.TempDir(), Habits: habits})
	return share{driver, t, client}
}

// create asks for a volume in the directory of the claim, as a clone of source unless that is empty.
func (s share) create(name, claim, source string) *csi.Volume {
	s.t.Helper()
	r := request(name)
	r.Parameters = map[string]string{"server": "nas", "subDir": "of-${pvc.metadata.name}", "csi.storage.k8s.io/pvc/name": claim}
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
	s := serveShare(t, memdriver.Habits{HandleHidesDirectory: true})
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
