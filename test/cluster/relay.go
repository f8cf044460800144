package cluster

import (
	"fmt"
	"io"
	"net"
	"sync"
)

// Relay forwards TCP connections to the API server, and can refuse them while the server keeps
// running. Its methods must not be called concurrently.
type Relay struct {
	// Wrap, if set before Open, wraps the listener, for example to add a delay.
	Wrap func(net.Listener) net.Listener

	address, target string
	stop            func()
}

// NewRelay returns a Relay that refuses connections until Open is called.
func (c *Cluster) NewRelay() (*Relay, error) {
	port, err := FreePort()
	return &Relay{
		address: fmt.Sprintf("127.0.0.1:%d", port), target: fmt.Sprintf("127.0.0.1:%d", c.ports.apiServer), stop: func() {},
	}, err
}

// URL is what clients use in place of the address of the API server.
func (r *Relay) URL() string { return "https://" + r.address }

// Open accepts connections until Close is called.
func (r *Relay) Open() error {
	listener, err := net.Listen("tcp", r.address)
	if err != nil {
		return fmt.Errorf("open the relay to the API server: %w", err)
	}
	if r.Wrap != nil {
		listener = r.Wrap(listener)
	}

	closed := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { r.forward(client, closed) })
		}
	})
	r.stop = sync.OnceFunc(func() {
		_ = listener.Close()
		close(closed)
		running.Wait()
	})
	return nil
}

// Close ends all connections, and refuses new ones.
func (r *Relay) Close() { r.stop() }

// forward serves one connection until either side or Close ends it.
func (r *Relay) forward(client net.Conn, closed <-chan struct{}) {
	defer client.Close()
	server, err := net.Dial("tcp", r.target)
	if err != nil {
		return
	}
	defer server.Close()

	ended := make(chan struct{}, 2)
	pipe := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		ended <- struct{}{}
	}
	go pipe(server, client)
	go pipe(client, server)
	select {
	case <-ended:
	case <-closed:
	}
}
