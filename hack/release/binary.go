package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	cyclonedx "github.com/CycloneDX/cyclonedx-go"
	"github.com/CycloneDX/cyclonedx-gomod/pkg/generate/bin"
	"github.com/rs/zerolog"

	"github.com/csi-sidecars/external-provisioner/hack/release/contents"
)

// binary is csi-provisioner for one platform, with the documents that accompany it.
type binary struct {
	platform   platform
	executable file
	licenses   []contents.Document
	sbom       []byte
}

// compile calls `make build`, so that a release has the binary that the tests run.
func (r *release) compile(ctx context.Context, p platform) (*binary, error) {
	dir, err := os.MkdirTemp("", "release-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, p.executable())
	if _, err := r.command(ctx, p.env(), "make", "build", "BINARY="+path, "VERSION="+r.version); err != nil {
		return nil, err
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	b := &binary{platform: p, executable: file{name: p.executable(), mode: 0o755, content: content}}
	if b.licenses, err = contents.Licenses(ctx, r.checkout, path); err != nil {
		return nil, fmt.Errorf("collect the licenses: %w", err)
	}
	if b.sbom, err = r.sbom(path); err != nil {
		return nil, fmt.Errorf("create the SBOM: %w", err)
	}
	return b, nil
}

// sbom returns a CycloneDX document of the binary at path.
func (r *release) sbom(path string) ([]byte, error) {
	generator, err := bin.NewGenerator(path,
		bin.WithLogger(zerolog.Nop()),
		bin.WithIncludeStdlib(true),
		bin.WithVersionOverride(r.version),
		bin.WithShortPURLS(true)) // Long ones name the platform of this machine instead of the binary's.
	if err != nil {
		return nil, err
	}
	bom, err := generator.Generate()
	if err != nil {
		return nil, err
	}
	renameStdlib(bom)
	var b bytes.Buffer
	err = cyclonedx.NewBOMEncoder(&b, cyclonedx.BOMFileFormatJSON).SetPretty(true).Encode(bom)
	return b.Bytes(), err
}

// renameStdlib gives Go's standard library the name and the package URL under which vulnerability databases have it. The
// generator calls it "std", for which scanners find nothing. The bom-ref is only an identifier, and stays.
func renameStdlib(bom *cyclonedx.BOM) {
	for i, c := range *bom.Components {
		if c.Name == "std" {
			version, _, _ := strings.Cut(strings.TrimPrefix(c.Version, "go"), "-") // without experiments
			c.Name, c.PackageURL = "stdlib", "pkg:golang/stdlib@"+version
			(*bom.Components)[i] = c
		}
	}
}
