// Package secretcache lets CreateVolume and DeleteVolume calls reuse a provisioner Secret for a limited
// time (--secret-cache-ttl). No informer watches Secrets, so an entry may be outdated or deleted.
//
// Use doesn't prolong an entry. Each successful read from the API server replaces it, and a failed read
// changes nothing.
package secretcache

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// sharedReadTimeout ends a shared read that hangs, because no caller's context does.
const sharedReadTimeout = time.Minute

// Cache holds the most recently used Secrets. A nil Cache holds none, and always asks the API server.
// It is safe for concurrent use, and callers must not modify the Secrets that it returns.
type Cache struct {
	ttl   time.Duration
	reads singleflight.Group
	// writeMu keeps an entry from being replaced between the check of its version and its removal.
	writeMu sync.Mutex
	entries *cache.LRUExpireCache
}

// New returns a Cache, or nil unless both limits are positive. The sidecar refuses invalid limits, but the
// command explain also gets here with the arguments of a sidecar that can't start.
func New(ttl time.Duration, maxEntries int) *Cache {
	if ttl <= 0 || maxEntries <= 0 {
		return nil
	}
	return &Cache{ttl: ttl, entries: cache.NewLRUExpireCache(maxEntries)}
}

// Get returns the cached Secret, or else reads it. Concurrent callers share one read. reused is false
// only if the Secret was read for this caller.
func (c *Cache) Get(
	ctx context.Context, client kubernetes.Interface, ref *corev1.SecretReference,
) (secret *corev1.Secret, reused bool, err error) {
	if c == nil {
		secret, err = c.Read(ctx, client, ref)
		return secret, false, err
	}

	key := keyOf(ref.Namespace, ref.Name)
	if entry := c.entry(key); entry != nil {
		return entry, true, nil
	}

	hasRead := false
	shared := c.reads.DoChan(key, func() (any, error) {
		if entry := c.entry(key); entry != nil { // Another read has ended since the check above.
			return entry, nil
		}
		hasRead = true
		// The read outlives this caller, because others may be waiting for it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), sharedReadTimeout)
		defer cancel()
		return c.Read(ctx, client, ref)
	})
	select {
	case <-ctx.Done():
		return nil, false, ctx.Err()
	case result := <-shared:
		secret, _ = result.Val.(*corev1.Secret)
		return secret, !hasRead, result.Err
	}
}

// GetLatest is like Get, but uses the cached Secret only if the read fails. An uninstall may delete the
// Secret while an operation is unfinished, and the entry is then the last chance to find its volume.
func (c *Cache) GetLatest(
	ctx context.Context, client kubernetes.Interface, ref *corev1.SecretReference,
) (secret *corev1.Secret, reused bool, err error) {
	secret, err = c.Read(ctx, client, ref)
	if err != nil && ctx.Err() == nil {
		if entry := c.entry(keyOf(ref.Namespace, ref.Name)); entry != nil {
			return entry, true, nil
		}
	}
	return secret, false, err
}

// Read reads the Secret from the API server, and caches its data and version.
func (c *Cache) Read(ctx context.Context, client kubernetes.Interface, ref *corev1.SecretReference) (*corev1.Secret, error) {
	live, err := cluster.GetSecret(ctx, client, ref.Namespace, ref.Name)
	if err != nil {
		return nil, err
	}

	// The rest of the metadata can be large, because "kubectl apply" copies the data into an annotation.
	secret := &corev1.Secret{Namespace: ref.Namespace, Name: ref.Name, ResourceVersion: live.ResourceVersion, Data: live.Data}
	if c != nil {
		c.writeMu.Lock()
		defer c.writeMu.Unlock()
		c.entries.Add(keyOf(ref.Namespace, ref.Name), secret, c.ttl)
	}
	return secret, nil
}

// ObserveCall drops the Secret if err shows that the driver has refused it. sent is nil for a call
// without a Secret. An entry that has been replaced by another version during the call stays.
func (c *Cache) ObserveCall(sent *corev1.Secret, err error) {
	if c == nil || sent == nil || !outcome.RefusesCredentials(outcome.Code(err)) {
		return
	}
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	key := keyOf(sent.Namespace, sent.Name)
	if entry := c.entry(key); entry != nil && entry.ResourceVersion == sent.ResourceVersion {
		c.entries.Remove(key)
	}
}

// entry returns the cached Secret, or nil if there is none or it has expired.
func (c *Cache) entry(key string) *corev1.Secret {
	if c == nil {
		return nil
	}
	value, _ := c.entries.Get(key)
	secret, _ := value.(*corev1.Secret)
	return secret
}

func keyOf(namespace, name string) string { return namespace + "/" + name }
