package cluster

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

func TestForbiddenOptionalCacheRarelyAsks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &oldServer{version: 10, err: apierrors.NewForbidden(PVResource(), "", errors.New("no rule"))}
		c, err := NewCache(CacheConfig{Name: "persistentvolumes", Example: &corev1.PersistentVolume{}, Client: s}.from(s))
		if err != nil {
			t.Fatal(err)
		}
		c.optional = true
		go c.RunWithContext(t.Context())
		time.Sleep(3 * time.Minute)

		s.change(time.Hour, func() { s.lists = nil })
		var lists int
		s.change(6*time.Minute, func() {
			lists = len(s.lists)
			s.err = nil
		})
		if lists > 12 {
			t.Errorf("%d lists in an hour, want one every five minutes", lists)
		}
		if c.isIgnored() {
			t.Error("the cache is still ignored after the permission was granted")
		}
	})
}
