package cluster

import (
	"context"
	"errors"
	"time"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
)

// A cache may first try a plain list (an ordinary LIST request) in place of client-go's streaming
// list. These limits end that attempt when streaming is the better choice. They apply to each
// request, because all pages together can rightly take longer.
const (
	// firstListTimeout is the API server's default limit, which a stalled proxy doesn't enforce.
	firstListTimeout = time.Minute
	// firstListJSONBytes limits a response that has to be decoded at once. Without it, a sidecar
	// behind a proxy that responds in JSON could run out of memory at every start.
	firstListJSONBytes = 4 << 20
)

// errListedPlainly refuses the reflector's streaming list, which makes it call listAll instead.
var errListedPlainly = errors.New("a plain list has been read instead")

// tryPlainList reads the first list of a cache as a plain one, and reports whether it has left a
// result for listAll. A streaming list sends each object as a watch event, which takes nearly twice
// the CPU time in both the API server and the sidecar.
//
// There is only one try, because a plain list that can't end within a minute would fail forever.
// It precedes the reflector's own attempt, so that a failure neither adds to the backoff nor waits
// for plain lists to work again.
func (c *Cache) tryPlainList(ctx context.Context) bool {
	c.startsWithPlainList = false

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	version := anyVersion
	if c.consistentUnless != nil {
		version = ""
		go func() {
			select {
			case <-c.consistentUnless:
				cancel()
			case <-ctx.Done():
			}
		}()
	}

	c.reader.canFallBack = true
	list, err := c.readList(ctx, version)
	c.reader.canFallBack = false
	if err == nil {
		c.firstList = list
		return true
	}

	// A missing permission is reported, with advice, if the next attempt is denied too.
	if ctx.Err() == nil && !apierr.Denied(err) {
		klog.FromContext(ctx).Info("The first list failed, trying a streaming list",
			"resource", c.name, "reason", err.Error())
	}
	return false
}
