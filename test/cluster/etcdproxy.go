package cluster

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"
)

// EtcdProxy is between the API server and etcd; see Options.EtcdProxy. Its methods may be called concurrently.
type EtcdProxy struct {
	listener net.Listener
	etcd     string // the address

	delay atomic.Int64 // a time.Duration
	sent  atomic.Int64
}

// EtcdProxy returns the proxy in front of etcd, nil without Options.EtcdProxy.
func (c *Cluster) EtcdProxy() *EtcdProxy { return c.etcdProxy }

// SetDelay delays all that etcd sends from now on. The delays do not add up, so the throughput is not limited.
func (p *EtcdProxy) SetDelay(delay time.Duration) { p.delay.Store(int64(delay)) }

// Sent returns the number of bytes that etcd has sent so far.
func (p *EtcdProxy) Sent() int64 { return p.sent.Load() }

func startEtcdProxy(etcdPort int) (*EtcdProxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("start the proxy for etcd: %w", err)
	}
	p := &EtcdProxy{listener: listener, etcd: fmt.Sprintf("127.0.0.1:%d", etcdPort)}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go p.forward(client)
		}
	}()
	return p, nil
}

// stop refuses new connections. The others end with the API server or with etcd.
func (p *EtcdProxy) stop() { _ = p.listener.Close() }

// forward serves one connection until either side ends it.
func (p *EtcdProxy) forward(client net.Conn) {
	defer client.Close()
	etcd, err := net.Dial("tcp", p.etcd)
	if err != nil {
		return
	}
	go func() {
		defer etcd.Close()
		_, _ = io.Copy(etcd, client) // an error ends the connection, like its regular end
	}()
	previous := make(chan struct{}) // closed when all that was read so far has been written
	close(previous)
	for buffer := make([]byte, 64<<10); ; {
		n, err := etcd.Read(buffer)
		if err != nil {
			<-previous
			return
		}
		p.sent.Add(int64(n))
		data, before, written := bytes.Clone(buffer[:n]), previous, make(chan struct{})
		previous = written
		time.AfterFunc(time.Duration(p.delay.Load()), func() {
			defer close(written)
			<-before
			_, _ = client.Write(data) // the copy above notices a broken connection
		})
	}
}
