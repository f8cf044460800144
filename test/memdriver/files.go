package memdriver

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
)

var errNoContent = errors.New("memdriver: volumes have no files without Config.Dir")

// WriteFile writes a file into a file system volume, as a pod would. The error is fs.ErrNotExist if the directory of the
// volume is gone.
func (d *Driver) WriteFile(volumeID, name, text string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cfg.Dir == "" {
		return errNoContent
	}
	return os.WriteFile(filepath.Join(content{d.cfg.Dir}.volume(volumeID), name), []byte(text), 0o600)
}

// Files returns the texts of the files in a volume, by name. The error is fs.ErrNotExist if its directory is gone.
func (d *Driver) Files(volumeID string) (map[string]string, error) {
	return d.filesIn(content.volume, volumeID)
}

// ArchivedFiles is Files for what Habits.ArchiveOnDelete has kept of the volume's directory.
func (d *Driver) ArchivedFiles(volumeID string) (map[string]string, error) {
	return d.filesIn(content.archived, volumeID)
}

func (d *Driver) filesIn(directoryOf func(content, string) string, volumeID string) (map[string]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cfg.Dir == "" {
		return nil, errNoContent
	}
	directory := directoryOf(content{d.cfg.Dir}, volumeID)
	entries, err := os.ReadDir(directory)
	if err != nil {
		return nil, err
	}
	files := map[string]string{}
	for _, entry := range slices.DeleteFunc(entries, os.DirEntry.IsDir) {
		text, err := os.ReadFile(filepath.Join(directory, entry.Name()))
		if err != nil {
			return nil, err
		}
		files[entry.Name()] = string(text)
	}
	return files, nil
}
