package readbatch

import (
	"context"
	"io"
	"net"
)

// DialFunc opens a connection, as net.Dialer.DialContext does.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// Dial wraps dial, so that its connections pause between reads during a burst of watch events.
// Their Read must not be called concurrently, and may notice Close and deadlines up to 50 ms late.
func (b *Batcher) Dial(dial DialFunc) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}

		pause := func() {
			// The Go runtime polls a socket even while nothing reads from it, so without a higher
			// low-water mark, each packet would still wake the process.
			setLowWater(c, bufferBytes)
			defer setLowWater(c, 1)
			b.pause()
		}
		return &conn{Conn: c, batches: b.inBatches(c, largeConnectionBatch, pause)}, nil
	}
}

type conn struct {
	net.Conn
	batches io.Reader
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) { return c.batches.Read(p) }
