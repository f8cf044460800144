// Package contents collects the files that accompany the binary, for both `make release` and the
// Dockerfile. It is separate so that the Dockerfile doesn't need the release program's dependencies.
package contents

import (
	"bytes"
	"context"
	"debug/buildinfo"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// Document is a file that isn't executable. Its name is a relative path with slashes.
type Document struct {
	Name    string
	Content []byte
}

// OfImage returns everything in the image except the binary, given that binary's licenses.
func OfImage(licenses []Document) []Document {
	all := []Document{{"etc/ssl/certs/ca-certificates.crt", rootCertificates()}}
	for _, license := range licenses {
		all = append(all, Document{"licenses/" + license.Name, license.Content})
	}
	return all
}

// rootCertificates returns Mozilla's roots, for an API server or a trace collector with a public certificate.
// They come from a pinned module, because those of the machine differ between builds and may include private ones.
func rootCertificates() []byte {
	var all []byte
	for root := range bundle.Roots() {
		if root.Constraint == nil { // PEM cannot express that a root is distrusted after some date.
			all = append(all, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return all
}

// Licenses returns the license of the project in checkout, and those of the modules in executable.
func Licenses(ctx context.Context, checkout, executable string) ([]Document, error) {
	own, err := os.ReadFile(filepath.Join(checkout, "LICENSE"))
	if err != nil {
		return nil, err
	}
	modules, err := listModules(ctx, checkout, executable)
	if err != nil {
		return nil, err
	}

	var others []byte
	for line := range strings.Lines(modules) {
		module, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		text, err := moduleLicense(module, dir)
		if err != nil {
			return nil, err
		}
		others = append(others, text...)
	}
	return []Document{{"LICENSE", own}, {"THIRD_PARTY_LICENSES", others}}, nil
}

// listModules returns a line with the path and the directory of each module in executable.
func listModules(ctx context.Context, checkout, executable string) (string, error) {
	info, err := buildinfo.ReadFile(executable)
	if err != nil {
		return "", err
	}
	args := []string{"list", "-m", "-mod=readonly", "-f={{.Path}} {{.Dir}}"}
	for _, module := range info.Deps {
		args = append(args, module.Path)
	}

	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Stderr = checkout, &stderr
	cmd.Env = append(cmd.Environ(), "GOWORK=off")
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go list: %w\n%s", err, &stderr)
	}
	return string(output), nil
}

var licenseName = regexp.MustCompile(`(?i)^(LICEN[CS]E|COPYING|NOTICE)`)

// moduleLicense returns the licenses and notices in the root directory of a module, each under a heading.
func moduleLicense(module, dir string) ([]byte, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var all []byte
	for _, entry := range entries {
		if entry.IsDir() || !licenseName.MatchString(entry.Name()) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			return nil, err
		}
		all = fmt.Appendf(all, "=== %s/%s\n\n%s\n", module, entry.Name(), text)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("module %s has no license file in %s", module, dir)
	}
	return all, nil
}
