package node

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// Names of images in Kubernetes' storage suite. All images here have the same files: busybox, agnhost and memdriver.
const (
	// Shell is an image with a shell and busybox's tools.
	Shell      = "registry.k8s.io/e2e-test-images/busybox:1.38.0-1"
	pauseImage = "registry.k8s.io/pause:3.10.2"
)

var images = []image{
	{name: Shell, Cmd: []string{"sh"}},
	{name: "registry.k8s.io/e2e-test-images/nginx:1.27.0-2", Cmd: []string{"sh"}}, // A test of the suite runs a shell script in it.
	{name: pauseImage, Entrypoint: []string{"/bin/tail", "-f", "/dev/null"}},
	{name: "registry.k8s.io/e2e-test-images/agnhost:2.68.0", Entrypoint: []string{"/agnhost"}, Cmd: []string{"pause"}},
	{name: "example.com/my-csi-driver:v1.0.0", Entrypoint: []string{"/memdriver"}}, // The driver of the manifests.
}

// writeImages writes the images to file as one OCI archive. They contain the programs that are in binDir.
func writeImages(file, binDir string) error {
	programs := map[string]string{}
	for _, name := range []string{"agnhost", "memdriver"} {
		program := filepath.Join(binDir, name)
		if _, err := os.Stat(program); err == nil {
			programs[name] = program
		} else if !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	layer, err := layer(programs)
	if err != nil {
		return fmt.Errorf("create an image: %w", err)
	}
	archive, err := archive(layer)
	if err != nil {
		return fmt.Errorf("create an image: %w", err)
	}
	return os.WriteFile(file, archive, 0o600)
}

// image has the name of an image and its configuration.
type image struct {
	name       string
	Entrypoint []string `json:",omitempty"`
	Cmd        []string `json:",omitempty"`
	Env        []string
}

// layer returns a tar archive with busybox, links for its tools, and the programs at its root (name → file).
func layer(programs map[string]string) ([]byte, error) {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		return nil, fmt.Errorf("%w: install Debian's package busybox-static", err)
	}
	tools, err := exec.Command(busybox, "--list").Output()
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, dir := range []string{"bin", "etc", "mnt", "proc", "root", "sys", "usr/bin", "var"} {
		err = errors.Join(err, w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: dir, Mode: 0o755}))
	}
	err = errors.Join(err,
		w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "tmp", Mode: 0o1777}),
		add(w, "etc/passwd", 0o644, []byte("root:x:0:0:root:/root:/bin/sh\n")),
		add(w, "etc/group", 0o644, []byte("root:x:0:\n")))
	for tool := range strings.FieldsSeq(string(tools)) {
		if tool != "busybox" {
			err = errors.Join(err, w.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: "bin/" + tool, Linkname: "busybox"}))
		}
	}
	programs["bin/busybox"] = busybox
	for name, file := range programs {
		content, failed := os.ReadFile(file)
		err = errors.Join(err, failed, add(w, name, 0o755, content))
	}
	return b.Bytes(), errors.Join(err, w.Close())
}

func add(w *tar.Writer, name string, mode int64, content []byte) error {
	err := w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: mode, Size: int64(len(content))})
	if err == nil {
		_, err = w.Write(content)
	}
	return err
}

// descriptor is a content descriptor of the OCI image specification.
type descriptor struct {
	MediaType   string            `json:"mediaType"`
	Digest      string            `json:"digest"`
	Size        int               `json:"size"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// archive returns the images, which share the layer, as an OCI archive for containerd.
func archive(layer []byte) ([]byte, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	var errs []error
	put := func(mediaType string, content []byte) descriptor {
		sum := sha256.Sum256(content)
		digest := hex.EncodeToString(sum[:])
		errs = append(errs, add(w, "blobs/sha256/"+digest, 0o644, content))
		return descriptor{MediaType: "application/vnd.oci.image." + mediaType, Digest: "sha256:" + digest, Size: len(content)}
	}
	encode := func(value any) []byte {
		text, err := json.Marshal(value)
		errs = append(errs, err)
		return text
	}
	files := put("layer.v1.tar", layer)
	var index []descriptor
	for _, image := range images {
		image.Env = []string{"PATH=/bin"}
		config := put("config.v1+json", encode(map[string]any{
			"architecture": runtime.GOARCH, "os": "linux", "config": image,
			"rootfs": map[string]any{"type": "layers", "diff_ids": []string{files.Digest}},
		}))
		manifest := put("manifest.v1+json", encode(map[string]any{
			"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": config, "layers": []descriptor{files},
		}))
		manifest.Annotations = map[string]string{"io.containerd.image.name": image.name}
		index = append(index, manifest)
	}
	errs = append(errs,
		add(w, "index.json", 0o644, encode(map[string]any{"schemaVersion": 2, "manifests": index})),
		add(w, "oci-layout", 0o644, encode(map[string]string{"imageLayoutVersion": "1.0.0"})),
		w.Close())
	return b.Bytes(), errors.Join(errs...)
}
