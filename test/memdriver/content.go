package memdriver

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// content manages the content of volumes and snapshots below dir. Each is a directory (file system) or a sparse file
// (block). If dir is empty, there is no content, and all methods except those that return a path do nothing.
type content struct{ dir string }

func (c content) volume(id string) string   { return filepath.Join(c.dir, "volumes", Place(id)) }
func (c content) archived(id string) string { return filepath.Join(c.dir, "archives", Place(id)) }
func (c content) snapshot(id string) string { return filepath.Join(c.dir, "snapshots", id) }

// has reports whether the place of the volume has content.
func (c content) has(id string) bool {
	if c.dir == "" {
		return false
	}
	_, err := os.Stat(c.volume(id))
	return err == nil
}

// create creates the content of a new volume: empty, or a copy of its source.
func (c content) create(v *Volume) error {
	if c.dir == "" {
		return nil
	}
	path, source := c.volume(v.ID), c.sourceOf(v)
	if source == "" {
		return c.empty(path, v)
	}
	info, err := os.Stat(source)
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	if info.IsDir() == v.block() {
		return status.Error(codes.InvalidArgument, "a volume and its source are both of file systems or both of blocks")
	}
	if err := c.copy(source, path); err != nil {
		return err
	}
	return c.resize(v)
}

// sourceOf returns the path of the volume's content source, or an empty string.
func (c content) sourceOf(v *Volume) string {
	switch from := v.Source.GetType().(type) {
	case *csi.VolumeContentSource_Snapshot:
		return c.snapshot(from.Snapshot.GetSnapshotId())
	case *csi.VolumeContentSource_Volume:
		return c.volume(from.Volume.GetVolumeId())
	}
	return ""
}

// copyAgain copies the files of the volume's source over those in its directory. Other files stay.
func (c content) copyAgain(v *Volume) error {
	path, source := c.volume(v.ID), c.sourceOf(v)
	if c.dir == "" || source == "" || source == path || v.block() {
		return nil
	}
	//nolint:gosec,noctx // paths of our own; a copy goes on when its caller has left
	if out, err := exec.Command("cp", "--archive", "--", source+"/.", path).CombinedOutput(); err != nil {
		return status.Errorf(codes.Internal, "copy %s: %v: %s", source, err, out)
	}
	return nil
}

// archive replaces the archive of the volume's directory with that directory. If there is none, no archive is left.
func (c content) archive(id string) error {
	if c.dir == "" {
		return nil
	}
	target := c.archived(id)
	err := errors.Join(os.RemoveAll(target), os.MkdirAll(filepath.Dir(target), 0o750))
	if err == nil {
		err = os.Rename(c.volume(id), target)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return status.Error(codes.Internal, err.Error())
	}
	return nil
}

func (c content) empty(path string, v *Volume) error {
	// An earlier creation was interrupted.
	if err := errors.Join(os.RemoveAll(path), os.MkdirAll(filepath.Dir(path), 0o750)); err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	if v.block() {
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			return status.Error(codes.Internal, err.Error())
		}
		return c.resize(v)
	}
	// Pods of all users must be able to write to it, whatever the umask is.
	if err := errors.Join(os.Mkdir(path, 0o750), os.Chmod(path, 0o777)); err != nil { //nolint:gosec // meant for any user
		return status.Error(codes.Internal, err.Error())
	}
	return nil
}

// copy copies a volume or snapshot with owners, modes, links and holes. The target appears when the copy is complete.
func (c content) copy(source, target string) error {
	if c.dir == "" {
		return nil
	}
	partial := target + ".partial"
	err := errors.Join(os.RemoveAll(partial), os.RemoveAll(target), os.MkdirAll(filepath.Dir(target), 0o750))
	if err == nil {
		//nolint:gosec,noctx // paths of our own; a copy goes on when its caller has left
		if out, failed := exec.Command("cp", "--archive", "--sparse=always", "--", source, partial).CombinedOutput(); failed != nil {
			err = fmt.Errorf("copy %s: %w: %s", source, failed, out)
		}
	}
	if err == nil {
		err = os.Rename(partial, target)
	}
	if err != nil {
		return status.Error(codes.Internal, errors.Join(err, os.RemoveAll(partial)).Error())
	}
	return nil
}

// resize resizes the file of a block volume and its loop devices to the size of the volume.
func (c content) resize(v *Volume) error {
	if c.dir == "" || !v.block() {
		return nil
	}
	if err := errors.Join(os.Truncate(c.volume(v.ID), v.SizeBytes), resized(c.volume(v.ID))); err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	return nil
}

// remove removes the volume or snapshot at the path. It returns no error if there is none.
func (c content) remove(path string) error {
	if c.dir == "" {
		return nil
	}
	if err := errors.Join(detach(path), os.RemoveAll(path)); err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	return nil
}
