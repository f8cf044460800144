package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/hack/release/contents"
)

// file is an entry of an archive or of an image layer.
type file struct {
	name    string
	mode    fs.FileMode
	content []byte
}

func document(name string, content []byte) file {
	return file{name: name, mode: 0o644, content: content}
}

func directory(name string) file { return file{name: name + "/", mode: fs.ModeDir | 0o755} }

// tree returns the entries for the documents, each preceded by the directories that are new.
func tree(documents []contents.Document) (files []file) {
	listed := map[string]bool{}
	for _, d := range documents {
		parts := strings.Split(d.Name, "/")
		for depth := 1; depth < len(parts); depth++ {
			if dir := strings.Join(parts[:depth], "/"); !listed[dir] {
				files, listed[dir] = append(files, directory(dir)), true
			}
		}
		files = append(files, document(d.Name, d.Content))
	}
	return files
}

func (r *release) archiveName(p platform) string {
	if p.os == "windows" {
		return r.assetName(p.slug() + ".zip")
	}
	return r.assetName(p.slug() + ".tar.gz")
}

// archive returns the download for the platform of b.
func (r *release) archive(b *binary) ([]byte, error) {
	files := append([]file{b.executable}, tree(b.licenses)...)
	if b.platform.os == "windows" {
		return zipped(files, r.committed)
	}
	return gzippedTar(files, r.committed)
}

func zipped(files []file, modified time.Time) ([]byte, error) {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, f := range files {
		header := &zip.FileHeader{Name: f.name, Method: zip.Deflate, Modified: modified}
		header.SetMode(f.mode)
		entry, err := w.CreateHeader(header)
		if err != nil {
			return nil, err
		}
		if _, err := entry.Write(f.content); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}

func gzippedTar(files []file, modified time.Time) ([]byte, error) {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	err := errors.Join(writeTar(w, files, modified), w.Close())
	return b.Bytes(), err
}

func writeTar(out io.Writer, files []file, modified time.Time) error {
	w := tar.NewWriter(out)
	for _, f := range files {
		// The writer takes a name that ends with a slash for a directory.
		header := &tar.Header{Name: f.name, Mode: int64(f.mode.Perm()), Size: int64(len(f.content)), ModTime: modified}
		if err := w.WriteHeader(header); err != nil {
			return err
		}
		if _, err := w.Write(f.content); err != nil {
			return err
		}
	}
	return w.Close()
}

// readTree returns all entries of tree in lexical order, without their owners, times and permissions.
func readTree(tree fs.FS) ([]file, error) {
	var files []file
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if entry.IsDir() {
			files = append(files, directory(name))
			return nil
		}
		content, err := fs.ReadFile(tree, name)
		files = append(files, document(name, content))
		return err
	})
	return files, err
}

// extractTar unpacks an archive of writeTar into dir.
func extractTar(archive io.Reader, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	entries := tar.NewReader(archive)
	for {
		header, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := extractEntry(root, header, entries); err != nil {
			return err
		}
	}
}

func extractEntry(root *os.Root, header *tar.Header, body io.Reader) error {
	mode := header.FileInfo().Mode()
	if mode.IsDir() {
		return root.MkdirAll(header.Name, mode.Perm())
	}
	content, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	return root.WriteFile(header.Name, content, mode.Perm())
}
