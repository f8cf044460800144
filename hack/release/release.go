package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	program     = "csi-provisioner"
	krewFile    = program + ".yaml" // krew requires the name of the plugin.
	sumsFile    = "SHA256SUMS"
	imageSuffix = "image.tar"
)

// release is one version of csi-provisioner. Its files depend on the commit and the Go version, but not on the clock,
// the user or the directory.
type release struct {
	checkout   string
	dist       string
	version    string
	repository string
	out        io.Writer

	revision  string
	committed time.Time // the time of everything in archives and images
	labels    map[string]string
}

// assets are the contents of a release's files, by name.
type assets map[string][]byte

func (a assets) sum(name string) string { return fmt.Sprintf("%x", sha256.Sum256(a[name])) }

func (r *release) assetName(suffix string) string { return program + "_" + r.version + "_" + suffix }

// build writes the release to r.dist. A compilation that fails leaves the previous release there.
func (r *release) build(ctx context.Context, platforms []platform) error {
	if err := r.readCommit(ctx); err != nil {
		return err
	}
	if err := r.readLabels(); err != nil {
		return err
	}
	all := assets{}
	var linux []*binary
	for _, p := range platforms {
		fmt.Fprintf(r.out, "Compiling for %s; the first time this takes minutes.\n", p)
		b, err := r.compile(ctx, p)
		if err != nil {
			return fmt.Errorf("build for %s: %w", p, err)
		}
		if all[r.archiveName(p)], err = r.archive(b); err != nil {
			return fmt.Errorf("create the archive for %s: %w", p, err)
		}
		all[r.assetName(p.slug()+".cdx.json")] = b.sbom
		if p.os == "linux" {
			linux = append(linux, b)
		}
	}
	var err error
	if len(linux) > 0 {
		if all[r.assetName(imageSuffix)], err = r.imageArchive(linux); err != nil {
			return fmt.Errorf("create the image: %w", err)
		}
	}
	if all[r.assetName(manifestsSuffix)], err = r.manifestsArchive(ctx); err != nil {
		return fmt.Errorf("create the archive of the manifests: %w", err)
	}
	if all[krewFile], err = r.krewManifest(platforms, all); err != nil {
		return fmt.Errorf("create the krew manifest: %w", err)
	}
	return r.write(all)
}

func (r *release) readCommit(ctx context.Context) error {
	line, err := r.command(ctx, nil, "git", "log", "-1", "--no-show-signature", "--format=%H %ct")
	if err != nil {
		return fmt.Errorf("a release needs a git checkout: %w", err)
	}
	var seconds int64
	if _, err := fmt.Sscan(line, &r.revision, &seconds); err != nil {
		return fmt.Errorf("read the commit from %q: %w", line, err)
	}
	r.committed = time.Unix(seconds, 0).UTC()
	return nil
}

// command runs a program in the checkout, with env added to the environment, and returns its output.
func (r *release) command(ctx context.Context, env []string, name string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = r.checkout
	cmd.Env = append(cmd.Environ(), env...)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", name, args[0], err, &stderr)
	}
	return string(output), nil
}

// write replaces the release in r.dist. The sums come last, so that they mark a complete release.
func (r *release) write(all assets) error {
	if err := os.MkdirAll(r.dist, 0o755); err != nil {
		return err
	}
	if err := r.removePrevious(); err != nil {
		return err
	}
	var sums bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(all)) {
		path := filepath.Join(r.dist, name)
		if err := os.WriteFile(path, all[name], 0o644); err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%s  %s\n", all.sum(name), name)
		fmt.Fprintln(r.out, path)
	}
	return os.WriteFile(filepath.Join(r.dist, sumsFile), sums.Bytes(), 0o644)
}

// removePrevious removes the files of other versions and platforms. The user chooses the directory, so the rest stays.
func (r *release) removePrevious() error {
	entries, err := os.ReadDir(r.dist)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if name := entry.Name(); name == sumsFile || strings.HasPrefix(name, program+"_") {
			if err := os.Remove(filepath.Join(r.dist, name)); err != nil {
				return err
			}
		}
	}
	return nil
}
