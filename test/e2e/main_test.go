package e2e

import (
	"context"
	"log"
	"os"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestMain(m *testing.M) {
	if driver := os.Getenv(envPlayOriginal); driver != "" {
		log.Fatal(playOriginal(context.Background(), driver))
	}
	os.Exit(sidecar.Main(func() int { return cluster.Main(m, cluster.Options{Scheduler: true}) }))
}
