package main

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	cyclonedx "github.com/CycloneDX/cyclonedx-go"
	"sigs.k8s.io/yaml"
)

const (
	testRepository = "https://example.com/provisioner"
	testCommitTime = "2024-05-06T07:08:10Z"
)

// sources stand in for the repository. To save minutes, the program is always compiled for this machine; it prints
// the version and the platform that were asked for.
var sources = fstest.MapFS{
	"Makefile": {Data: []byte(`build:
	GOOS= GOARCH= go build -trimpath -buildvcs=false -o '$(BINARY)' \
		-ldflags '-s -w -X main.built=$(VERSION),$(GOOS)/$(GOARCH)'
`)},
	"go.mod": {Data: []byte(`module example.com/provisioner
go 1.27
require example.com/library v1.0.0
replace example.com/library => ./library
`)},
	"main.go": {Data: []byte(`package main
import _ "example.com/library"
var built string
func main() { print(built) }
`)},
	"LICENSE":               {Data: []byte("terms of the project")},
	"docs/runbooks.md":      {Data: []byte("# Runbooks")},
	"deploy/alerts.yaml":    {Data: []byte("groups: []")},
	"deploy/embed.go":       {Data: []byte("package deploy")},
	"deploy/helm/render.sh": {Data: []byte("#!/bin/sh"), Mode: 0o755},
	"library/go.mod":        {Data: []byte("module example.com/library")},
	"library/library.go":    {Data: []byte("package library")},
	"library/LICENSE":       {Data: []byte("terms of the library")},
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("want an error with %q, got %v", text, err)
	}
}

// checkout is the directory of a git repository with sources. All have the same commit.
type checkout string

func newCheckout(t *testing.T) checkout {
	t.Helper()
	c := checkout(t.TempDir())
	check(t, os.CopyFS(string(c), sources))
	dockerfile, err := os.ReadFile("../../Dockerfile")
	check(t, err)
	check(t, os.WriteFile(c.path("Dockerfile"), dockerfile, 0o600))
	c.git(t, "init")
	c.git(t, "add", ".")
	c.git(t, "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--message=test")
	return c
}

func (c checkout) git(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "git", args...)
	cmd.Dir = string(c)
	cmd.Env = []string{"GIT_CONFIG_NOSYSTEM=1", "GIT_AUTHOR_DATE=" + testCommitTime, "GIT_COMMITTER_DATE=" + testCommitTime}
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("git %s: %v\n%s", args, err, output)
	}
	return strings.TrimSpace(string(output))
}

func (c checkout) path(name string) string { return filepath.Join(string(c), name) }

// run calls the program as the Makefile does.
func (c checkout) run(t *testing.T, args ...string) (string, error) {
	flags := []string{"-checkout", string(c), "-dist", c.path("dist"), "-version=v1.2.3", "-repository", testRepository}
	var out strings.Builder
	err := run(t.Context(), append(flags, args...), &out)
	return out.String(), err
}

func (c checkout) build(t *testing.T, platforms string, flags ...string) assets {
	t.Helper()
	_, err := c.run(t, append(flags, "build", platforms)...)
	check(t, err)
	return c.dist(t)
}

func (c checkout) dist(t *testing.T) assets {
	t.Helper()
	files, err := readTree(os.DirFS(c.path("dist")))
	check(t, err)
	all := assets{}
	for _, f := range files {
		all[f.name] = f.content
	}
	return all
}

func wantNames(t *testing.T, all assets, want ...string) {
	t.Helper()
	if got := slices.Sorted(maps.Keys(all)); !slices.Equal(got, want) {
		t.Errorf("files: want %q, got %q", want, got)
	}
}

func wantProgram(t *testing.T, path, platform string) {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), path).CombinedOutput()
	if want := "v1.2.3," + platform; err != nil || string(output) != want {
		t.Errorf("%s: want %q, got %q, %v", path, want, output, err)
	}
}

func wantLicenses(t *testing.T, dir string) {
	t.Helper()
	for name, want := range map[string]string{
		"LICENSE":              "terms of the project",
		"THIRD_PARTY_LICENSES": "=== example.com/library/LICENSE\n\nterms of the library\n",
	} {
		if text, err := fs.ReadFile(os.DirFS(dir), name); err != nil || string(text) != want {
			t.Errorf("%s: want %q, got %q, %v", name, want, text, err)
		}
	}
}

func unpack(t *testing.T, name string, content []byte) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if strings.HasSuffix(name, ".zip") {
		archive, err := zip.NewReader(bytes.NewReader(content), int64(len(content)))
		check(t, err)
		check(t, os.CopyFS(dir, archive))
		return dir
	}
	archive, err := gzip.NewReader(bytes.NewReader(content))
	check(t, err)
	check(t, extractTar(archive, dir))
	return dir
}

func TestFilesOfARelease(t *testing.T) {
	all := newCheckout(t).build(t, "linux/arm/v7,darwin/arm64,windows/amd64")
	wantNames(t, all,
		"SHA256SUMS",
		"csi-provisioner.yaml",
		"csi-provisioner_v1.2.3_darwin_arm64.cdx.json",
		"csi-provisioner_v1.2.3_darwin_arm64.tar.gz",
		"csi-provisioner_v1.2.3_image.tar",
		"csi-provisioner_v1.2.3_linux_armv7.cdx.json",
		"csi-provisioner_v1.2.3_linux_armv7.tar.gz",
		"csi-provisioner_v1.2.3_manifests.tar.gz",
		"csi-provisioner_v1.2.3_windows_amd64.cdx.json",
		"csi-provisioner_v1.2.3_windows_amd64.zip")

	t.Run("every file has its sum", func(t *testing.T) {
		for name := range all {
			if name != sumsFile && !strings.Contains(string(all[sumsFile]), all.sum(name)+"  "+name+"\n") {
				t.Errorf("no sum of %s in:\n%s", name, all[sumsFile])
			}
		}
	})
	t.Run("the krew manifest leads to the program of each platform", func(t *testing.T) {
		var plugin struct {
			Spec struct {
				Version   string
				Platforms []struct {
					Selector         struct{ MatchLabels struct{ OS, Arch string } }
					URI, SHA256, Bin string
				}
			}
		}
		check(t, yaml.Unmarshal(all[krewFile], &plugin))
		if plugin.Spec.Version != "v1.2.3" || len(plugin.Spec.Platforms) != 3 {
			t.Fatalf("want v1.2.3 for three platforms, got %+v", plugin.Spec)
		}
		for _, p := range plugin.Spec.Platforms {
			name := strings.TrimPrefix(p.URI, testRepository+"/releases/download/v1.2.3/")
			if p.SHA256 != all.sum(name) {
				t.Fatalf("sum of %s: want %s, got %s", name, all.sum(name), p.SHA256)
			}
			dir := unpack(t, name, all[name])
			wantProgram(t, filepath.Join(dir, p.Bin), p.Selector.MatchLabels.OS+"/"+p.Selector.MatchLabels.Arch)
			wantLicenses(t, dir)
		}
	})
	t.Run("the SBOM lists the modules and Go", func(t *testing.T) {
		var bom cyclonedx.BOM
		check(t, json.Unmarshal(all["csi-provisioner_v1.2.3_linux_armv7.cdx.json"], &bom))
		if got := bom.Metadata.Component.PackageURL; got != "pkg:golang/example.com/provisioner@v1.2.3" {
			t.Errorf("the SBOM describes %s", got)
		}
		var names []string
		for _, component := range *bom.Components {
			names = append(names, filepath.Base(component.Name))
		}
		if want := []string{"library", "stdlib"}; !slices.Equal(names, want) {
			t.Fatalf("components: want %q, got %q", want, names)
		}
		if got := (*bom.Components)[1].PackageURL; !regexp.MustCompile(`^pkg:golang/stdlib@1\.\d+`).MatchString(got) {
			t.Errorf("scanners do not know Go as %s", got)
		}
	})
}

func TestReleaseCarriesTheManifestsAndTheManual(t *testing.T) {
	c := newCheckout(t)
	check(t, os.WriteFile(c.path("deploy/my-secret.yaml"), nil, 0o600))
	const name = "csi-provisioner_v1.2.3_manifests.tar.gz"
	unpacked := os.DirFS(filepath.Join(unpack(t, name, c.build(t, "linux/amd64")[name]), "csi-provisioner_v1.2.3"))

	files, err := readTree(unpacked)
	check(t, err)
	all := assets{}
	for _, f := range files {
		all[f.name] = f.content
	}
	wantNames(t, all, "LICENSE", "deploy/", "deploy/alerts.yaml", "deploy/helm/", "deploy/helm/render.sh", "docs/", "docs/runbooks.md")
	if got := string(all["docs/runbooks.md"]); got != "# Runbooks" {
		t.Errorf("the runbooks are %q", got)
	}

	script, err := fs.Stat(unpacked, "deploy/helm/render.sh")
	check(t, err)
	if script.Mode()&0o100 == 0 {
		t.Errorf("the script has the mode %s, so Helm can't run it", script.Mode())
	}
}

func TestBuildsOfACommitAreIdentical(t *testing.T) {
	first := newCheckout(t).build(t, "linux/amd64,linux/arm64,windows/amd64")
	t.Setenv("GOFLAGS", "-tags=personal")
	t.Setenv("GOAMD64", "v3")
	second := newCheckout(t).build(t, "windows/amd64 linux/arm64 linux/amd64 linux/arm64")
	if !maps.EqualFunc(first, second, bytes.Equal) {
		t.Errorf("first:\n%s\nsecond:\n%s", first[sumsFile], second[sumsFile])
	}
}

func TestBuildReplacesOnlyThePreviousRelease(t *testing.T) {
	c := newCheckout(t)
	c.build(t, "linux/amd64")
	check(t, os.WriteFile(c.path("dist/notes"), nil, 0o600))
	wantNames(t, c.build(t, "darwin/arm64", "-version=v2.0.0"),
		"SHA256SUMS",
		"csi-provisioner.yaml",
		"csi-provisioner_v2.0.0_darwin_arm64.cdx.json",
		"csi-provisioner_v2.0.0_darwin_arm64.tar.gz",
		"csi-provisioner_v2.0.0_manifests.tar.gz",
		"notes")
}

func TestKrewGetsASemanticVersionWithoutATag(t *testing.T) {
	r := &release{version: "0123456-dirty", revision: "0123456789abcdef"}
	manifest, err := r.krewManifest(nil, nil)
	check(t, err)
	if want := "version: v0.0.0-g0123456789ab\n"; !strings.Contains(string(manifest), want) {
		t.Errorf("no %q in:\n%s", want, manifest)
	}
}

func TestKrewManifestLeavesOutS390x(t *testing.T) {
	r := &release{version: "v1.2.3"}
	manifest, err := r.krewManifest([]platform{{os: "linux", arch: "s390x"}, {os: "linux", arch: "ppc64le"}}, nil)
	check(t, err)
	if text := string(manifest); strings.Contains(text, "s390x") || !strings.Contains(text, "arch: ppc64le") {
		t.Errorf("want only ppc64le in:\n%s", manifest)
	}
}

func TestFailedBuildKeepsThePreviousRelease(t *testing.T) {
	c := newCheckout(t)
	before := c.build(t, "linux/amd64")
	check(t, os.Remove(c.path("library/LICENSE")))
	_, err := c.run(t, "build", "linux/amd64")
	wantError(t, err, "module example.com/library has no license file")
	check(t, os.WriteFile(c.path("main.go"), []byte("package main; func main() { typo() }"), 0o600))
	_, err = c.run(t, "build", "linux/amd64")
	wantError(t, err, "undefined: typo")
	if !maps.EqualFunc(before, c.dist(t), bytes.Equal) {
		t.Error("the previous release has changed")
	}
}

// The directory has no image, so that no case can push anything.
func TestInvalidArguments(t *testing.T) {
	for args, want := range map[string]string{
		"":                                    "usage:",
		"build":                               "PLATFORMS is empty",
		"build linux/amd64,linux/x86":         `unknown platform "linux/x86"`,
		"-version=a/b build linux/amd64":      "cannot be an image tag",
		"push csi-provisioner:v1":             "IMAGE must be REGISTRY/NAME:TAG",
		"push 127.0.0.1:0/csi-provisioner":    "IMAGE must be REGISTRY/NAME:TAG",
		"push 127.0.0.1:0/csi-provisioner:v1": "run `make release`",
	} {
		_, err := checkout(t.TempDir()).run(t, strings.Fields(args)...)
		wantError(t, err, want)
	}
}

// The workflows run `make release` without PLATFORMS.
func TestDefaultImageHasThePlatformsOfExternalProvisioner(t *testing.T) {
	makefile, err := os.ReadFile("../../Makefile")
	check(t, err)
	_, rest, _ := strings.Cut(string(makefile), "\nPLATFORMS ?= ")
	list, _, _ := strings.Cut(rest, "\n")
	all := newCheckout(t).build(t, list)
	for _, arch := range []string{"amd64", "arm64", "armv7", "ppc64le", "s390x"} {
		if all["csi-provisioner_v1.2.3_linux_"+arch+".tar.gz"] == nil {
			t.Errorf("PLATFORMS %q has no Linux on %s", list, arch)
		}
	}
}
