package main

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/csi-sidecars/external-provisioner/hack/release/contents"
)

const (
	manifestsSuffix = "manifests.tar.gz"
	// executableMode is how git lists a file that may be executed.
	executableMode = "100755"
)

// manifestsArchive returns what an operator needs beside the image and the plugin: the manifests, the
// alerts and the manual. The files keep their paths, so that the manual's commands work.
func (r *release) manifestsArchive(ctx context.Context) ([]byte, error) {
	// Only tracked files count, because operators keep their own manifests and Secrets in a checkout.
	listing, err := r.command(ctx, nil, "git", "ls-files", "--stage", "-z", "--", "deploy", "*.md", "LICENSE", ":!*.go")
	if err != nil {
		return nil, err
	}

	var documents []contents.Document
	isScript := map[string]bool{}
	for entry := range strings.SplitSeq(strings.TrimSuffix(listing, "\x00"), "\x00") {
		details, name, _ := strings.Cut(entry, "\t")
		content, err := os.ReadFile(filepath.Join(r.checkout, name))
		if err != nil {
			return nil, fmt.Errorf("%w: restore the file, or remove it with `git rm`", err)
		}
		archived := path.Join(program+"_"+r.version, name)
		documents = append(documents, contents.Document{Name: archived, Content: content})
		isScript[archived] = strings.HasPrefix(details, executableMode)
	}

	files := tree(documents)
	for i, f := range files {
		if isScript[f.name] {
			files[i].mode = 0o755
		}
	}
	return gzippedTar(files, r.committed)
}
