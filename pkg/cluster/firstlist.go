package cluster

import (
	"context"
	"errors"
	"time"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// A cache may first try a plain list (an ordinary LIST request) in place of client-go's streaming
// list. If a request exceeds one of these limits, the cache falls back to streaming. The limits
// apply to each page, because a whole list can legitimately take longer.
const (
	// firstListTimeout is the API server's default limit, which a stalled proxy doesn't enforce.
	firstListTimeout = time.Minute
	// firstListJSONBytes limits a response that has to be decoded at once. Without it, a sidecar
	// behind a proxy that responds in JSON could run out of memory at every start.
	firstListJSONBytes = 4 << 20
)

// errListedPlainly refuses the streaming list of client-go's reflector after tryPlainList has
// succeeded. The reflector then falls back to listAll, which returns the list that has been read.
var errListedPlainly = errors.New("a plain list has been read instead")

// tryPlainList reads the first list of a cache as a plain list, stores it in c.firstList, and
// reports whether that has succeeded. A streaming list sends each object as a watch event, which
// takes nearly twice the CPU time in both the API server and the sidecar.
//
// There is only one try, because a plain list that needs more than a minute would fail forever. The
// try comes before the reflector's own attempt. After a failure, the streaming list therefore starts
// at once, and the reflector's backoff doesn't grow.
func (c *Cache) tryPlainList(ctx context.Context) bool {
	c.startsWithPlainList = false

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	version := anyVersion
	if c.consistentUnless != nil {
		version = "" // This asks for a consistent list. Closing consistentUnless cancels it.
		go func() {
			select {
			case <-c.consistentUnless:
				cancel()
			case <-ctx.Done():
			}
		}()
	}

	c.reader.canFallBack = true // This turns on the limits above.
	list, err := c.readList(ctx, version)
	c.reader.canFallBack = false
	if err == nil {
		c.firstList = list
		return true
	}

	// A missing permission isn't logged here. It is logged, with advice, if the next list is denied too.
	if ctx.Err() == nil && !apierr.Denied(err) {
		klog.FromContext(ctx).Info("The first list failed, trying a streaming list",
			"resource", c.name, "reason", err.Error())
	}
	return false
}
