package cluster

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/test/await"
)

// Poll calls done until it returns true or an error, or the timeout has passed.
func Poll(ctx context.Context, timeout time.Duration, done wait.ConditionWithContextFunc) error {
	return await.Poll(ctx, timeout, done)
}
