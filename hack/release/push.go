package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// push uploads the image in r.dist unchanged, with the login of docker or podman, and prints its digest.
func (r *release) push(ctx context.Context, image string) error {
	// Strict, so that an incomplete name means neither Docker Hub nor "latest".
	tag, err := name.NewTag(image, name.StrictValidation)
	if err != nil {
		return fmt.Errorf("IMAGE must be REGISTRY/NAME:TAG, but is %q: %w", image, err)
	}
	archive, err := os.Open(filepath.Join(r.dist, r.assetName(imageSuffix)))
	if err != nil {
		return fmt.Errorf("%w: run `make release` with a Linux platform", err)
	}
	defer archive.Close()
	dir, err := os.MkdirTemp("", "release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	index, err := extractIndex(archive, dir)
	if err != nil {
		return fmt.Errorf("read %s: %w: run `make release` again", archive.Name(), err)
	}
	digest, err := index.Digest()
	if err != nil {
		return err
	}
	err = remote.WriteIndex(tag, index, remote.WithContext(ctx), remote.WithAuthFromKeychain(authn.DefaultKeychain))
	if err != nil {
		return fmt.Errorf("push %s: %w", tag, err)
	}
	fmt.Fprintf(r.out, "%s@%s\n", tag, digest)
	return nil
}

// extractIndex unpacks the result of imageArchive. The index reads its layers from dir.
func extractIndex(archive io.Reader, dir string) (v1.ImageIndex, error) {
	if err := extractTar(archive, dir); err != nil {
		return nil, err
	}
	entries, err := layout.ImageIndexFromPath(dir)
	if err != nil {
		return nil, err
	}
	list, err := entries.IndexManifest()
	if err != nil {
		return nil, err
	}
	if len(list.Manifests) != 1 {
		return nil, fmt.Errorf("it has %d images instead of one", len(list.Manifests))
	}
	return entries.ImageIndex(list.Manifests[0].Digest)
}
