package main

import (
	"bytes"
	"io"
	"os"
	"regexp"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/csi-sidecars/external-provisioner/hack/release/contents"
)

var validTag = regexp.MustCompile(`^\w[\w.-]{0,127}$`)

// imageArchive returns an OCI archive with one entry: the index of the images of all binaries.
func (r *release) imageArchive(binaries []*binary) ([]byte, error) {
	index := mutate.Annotations(empty.Index, r.labels).(v1.ImageIndex)
	for _, b := range binaries {
		image, err := r.image(b)
		if err != nil {
			return nil, err
		}
		target := &v1.Platform{OS: b.platform.os, Architecture: b.platform.arch, Variant: b.platform.variant}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Platform: target})
	}
	names := map[string]string{
		oci.AnnotationRefName:      r.version,
		"io.containerd.image.name": "localhost/" + program + ":" + r.version,
	}
	entry := mutate.IndexAddendum{Add: index, Annotations: names}

	dir, err := os.MkdirTemp("", "release-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if _, err := layout.Write(dir, mutate.AppendManifests(empty.Index, entry)); err != nil {
		return nil, err
	}
	files, err := readTree(os.DirFS(dir))
	if err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	err = writeTar(&archive, files, r.committed)
	return archive.Bytes(), err
}

// image returns an image without a base. It sets no user, because many drivers let only root use their socket.
func (r *release) image(b *binary) (v1.Image, error) {
	layer, err := r.layer(b)
	if err != nil {
		return nil, err
	}
	created := v1.Time{Time: r.committed}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err = mutate.ConfigFile(image, &v1.ConfigFile{
		OS:           b.platform.os,
		Architecture: b.platform.arch,
		Variant:      b.platform.variant,
		Created:      created,
		RootFS:       v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Entrypoint: []string{"/" + program},
			Labels:     r.labels,
		},
	})
	if err != nil {
		return nil, err
	}
	return mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: created}})
}

func (r *release) layer(b *binary) (v1.Layer, error) {
	files := append([]file{b.executable}, tree(contents.OfImage(b.licenses))...)
	content, err := gzippedTar(files, r.committed)
	if err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content)), nil }
	return tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer))
}
