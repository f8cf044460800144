// Command rootfs writes the image's certificates and licenses into the directory of the binary. The
// Dockerfile runs it.
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/csi-sidecars/external-provisioner/hack/release/contents"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: rootfs CHECKOUT BINARY")
		os.Exit(2)
	}
	if err := run(context.Background(), os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "rootfs:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, checkout, executable string) error {
	licenses, err := contents.Licenses(ctx, checkout, executable)
	if err != nil {
		return err
	}

	for _, document := range contents.OfImage(licenses) {
		path := filepath.Join(filepath.Dir(executable), document.Name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, document.Content, 0o644); err != nil {
			return err
		}
	}
	return nil
}
