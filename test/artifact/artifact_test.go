package artifact

import (
	"bytes"
	"debug/buildinfo"
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

const (
	maxBytes   = 52_000_000
	maxModules = 95
)

func root(t *testing.T) string {
	t.Helper()
	dir, err := cluster.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// binary returns the path of the program that `make build` creates.
func binary(t *testing.T) string {
	t.Helper()
	cluster.Integration(t)
	file := filepath.Join(root(t), "bin", "csi-provisioner")
	if _, err := os.Stat(file); err != nil {
		t.Fatalf("%v: run `make build`", err)
	}
	return file
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestBinaryIsStatic(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("the binary is an ELF file only on Linux")
	}
	file, err := elf.Open(binary(t))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for _, segment := range file.Progs {
		if segment.Type == elf.PT_INTERP || segment.Type == elf.PT_DYNAMIC {
			t.Errorf("it has a segment %s: an image without a loader cannot run it", segment.Type)
		}
	}
}

func TestBinarySize(t *testing.T) {
	t.Parallel()
	info, err := os.Stat(binary(t))
	if err != nil {
		t.Fatal(err)
	}
	if info.Size() > maxBytes {
		t.Errorf("size: want at most %d, got %d", maxBytes, info.Size())
	}
	build, err := buildinfo.ReadFile(binary(t))
	if err != nil {
		t.Fatal(err)
	}
	if len(build.Deps) > maxModules {
		t.Errorf("modules linked in: want at most %d, got %d", maxModules, len(build.Deps))
	}
	for _, dep := range build.Deps {
		switch dep.Path {
		case "k8s.io/kubernetes", "k8s.io/apiserver", "sigs.k8s.io/controller-runtime":
			t.Errorf("%s is linked in", dep.Path)
		}
	}
}

func TestVersion(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), binary(t), "--version")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, stderr.String())
	}
	fields := strings.Fields(string(out))
	if len(fields) != 2 || strings.Count(string(out), "\n") != 1 {
		t.Fatalf("want one line with the program and a version, got %q", out)
	}
	// A source archive has no commit from which to take the version.
	if _, err := os.Stat(filepath.Join(root(t), ".git")); err == nil && fields[1] == "unknown" {
		t.Errorf("want the version of this checkout, got %q", out)
	}
	if stderr.Len() > 0 {
		t.Errorf("stderr: want nothing, got %q", stderr.String())
	}
}

// copiedFolder matches the directories that the Dockerfile copies.
var copiedFolder = regexp.MustCompile(`(?m)^COPY ([a-z]+) [a-z]+$`)

// Builds in two directories create identical binaries.
func TestBuildIsReproducible(t *testing.T) {
	t.Parallel()
	cluster.Integration(t)
	folders := copiedFolder.FindAllStringSubmatch(read(t, filepath.Join(root(t), "Dockerfile")), -1)
	builds := make([][]byte, 2)
	for i := range builds {
		dir := t.TempDir()
		for _, name := range []string{"go.mod", "go.sum", "Makefile"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(read(t, filepath.Join(root(t), name))), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, folder := range folders {
			if err := os.CopyFS(filepath.Join(dir, folder[1]), os.DirFS(filepath.Join(root(t), folder[1]))); err != nil {
				t.Fatal(err)
			}
		}
		build := exec.CommandContext(t.Context(), "make", "-C", dir, "build", "VERSION=v0.0.0-test")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		builds[i] = []byte(read(t, filepath.Join(dir, "bin", "csi-provisioner")))
	}
	if !bytes.Equal(builds[0], builds[1]) {
		t.Errorf("two builds of the same sources differ (%d and %d bytes)", len(builds[0]), len(builds[1]))
	}
}

var buildCommand = regexp.MustCompile(`(\S+ build.*) -ldflags ['"]-s -w -X main\.version=\S+['"]`)

// baseImage matches the image or stage that a stage begins with.
var baseImage = regexp.MustCompile(`(?m)^FROM (?:--\S+ )*(\S+)`)

// Debian's podman and buildah resolve neither a short name nor a stage that an argument names.
func TestDockerfileNamesImagesInFull(t *testing.T) {
	t.Parallel()
	var got []string
	for _, match := range baseImage.FindAllStringSubmatch(read(t, filepath.Join(root(t), "Dockerfile")), -1) {
		got = append(got, match[1])
	}
	if len(got) != 2 || !strings.HasPrefix(got[0], "docker.io/library/golang:") || got[1] != "scratch" {
		t.Errorf("want the Go image with its registry, and scratch, got %q", got)
	}
}

// The image is built with the flags of the Makefile, and has no base image.
func TestDockerfile(t *testing.T) {
	t.Parallel()
	dockerfile := read(t, filepath.Join(root(t), "Dockerfile"))
	recipe, err := exec.CommandContext(t.Context(), "make", "-C", root(t), "--dry-run", "build").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, recipe)
	}
	inImage, inMake := buildCommand.FindStringSubmatch(dockerfile), buildCommand.FindStringSubmatch(string(recipe))
	if inImage == nil || inMake == nil {
		t.Fatalf("the build line is not found in Dockerfile (%q) or Makefile (%q)", inImage, inMake)
	}
	if inImage[1] != inMake[1] {
		t.Errorf("build command: Dockerfile has %q, Makefile %q", inImage[1], inMake[1])
	}
	_, last, found := strings.Cut(dockerfile, "\nFROM scratch\n")
	if !found {
		t.Fatal("the image is not built from scratch")
	}
	if !strings.HasSuffix(last, "\nENTRYPOINT [\"/csi-provisioner\"]\n") {
		t.Error("the entry point is not /csi-provisioner")
	}
	if regexp.MustCompile(`(?m)^(USER|FROM) `).MatchString(last) {
		t.Error("the image sets a user, or is not the last stage")
	}
}
