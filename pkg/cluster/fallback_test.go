package cluster

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

// behindBalancer returns clients for an HTTP/2 server in memory. The server numbers its connections from 1.
func behindBalancer(t *testing.T, serve func(connection int32, w http.ResponseWriter, r *http.Request)) *Clients {
	t.Helper()
	type key struct{}
	var connections atomic.Int32
	listener := bufconn.Listen(1 << 20)
	server := &httptest.Server{Listener: listener, EnableHTTP2: true, Config: &http.Server{
		ConnContext: func(ctx context.Context, _ net.Conn) context.Context {
			return context.WithValue(ctx, key{}, connections.Add(1))
		},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serve(r.Context().Value(key{}).(int32), w, r) }),
	}}
	server.StartTLS()
	t.Cleanup(func() {
		time.Sleep(time.Hour) // The clients close their idle connections.
		server.Close()
	})
	clients, err := NewClients(&rest.Config{
		Host: "https://localhost", Insecure: true,
		Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
	}, ClientConfig{OperationsConnection: true})
	if err != nil {
		t.Fatal(err)
	}
	return clients
}

func TestOperationsLeaveAFailingConnection(t *testing.T) {
	t.Parallel()
	const main, own, replacement = 1, 2, 3
	const noResponse = 0
	leaves, stays := []int32{own, main, main, replacement}, []int32{own, own, own, own}
	for code, want := range map[int][]int32{noResponse: leaves, 500: leaves, 504: leaves, 403: stays, 409: stays, 429: stays} {
		synctest.Test(t, func(t *testing.T) {
			arrivals := make(chan int32, 100)
			clients := behindBalancer(t, func(connection int32, w http.ResponseWriter, r *http.Request) {
				arrivals <- connection
				switch {
				case connection != own:
				case code == noResponse:
					<-r.Context().Done()
				default:
					w.WriteHeader(code)
				}
			})
			write := func(client kubernetes.Interface) (connection int32) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				_, err := client.CoordinationV1().Leases("ns").Create(ctx, &coordinationv1.Lease{}, metav1.CreateOptions{})
				if len(arrivals) != 1 {
					t.Fatalf("code %d: the request was sent %d times, with the result %v", code, len(arrivals), err)
				}
				return <-arrivals
			}
			write(clients.Core)
			var got []int32
			for range want {
				got = append(got, write(clients.Operations))
				time.Sleep(50 * time.Second)
			}
			if !slices.Equal(got, want) {
				t.Errorf("code %d: the writes used the connections %v, want %v", code, got, want)
			}
		})
	}
}
