package secretcache

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
)

// The tests of package provisioner show which Secret the driver gets. These tests need a slow API server.

var ref = &corev1.SecretReference{Namespace: "ns", Name: "s"}

// slowClient returns a Secret after a delay, unless the request's context ends first.
type slowClient struct {
	kubernetes.Interface
	delay time.Duration
	reads atomic.Int32
}

type slowCore struct {
	corev1client.CoreV1Interface
	client *slowClient
}

type slowSecrets struct {
	corev1client.SecretInterface
	client *slowClient
}

func (c *slowClient) CoreV1() corev1client.CoreV1Interface { return slowCore{client: c} }

func (c slowCore) Secrets(string) corev1client.SecretInterface { return slowSecrets{client: c.client} }

func (s slowSecrets) Get(ctx context.Context, name string, _ metav1.GetOptions) (*corev1.Secret, error) {
	s.client.reads.Add(1)
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(s.client.delay):
	}
	return &corev1.Secret{
		Name: name, ResourceVersion: "7", Annotations: map[string]string{"copy": "hunter2"},
		Data: map[string][]byte{"key": []byte("hunter2")},
	}, nil
}

func TestInvalidLimitsMeanNoCache(t *testing.T) {
	t.Parallel()
	defer func() {
		if cause := recover(); cause != nil {
			t.Errorf("panic: %v", cause)
		}
	}()
	if New(time.Hour, 0) != nil || New(-time.Hour, 1) != nil {
		t.Error("got a cache")
	}
}

func TestConcurrentMissesShareOneRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, client := New(time.Hour, 1), &slowClient{delay: time.Second}
		want := &corev1.Secret{Namespace: "ns", Name: "s", ResourceVersion: "7", Data: map[string][]byte{"key": []byte("hunter2")}}
		var readers atomic.Int32
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() {
				secret, reused, err := c.Get(t.Context(), client, ref)
				if diff := cmp.Diff(want, secret); err != nil || diff != "" {
					t.Errorf("error %v, Secret (-want +got):\n%s", err, diff)
				}
				if !reused {
					readers.Add(1)
				}
			})
		}
		callers.Wait()
		if client.reads.Load() != 1 || readers.Load() != 1 {
			t.Errorf("%d reads, for %d callers; want 1 for 1", client.reads.Load(), readers.Load())
		}
	})
}

func TestSharedReadOutlivesItsCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, client := New(time.Hour, 1), &slowClient{delay: 10 * time.Second}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		if _, _, err := c.Get(ctx, client, ref); err == nil || time.Since(start) != time.Second {
			t.Errorf("the first caller got %v after %s, want an error after 1s", err, time.Since(start))
		}
		if _, _, err := c.Get(t.Context(), client, ref); err != nil || client.reads.Load() != 1 {
			t.Errorf("the second caller got %v after %d reads, want the result of the first", err, client.reads.Load())
		}
	})
}

func TestSharedReadEndsAfterAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, client := New(time.Hour, 1), &slowClient{delay: time.Hour}
		start := time.Now()
		if _, _, err := c.Get(t.Context(), client, ref); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Minute {
			t.Errorf("got %v after %s, want a timeout after a minute", err, time.Since(start))
		}
		client.delay = time.Second
		if _, _, err := c.Get(t.Context(), client, ref); err != nil {
			t.Errorf("the next read has failed too: %v", err)
		}
	})
}

// A shutdown cancels the read, and no call may follow.
func TestCanceledReadDoesNotUseTheEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, client := New(time.Hour, 1), &slowClient{delay: time.Second}
		if _, err := c.Read(t.Context(), client, ref); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, _, err := c.GetLatest(ctx, client, ref); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want the context's error", err)
		}
	})
}
