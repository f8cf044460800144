package main

import (
	"bytes"
	"net"
	"time"
)

// distantListener adds a round-trip time to its connections. All of it is on the way to the client: the time from a
// watch event to the request that it causes is the same as with half on each way.
type distantListener struct {
	net.Listener
	rtt time.Duration
}

// Accept implements net.Listener.
func (l distantListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil || l.rtt <= 0 {
		return c, err
	}
	return &distantConn{Conn: c, rtt: l.rtt}, nil
}

// distantConn delays what is written without blocking the writer, so that the delays do not add up. Write must not be
// called concurrently, which TLS ensures.
type distantConn struct {
	net.Conn
	rtt  time.Duration
	sent chan struct{} // closed when the latest write has left; nil before the first
}

// Write implements net.Conn. An error closes the connection.
func (c *distantConn) Write(p []byte) (int, error) {
	data, previous, sent := bytes.Clone(p), c.sent, make(chan struct{})
	c.sent = sent
	time.AfterFunc(c.rtt, func() {
		defer close(sent)
		if previous != nil {
			<-previous
		}
		if _, err := c.Conn.Write(data); err != nil {
			_ = c.Close()
		}
	})
	return len(p), nil
}
