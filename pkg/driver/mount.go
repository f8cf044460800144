package driver

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// checkMount returns an error if the driver's socket can never appear at path. That happens when the
// nearest existing directory above the socket is mounted from the host, and was then removed there.
// The container can still open the removed directory, but reading it fails with ENOENT.
func checkMount(path string) error {
	parent := filepath.Dir(path)
	dir, err := os.Open(parent) //nolint:gosec // The path is the driver's address.
	if errors.Is(err, fs.ErrNotExist) && parent != path {
		return checkMount(parent) // The mount may be further up.
	}
	if err != nil {
		return nil // A directory that cannot be opened proves nothing.
	}
	defer func() { _ = dir.Close() }()

	if _, err := dir.Readdirnames(1); errors.Is(err, fs.ErrNotExist) && isStillAt(dir, parent) {
		return fmt.Errorf(
			"the directory that is mounted at %s was removed on the host; the container must restart to mount the new one",
			parent)
	}
	return nil
}

// isStillAt reports whether path still leads to the open directory. That distinguishes a mount from
// an ordinary directory that the driver removed after it was opened.
func isStillAt(dir *os.File, path string) bool {
	opened, openedErr := dir.Stat()
	current, currentErr := os.Stat(path)
	return openedErr == nil && currentErr == nil && os.SameFile(opened, current)
}
