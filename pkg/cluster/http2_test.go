package cluster

import (
	"context"
	"encoding/pem"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/cert"
)

// lossyNetwork connects clients to a server in memory, and can make their connections go silent.
type lossyNetwork struct {
	listener *bufconn.Listener
	// failures counts the calls of silence. A connection works until that count changes.
	failures atomic.Int32
}

// silence discards all that is written to the existing connections from now on. New ones work.
func (n *lossyNetwork) silence() { n.failures.Add(1) }

func (n *lossyNetwork) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	conn, err := n.listener.DialContext(ctx)
	return &lossyConn{Conn: conn, network: n, failuresAtDial: n.failures.Load()}, err
}

type lossyConn struct {
	net.Conn
	network        *lossyNetwork
	failuresAtDial int32
}

func (c *lossyConn) Write(p []byte) (int, error) {
	if c.network.failures.Load() != c.failuresAtDial {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// afterCARotation returns clients that have had to reload their CA file. Their server responds with NotFound.
func afterCARotation(t *testing.T, earlierCA []byte, pings Pings) (*Clients, *lossyNetwork) {
	t.Helper()
	network := &lossyNetwork{listener: bufconn.Listen(1 << 20)}
	server := &httptest.Server{Listener: network.listener, EnableHTTP2: true, Config: &http.Server{Handler: http.NotFoundHandler()}}
	server.StartTLS()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		time.Sleep(time.Hour) // The clients notice that their connections are gone.
	})

	caFile := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(caFile, earlierCA, 0o600); err != nil {
		t.Fatal(err)
	}
	config := &rest.Config{Host: "https://example.com", CAFile: caFile, Dial: network.dial, Proxy: http.ProxyURL(nil)}
	// Tracing adds a wrapper like this one, which hides the transport inside it.
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return struct{ http.RoundTripper }{next} })
	clients, err := NewClients(config, ClientConfig{OperationsConnection: true, Pings: pings})
	if err != nil {
		t.Fatal(err)
	}

	currentCA := pem.EncodeToMemory(&pem.Block{Type: cert.CertificateBlockType, Bytes: server.Certificate().Raw})
	if err := os.WriteFile(caFile, currentCA, 0o600); err != nil {
		t.Fatal(err)
	}
	time.Sleep(6 * time.Minute) // client-go rereads the file every five minutes.
	return clients, network
}

func TestSilentConnectionIsReplacedAfterACARotation(t *testing.T) {
	t.Parallel()
	earlierCA, _, err := cert.GenerateSelfSignedCertKey("earlier.example.com", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	const patience = time.Hour
	caches := func(c *Clients) kubernetes.Interface { return c.Caches }

	for name, tc := range map[string]struct {
		client func(*Clients) kubernetes.Interface
		pings  Pings
		want   time.Duration
	}{
		"caches":           {client: caches, want: 45 * time.Second},
		"leader election":  {client: func(c *Clients) kubernetes.Interface { return c.Lease }, want: 45 * time.Second},
		"operation Leases": {client: func(c *Clients) kubernetes.Interface { return c.Operations }, want: 45 * time.Second},
		"both variables":   {client: caches, pings: Pings{ReadIdleTimeout: "5", PingTimeout: "2"}, want: 7 * time.Second},
		"invalid values":   {client: caches, pings: Pings{ReadIdleTimeout: "5s", PingTimeout: "x"}, want: 45 * time.Second},
		"pings are off":    {client: caches, pings: Pings{ReadIdleTimeout: "0"}, want: patience},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				clients, network := afterCARotation(t, earlierCA, tc.pings)
				client := tc.client(clients)
				if err := updateLease(t.Context(), client, "lease", patience); !apierrors.IsNotFound(err) {
					t.Fatalf("the new CA isn't trusted: %v", err)
				}

				synctest.Wait()
				network.silence()
				start := time.Now()
				err := updateLease(t.Context(), client, "lease", patience)
				if waited := time.Since(start); waited != tc.want {
					t.Fatalf("the request ended after %s with %q, want %s", waited, err, tc.want)
				}

				wantReplaced := tc.want != patience
				if err := updateLease(t.Context(), client, "lease", patience); apierrors.IsNotFound(err) != wantReplaced {
					t.Errorf("the next request ended with %q, want a new connection: %t", err, wantReplaced)
				}
			})
		})
	}
}

// bufferedBytes returns how much of an endless response arrives while the client reads nothing.
func bufferedBytes(t *testing.T, heapLimit int64) int64 {
	t.Helper()
	var sent atomic.Int64
	listener := bufconn.Listen(1 << 10)
	server := &httptest.Server{Listener: listener, EnableHTTP2: true, Config: &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			for chunk := make([]byte, 16<<10); ; sent.Add(int64(len(chunk))) {
				if _, err := w.Write(chunk); err != nil {
					return
				}
			}
		}),
	}}
	server.StartTLS()
	defer func() {
		server.CloseClientConnections()
		server.Close()
		time.Sleep(time.Hour) // The clients notice that their connections are gone.
	}()

	config := &rest.Config{Host: "https://example.com", Insecure: true, Dial: (&lossyNetwork{listener: listener}).dial, Proxy: http.ProxyURL(nil)}
	clients, err := NewClients(config, ClientConfig{HeapLimit: heapLimit})
	if err != nil {
		t.Fatal(err)
	}
	stream, err := clients.Caches.CoreV1().RESTClient().Get().Stream(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	synctest.Wait()
	return sent.Load()
}

func TestOnlyASmallHeapGetsSmallBuffers(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ heapLimit, wantKiB int64 }{
		"the plugin":          {0, 4096},
		"no limit":            {math.MaxInt64, 4096},
		"a container of 64Mi": {40 << 20, 4096},
		"a container of 32Mi": {16 << 20, 576},
		"a tiny GOMEMLIMIT":   {1 << 20, 512},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				if got := bufferedBytes(t, tc.heapLimit) >> 10; got != tc.wantKiB {
					t.Errorf("%d KiB are buffered, want %d", got, tc.wantKiB)
				}
			})
		})
	}
}

func TestOwnTransportKeepsItsPings(t *testing.T) {
	t.Parallel()
	own := &http.Transport{HTTP2: &http.HTTP2Config{SendPingTimeout: time.Hour}}
	if _, err := NewClients(&rest.Config{Host: "https://example.com", Transport: own}, ClientConfig{}); err != nil {
		t.Fatal(err)
	}
	if got := own.HTTP2.SendPingTimeout; got != time.Hour {
		t.Errorf("the caller's transport now pings after %s", got)
	}
}
