package main

import (
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/validate"
)

var account = &authn.Basic{Username: "vendor", Password: "right"}

// serveRegistry starts a registry on loopback that admits only account, and returns a tag in it.
func serveRegistry(t *testing.T) name.Tag {
	t.Helper()
	images := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != account.Username || password != account.Password {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		images.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	tag, err := name.NewTag(server.Listener.Addr().String() + "/storage/csi-provisioner:v1")
	check(t, err)
	return tag
}

// logIn replaces the user's docker configuration with a login to the registry of tag.
func logIn(t *testing.T, tag name.Tag, password string) {
	t.Helper()
	dir := t.TempDir()
	config := fmt.Appendf(nil, `{"auths": {%q: {"username": %q, "password": %q}}}`,
		tag.RegistryStr(), account.Username, password)
	check(t, os.WriteFile(filepath.Join(dir, "config.json"), config, 0o600))
	t.Setenv("DOCKER_CONFIG", dir)
}

func TestPushedImage(t *testing.T) {
	c := newCheckout(t)
	c.build(t, "linux/amd64,linux/arm/v7,darwin/arm64")
	tag := serveRegistry(t)
	logIn(t, tag, account.Password)
	output, err := c.run(t, "push", tag.String())
	check(t, err)

	index, err := remote.Index(tag, remote.WithAuth(account))
	check(t, err)
	check(t, validate.Index(index))
	digest, err := index.Digest()
	check(t, err)
	if want := fmt.Sprintf("%s@%s\n", tag, digest); output != want {
		t.Errorf("output: want %q, got %q", want, output)
	}
	list, err := index.IndexManifest()
	check(t, err)
	var platforms []string
	for _, entry := range list.Manifests {
		platforms = append(platforms, entry.Platform.String())
		image, err := index.Image(entry.Digest)
		check(t, err)
		wantImage(t, image, c.git(t, "rev-parse", "HEAD"))
	}
	if want := []string{"linux/amd64", "linux/arm/v7"}; !slices.Equal(platforms, want) {
		t.Errorf("platforms: want %q, got %q", want, platforms)
	}
}

func wantImage(t *testing.T, image v1.Image, revision string) {
	t.Helper()
	config, err := image.ConfigFile()
	check(t, err)
	for label, want := range map[string]string{
		"version":  "v1.2.3",
		"revision": revision,
		"created":  testCommitTime,
		"source":   testRepository,
		"licenses": "Apache-2.0",
	} {
		if got := config.Config.Labels["org.opencontainers.image."+label]; got != want {
			t.Errorf("label %s: want %q, got %q", label, want, got)
		}
	}
	if !slices.Equal(config.Config.Entrypoint, []string{"/csi-provisioner"}) || config.Config.User != "" {
		t.Errorf("want the entry point /csi-provisioner and no user, got %+v", config.Config)
	}
	root := t.TempDir()
	files := mutate.Extract(image)
	defer files.Close()
	check(t, extractTar(files, root))
	wantProgram(t, filepath.Join(root, "csi-provisioner"), config.OS+"/"+config.Architecture)
	wantLicenses(t, filepath.Join(root, "licenses"))
	certificates, err := os.ReadFile(filepath.Join(root, "etc/ssl/certs/ca-certificates.crt"))
	if err != nil || !x509.NewCertPool().AppendCertsFromPEM(certificates) {
		t.Errorf("no root certificates: %v", err)
	}
}

func TestFailedPush(t *testing.T) {
	c := newCheckout(t)
	c.build(t, "linux/amd64")
	tag := serveRegistry(t)

	logIn(t, tag, "wrong")
	_, err := c.run(t, "push", tag.String())
	wantError(t, err, "401 Unauthorized")

	logIn(t, tag, account.Password)
	_, err = c.run(t, "-version=v2.0.0", "push", tag.String())
	wantError(t, err, "csi-provisioner_v2.0.0_image.tar: no such file")

	check(t, os.Truncate(c.path("dist/csi-provisioner_v1.2.3_image.tar"), 10_000))
	_, err = c.run(t, "push", tag.String())
	wantError(t, err, "run `make release` again")
}
