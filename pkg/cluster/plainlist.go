package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// A cache may first try a plain list (an ordinary LIST request) in place of client-go's streaming
// list. If a request exceeds one of these limits, the cache falls back to streaming. The limits
// apply to each page, because a whole list can legitimately take longer.
const (
	// plainListTimeout is the API server's default limit, which a stalled proxy doesn't enforce.
	plainListTimeout = time.Minute
	// plainListJSONBytes limits a response that has to be decoded at once. Without it, a sidecar
	// behind a proxy that responds in JSON could run out of memory at every start.
	plainListJSONBytes = 4 << 20
	// plainListRetries replaces client-go's ten retries after a 429. A busy API server may keep
	// refusing a large list while it accepts a watch.
	plainListRetries = 1
)

// errListedPlainly refuses the streaming list of client-go's reflector after tryPlainList has
// succeeded. The reflector then falls back to listAll, which returns the list that has been read.
var errListedPlainly = errors.New("a plain list has been read instead")

// tryPlainList reads a consistent plain list, stores it in c.readyList, and reports whether that has
// succeeded. A streaming list sends each object as an uncompressed watch event, which takes ten times
// the bytes, and nearly twice the CPU time in both the API server and the sidecar.
//
// The try comes before the reflector's own attempt. After a failure, the streaming list therefore
// starts at once, and the reflector's backoff doesn't grow.
func (c *Cache) tryPlainList(ctx context.Context) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if isFirst := c.LastSyncResourceVersion() == ""; isFirst && c.cancelsFirstList != nil {
		go func() {
			select {
			case <-c.cancelsFirstList:
				cancel()
			case <-ctx.Done():
			}
		}()
	}

	began := time.Now()
	c.reader.canFallBack = true // This turns on the limits above.
	list, err := c.readList(ctx, consistentVersion)
	c.reader.canFallBack = false
	if err == nil {
		// The API server keeps changes for little more than a minute. After a slower list, the watch
		// might find its version expired each time, whereas a streaming list is a watch already.
		c.prefersPlainLists = time.Since(began) < plainListTimeout
		c.readyList = list
		return true
	}

	// These two failures are quick, and usual while an API server restarts. Any other may recur,
	// and a proxy that stalls plain lists would then delay each list by a minute.
	if utilnet.IsConnectionRefused(err) || apierrors.IsTooManyRequests(err) {
		return false
	}
	c.prefersPlainLists = false

	// A missing permission isn't logged here. It is logged, with advice, if the next list is denied too.
	if ctx.Err() == nil && !apierr.Denied(err) {
		klog.FromContext(ctx).Info("A plain list failed, trying streaming lists from now on",
			"resource", c.name, "reason", err.Error())
	}
	return false
}

// checkNotOlder returns an error if a page would take the cache back in time. Even a consistent list
// can, from a server of kine that lags, whereas a streaming list waits for the cache's version.
func checkNotOlder(page runtime.Object, cached string) error {
	listed, _ := meta.NewAccessor().ResourceVersion(page) // A missing version can't be compared.
	if order, err := resourceversion.CompareResourceVersion(listed, cached); err == nil && order < 0 {
		return fmt.Errorf("the list has the resource version %s, but the cache already has %s", listed, cached)
	}
	return nil
}
