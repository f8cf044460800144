package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

var ociLabel = regexp.MustCompile(`(?m)^(?:LABEL)? +(org\.opencontainers\.image\.[\w.]+)="([^"]*)"`)

// readLabels takes the image's labels from the Dockerfile, so that `make image` sets the same ones.
func (r *release) readLabels() error {
	dockerfile, err := os.ReadFile(filepath.Join(r.checkout, "Dockerfile"))
	if err != nil {
		return err
	}

	args := map[string]string{
		"REPOSITORY": r.repository, "VERSION": r.version, "REVISION": r.revision,
		"CREATED": r.committed.Format(time.RFC3339),
	}
	r.labels = map[string]string{}
	for _, match := range ociLabel.FindAllStringSubmatch(string(dockerfile), -1) {
		r.labels[match[1]] = os.Expand(match[2], func(name string) string { return args[name] })
	}
	if len(r.labels) == 0 {
		return errors.New("the Dockerfile has no OCI labels")
	}
	return nil
}
