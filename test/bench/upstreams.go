package main

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
)

// upstreams gives each connection to the proxy its own connection to the API server. One shared
// transport would merge the connections of a program, and then dial additional ones in each burst.
type upstreams struct {
	tls *tls.Config
	// transports has an *http.Transport for each net.Conn of a client.
	transports sync.Map
}

// transportKey is the key of a connection's *http.Transport in the context of its requests.
type transportKey struct{}

// open is for http.Server.ConnContext.
func (u *upstreams) open(ctx context.Context, client net.Conn) context.Context {
	transport := &http.Transport{
		TLSClientConfig:    u.tls.Clone(),
		ForceAttemptHTTP2:  true,
		DisableCompression: true,
	}
	u.transports.Store(client, transport)
	return context.WithValue(ctx, transportKey{}, transport)
}

// closeWithClient is for http.Server.ConnState.
func (u *upstreams) closeWithClient(client net.Conn, state http.ConnState) {
	if state != http.StateClosed {
		return
	}
	stored, _ := u.transports.LoadAndDelete(client)
	if transport, ok := stored.(*http.Transport); ok {
		transport.CloseIdleConnections()
	}
}

// RoundTrip implements http.RoundTripper.
func (*upstreams) RoundTrip(r *http.Request) (*http.Response, error) {
	return r.Context().Value(transportKey{}).(*http.Transport).RoundTrip(r) //nolint:forcetypeassert // open has stored it.
}
