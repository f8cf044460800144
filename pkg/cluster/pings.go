package cluster

import (
	"net/http"
	"strconv"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
)

// Pings says when an HTTP/2 connection that has gone silent is closed. Its fields hold the values of
// client-go's environment variables, in seconds. An empty or invalid value means client-go's default.
type Pings struct {
	// ReadIdleTimeout is the silence after which a ping is sent (HTTP2_READ_IDLE_TIMEOUT_SECONDS).
	// A value of "0" turns pings off.
	ReadIdleTimeout string
	// PingTimeout is how long the response to a ping may take (HTTP2_PING_TIMEOUT_SECONDS).
	PingTimeout string
}

// configure sets the pings of a transport that client-go has just created, and returns that transport.
//
// client-go sets the same pings through golang.org/x/net/http2. But it clones the transport when the
// cluster's CA file changes, and the clone keeps only what is in Transport.HTTP2. Without pings, a
// watch on a dead connection would wait for events forever.
func (p Pings) configure(transport http.RoundTripper) http.RoundTripper {
	switch t := transport.(type) {
	case *http.Transport:
		t.HTTP2 = &http.HTTP2Config{
			SendPingTimeout: parseSeconds(p.ReadIdleTimeout, 30*time.Second),
			PingTimeout:     parseSeconds(p.PingTimeout, 15*time.Second),
		}
	case utilnet.RoundTripperWrapper:
		p.configure(t.WrappedRoundTripper())
	}
	return transport
}

func parseSeconds(text string, fallback time.Duration) time.Duration {
	seconds, err := strconv.Atoi(text)
	if err != nil {
		return fallback // client-go logs an invalid value.
	}
	return time.Duration(seconds) * time.Second
}
