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

// A streaming list arrives faster than it is decoded, so the receive buffer of its stream stays full.
// With Go's default size, the garbage collector of a small heap would then run all the time. But a
// stream carries only one buffer per round trip, so the buffer shrinks no more than it has to.
const (
	defaultBufferBytes = 4 << 20
	minBufferBytes     = 512 << 10
	// baseHeapBytes is what the sidecar needs without any buffer.
	baseHeapBytes = 12 << 20
	// buffersInHeap is how many buffers must fit into the rest. It leaves room for three streams and
	// their garbage, and gives a container of 64Mi the default size.
	buffersInHeap = 7
	// smallFrameBytes goes with a smaller buffer. A connection keeps the memory of its largest frame.
	smallFrameBytes = 64 << 10
)

// http2Config returns the settings of the connections to the API server.
func (c ClientConfig) http2Config() *http.HTTP2Config {
	config := &http.HTTP2Config{
		SendPingTimeout: parseSeconds(c.Pings.ReadIdleTimeout, 30*time.Second),
		PingTimeout:     parseSeconds(c.Pings.PingTimeout, 15*time.Second),
	}
	if buffer := (c.HeapLimit - baseHeapBytes) / buffersInHeap; c.HeapLimit > 0 && buffer < defaultBufferBytes {
		config.MaxReceiveBufferPerStream = int(max(buffer, minBufferBytes))
		config.MaxReadFrameSize = smallFrameBytes
	}
	return config
}

// configureHTTP2 sets up a transport that client-go has just created, and returns that transport.
//
// client-go sets the same pings through golang.org/x/net/http2. But it clones the transport when the
// cluster's CA file changes, and the clone keeps only what is in Transport.HTTP2. Without pings, a
// watch on a dead connection would wait for events forever.
func (c ClientConfig) configureHTTP2(transport http.RoundTripper) http.RoundTripper {
	switch t := transport.(type) {
	case *http.Transport:
		t.HTTP2 = c.http2Config()
	case utilnet.RoundTripperWrapper:
		c.configureHTTP2(t.WrappedRoundTripper())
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
