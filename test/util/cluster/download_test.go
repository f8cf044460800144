package cluster

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
)

const (
	etcdFolder  = "etcd-v3.6.4-linux-arm64"
	etcdArchive = etcdFolder + ".tar.gz"
)

// officialReleases serves mock programs in the layout of the official releases.
func officialReleases(t *testing.T) http.Handler {
	t.Helper()
	program := func(version string) []byte { return []byte("#!/bin/sh\necho official " + version + "\n") }
	files := fstest.MapFS{"k8s/stable-1.31.txt": {Data: []byte("v1.31.9")}}
	for _, version := range []string{"v1.34.3", "v1.31.9"} {
		for name := range strings.FieldsSeq("kube-apiserver kube-controller-manager kube-scheduler kubectl") {
			file := "k8s/" + version + "/bin/linux/arm64/" + name
			files[file] = &fstest.MapFile{Data: program(version)}
			files[file+".sha256"] = &fstest.MapFile{Data: fmt.Appendf(nil, "%x", sha256.Sum256(program(version)))}
		}
	}

	var archive bytes.Buffer
	compressed := gzip.NewWriter(&archive)
	w := tar.NewWriter(compressed)
	content := fstest.MapFS{etcdFolder + "/etcd": {Data: program("etcd")}, etcdFolder + "/etcdctl": {Data: program("etcdctl")}}
	if err := errors.Join(w.AddFS(content), w.Close(), compressed.Close()); err != nil {
		t.Fatal(err)
	}
	files["etcd/v3.6.4/"+etcdArchive] = &fstest.MapFile{Data: archive.Bytes()}
	files["etcd/v3.6.4/SHA256SUMS"] = &fstest.MapFile{Data: fmt.Appendf(nil, "%x  etcd-v3.6.4-linux-amd64.tar.gz\n%x  %s\n",
		sha256.Sum256(nil), sha256.Sum256(archive.Bytes()), etcdArchive)}
	return http.FileServerFS(files)
}

func startMirror(t *testing.T, handler http.HandlerFunc) string {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func TestOfficialReleases(t *testing.T) {
	const official = "official v1.34.3\nofficial v1.34.3"
	for name, tc := range map[string]struct {
		scriptCase
		requests int32 // A program takes two, because of its checksum.
	}{
		"without conda":     {scriptCase{"rm conda/conda; get; bin/cluster/etcd", "official etcd\n", official}, 10},
		"conda comes first": {scriptCase{"get", "from conda-forge", "conda 1.34\nconda 1.34"}, 0},
		"only once": {
			scriptCase{"export OFFLINE=1; get etcd; get kubectl; get; rm -r bin/cluster; get", "is Kubernetes 1.34", official}, 10,
		},
		"another version": {
			scriptCase{"export OFFLINE=1 KUBERNETES=1.31; get kubectl; get", "is Kubernetes 1.31", "official v1.31.9\nofficial v1.31.9"}, 11,
		},
		"beside assets": {
			scriptCase{"OFFLINE=1 KUBEBUILDER_ASSETS=assets get", "releases: kube-controller-manager", "assets v1.31.4\nofficial v1.31.9"}, 7,
		},
		"macOS":        {scriptCase{"OFFLINE=1 OS=darwin get", "only for Linux", fromSource}, 0},
		"without curl": {scriptCase{"rm path/curl; OFFLINE=1 get", "curl is not on the PATH", fromSource}, 0},
		"no URL":       {scriptCase{"OFFLINE=1 ETCD_MIRROR=/srv get", "ETCD_MIRROR=/srv: want a URL", fromSource}, 0},
		"no seconds":   {scriptCase{"OFFLINE=1 DOWNLOAD_PATIENCE=1m get", "=1m: want a number of seconds", fromSource}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			// As on the real servers, each file is behind a redirect.
			var requests atomic.Int32
			storage := startMirror(t, officialReleases(t).ServeHTTP)
			tc.run(t, startMirror(t, func(w http.ResponseWriter, r *http.Request) {
				requests.Add(1)
				http.Redirect(w, r, storage+r.URL.Path, http.StatusFound)
			}))
			if got := requests.Load(); got != tc.requests {
				t.Errorf("%d requests, want %d", got, tc.requests)
			}
		})
	}
}

func TestFailedDownloadFallsBackToSource(t *testing.T) {
	garbage := func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "garbage") }
	truncated := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "1000")
		garbage(w, r)
	}
	stalled := func(w http.ResponseWriter, r *http.Request) {
		truncated(w, r)
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}

	for name, tc := range map[string]struct {
		file  string
		fault http.HandlerFunc
		scriptCase
		verified int // The programs that came before the fault are kept for the next attempt.
	}{
		"wrong checksum": {"kube-apiserver", garbage, scriptCase{"get", "kube-apiserver: wrong checksum", fromSource}, 0},
		"no checksum":    {"kube-apiserver.sha256", garbage, scriptCase{"get", "sha256 has no checksum", fromSource}, 0},
		"truncated":      {"kube-apiserver", truncated, scriptCase{"get", "kube-apiserver: the file is truncated", fromSource}, 0},
		"not found":      {"kube-scheduler", http.NotFound, scriptCase{"get", "error: 404", fromSource}, 2},
		"stalled": {
			"kube-apiserver", stalled, scriptCase{"DOWNLOAD_PATIENCE=1 get", "kube-apiserver: the transfer stalled", fromSource}, 0,
		},
		"refused": {"", nil, scriptCase{"KUBERNETES_MIRROR=" + refusingURL(t) + " get", "connection was refused", fromSource}, 0},
		"no patch release": {
			"stable-1.31.txt", garbage, scriptCase{"KUBERNETES=1.31 get", "names no release", "source 1.31\nsource 1.31"}, 0,
		},
		"only etcd": {
			etcdArchive, garbage,
			scriptCase{"get; bin/cluster/etcd", "tar.gz: wrong checksum", "source 1.34\nofficial v1.34.3\nofficial v1.34.3"}, 4,
		},
	} {
		t.Run(name, func(t *testing.T) {
			releases := officialReleases(t)
			tc.commands = "rm conda/conda; " + tc.commands
			dir := tc.run(t, startMirror(t, func(w http.ResponseWriter, r *http.Request) {
				if path.Base(r.URL.Path) == tc.file {
					tc.fault(w, r)
					return
				}
				releases.ServeHTTP(w, r)
			}))

			left, err := filepath.Glob(filepath.Join(dir, "bin/kubernetes/official-*/*"))
			if err != nil || len(left) != tc.verified {
				t.Errorf("want only %d verified programs, got %q, %v", tc.verified, left, err)
			}
		})
	}
}

// refusingURL returns a loopback address that refuses connections. Its port is the client's end of
// an open connection, because another test could be given the port of a closed server.
func refusingURL(t *testing.T) string {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(startMirror(t, http.NotFound), "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return "http://" + conn.LocalAddr().String()
}
