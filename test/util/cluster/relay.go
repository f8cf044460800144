package cluster

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Relay forwards TCP connections to a server. It can delay the responses, and refuse connections
// while the server keeps running. Open and Close must not be called concurrently.
type Relay struct {
	address, target string
	stop            func()
	delay           atomic.Int64 // It holds a time.Duration.
}

// NewRelay returns a Relay to the API server that refuses connections until Open is called.
func (c *Cluster) NewRelay() (*Relay, error) { return newRelay(c.ports.apiServer) }

// EtcdProxy returns the Relay between the API server and etcd, or nil without Options.EtcdProxy.
func (c *Cluster) EtcdProxy() *Relay { return c.etcdProxy }

func newRelay(targetPort int) (*Relay, error) {
	port, err := FreePort()
	return &Relay{address: fmt.Sprint("127.0.0.1:", port), target: fmt.Sprint("127.0.0.1:", targetPort), stop: func() {}}, err
}

// Forward relays the connections of a listener to the target until the program ends.
func Forward(listener net.Listener, target string) { (&Relay{target: target}).serve(listener) }

// URL is what clients use in place of the address of the API server.
func (r *Relay) URL() string { return "https://" + r.address }

// SetDelay delays all that the server sends from now on, without limiting the throughput.
func (r *Relay) SetDelay(delay time.Duration) { r.delay.Store(int64(delay)) }

// Open accepts connections until Close is called.
func (r *Relay) Open() error {
	listener, err := net.Listen("tcp", r.address)
	if err != nil {
		return fmt.Errorf("open the relay to %s: %w", r.target, err)
	}
	r.serve(listener)
	return nil
}

// Close ends all connections, and refuses new ones.
func (r *Relay) Close() { r.stop() }

func (r *Relay) serve(listener net.Listener) {
	closed := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			running.Go(func() { r.forward(closed, &delayedConn{Conn: client, delay: &r.delay}) })
		}
	})
	r.stop = sync.OnceFunc(func() {
		_ = listener.Close()
		close(closed)
		running.Wait()
	})
}

// forward serves one connection until either side ends it, or the relay is closed.
func (r *Relay) forward(closed <-chan struct{}, client *delayedConn) {
	defer client.Close()
	server, err := net.Dial("tcp", r.target)
	if err != nil {
		return
	}
	defer server.Close()

	ended := make(chan struct{}, 2)
	go func() {
		_, _ = io.Copy(server, client)
		ended <- struct{}{}
	}()
	go func() {
		_, _ = io.Copy(client, server)
		client.flush()
		ended <- struct{}{}
	}()
	select {
	case <-ended:
	case <-closed:
	}
}

// Delayed adds the delay of a Relay to a server of the caller, without the cost of a second connection.
func Delayed(listener net.Listener, delay time.Duration) net.Listener {
	delayed := &delayedListener{Listener: listener}
	delayed.delay.Store(int64(delay))
	return delayed
}

type delayedListener struct {
	net.Listener
	delay atomic.Int64
}

// Accept implements net.Listener.
func (l *delayedListener) Accept() (net.Conn, error) {
	client, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &delayedConn{Conn: client, delay: &l.delay}, nil
}

// delayedConn puts a whole round trip on the way to the client. The time from a watch event to the
// request that it causes is the same as with half on each way.
type delayedConn struct {
	net.Conn
	delay   *atomic.Int64
	written chan struct{} // It is closed when the latest delayed write has left, and nil before the first.
}

// Write implements net.Conn, but must not be called concurrently. It doesn't wait for the delay, so
// that delays don't add up.
func (c *delayedConn) Write(p []byte) (int, error) {
	delay := time.Duration(c.delay.Load())
	if delay <= 0 {
		c.flush()
		return c.Conn.Write(p)
	}

	data, previous, written := bytes.Clone(p), *c, make(chan struct{})
	c.written = written
	time.AfterFunc(delay, func() {
		defer close(written)
		previous.flush()
		if _, err := c.Conn.Write(data); err != nil {
			_ = c.Close()
		}
	})
	return len(p), nil
}

// flush waits for the delayed writes.
func (c *delayedConn) flush() {
	if c.written != nil {
		<-c.written
	}
}
