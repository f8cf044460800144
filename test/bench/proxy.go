package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"math/big"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// proxy is a proxy between the program and the API server that counts requests and the bytes of their bodies. Like an
// API server, it serves TLS and HTTP/2 and allows the same number of concurrent requests for each connection.
type proxy struct {
	kubeconfig string // for the program
	server     *http.Server
	// cutOff ends all open requests. During an outage, reject responds to new ones, and rejected counts those.
	cutOff   func()
	reject   atomic.Pointer[http.HandlerFunc]
	rejected atomic.Int64

	mu     sync.Mutex
	counts map[operation]*traffic // guarded by mu; the values are atomic
}

// traffic counts the requests of one kind.
type traffic struct{ requests, sent, received atomic.Int64 }

// streams is the number of concurrent requests that an API server allows for each connection.
const streams = 100

// startProxy starts the proxy on a loopback port and writes a kubeconfig for it. Requests have the rights of upstream.
func startProxy(ctx context.Context, upstream *rest.Config, kubeconfig string, rtt time.Duration) (*proxy, error) {
	certificate, ca, err := selfSigned()
	if err != nil {
		return nil, err
	}
	target, err := url.Parse(upstream.Host)
	if err != nil {
		return nil, err
	}
	upstreamTLS, err := rest.TLSConfigFor(upstream)
	if err != nil {
		return nil, err
	}
	p := &proxy{kubeconfig: kubeconfig, counts: map[operation]*traffic{}}
	upstreams := &upstreams{tls: upstreamTLS}
	forward := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Body = p.count(r.In, r.In.Body)
		},
		ModifyResponse: func(r *http.Response) error {
			t := p.of(operationOf(r.Request))
			r.Body = counted{ReadCloser: r.Body, n: &t.received}
			return nil
		},
		Transport:     upstreams,
		FlushInterval: -1,
		ErrorLog:      log.New(io.Discard, "", 0), // ignore errors of watches that are open when the program ends
	}
	p.server = &http.Server{
		Handler: p.withOutage(ctx, forward), ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0),
		TLSConfig:   &tls.Config{Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS12},
		HTTP2:       &http.HTTP2Config{MaxConcurrentStreams: streams},
		ConnContext: upstreams.open,
		ConnState:   upstreams.closeWithClient,
	}
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	go func() { _ = p.server.ServeTLS(cluster.Delayed(listener, rtt), "", "") }()
	if err := writeKubeconfig(kubeconfig, "https://"+listener.Addr().String(), ca, upstream.BearerToken); err != nil {
		p.stop()
		return nil, err
	}
	return p, nil
}

func (p *proxy) withOutage(ctx context.Context, next http.Handler) http.HandlerFunc {
	beforeOutage, cutOff := context.WithCancel(context.WithoutCancel(ctx))
	p.cutOff = cutOff
	return func(w http.ResponseWriter, r *http.Request) {
		request, cancel := context.WithCancel(r.Context())
		defer cancel()
		if beforeOutage.Err() == nil {
			defer context.AfterFunc(beforeOutage, cancel)()
		}
		if reject := p.reject.Load(); reject != nil {
			p.rejected.Add(1)
			reject.ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(w, r.WithContext(request)) //nolint:contextcheck // It derives from the context of the request.
	}
}

// beginOutage ends all open requests, and lets reject respond to new ones until end is called. Call it only once.
func (p *proxy) beginOutage(reject http.HandlerFunc) (end func()) {
	p.reject.Store(&reject)
	p.cutOff()
	return func() { p.reject.Store(nil) }
}

func (p *proxy) stop() { _ = p.server.Close() }

// count counts a request and returns its body, wrapped to count the bytes.
func (p *proxy) count(r *http.Request, body io.ReadCloser) io.ReadCloser {
	t := p.of(operationOf(r))
	t.requests.Add(1)
	if body == nil || body == http.NoBody {
		return body
	}
	return counted{ReadCloser: body, n: &t.sent}
}

func (p *proxy) of(op operation) *traffic {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := p.counts[op]
	if t == nil {
		t = &traffic{}
		p.counts[op] = t
	}
	return t
}

// snapshot returns a copy of the current counts.
func (p *proxy) snapshot() map[operation]amount {
	p.mu.Lock()
	counts := maps.Clone(p.counts)
	p.mu.Unlock()
	seen := make(map[operation]amount, len(counts))
	for op, t := range counts {
		seen[op] = amount{Requests: t.requests.Load(), Sent: t.sent.Load(), Received: t.received.Load()}
	}
	return seen
}

// counted adds the number of bytes that are read to n.
type counted struct {
	io.ReadCloser
	n *atomic.Int64
}

func (c counted) Read(p []byte) (int, error) {
	n, err := c.ReadCloser.Read(p)
	c.n.Add(int64(n))
	return n, err
}

// selfSigned returns a certificate for the loopback address, also as PEM.
func selfSigned() (tls.Certificate, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, BasicConstraintsValid: true, IsCA: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, nil, fmt.Errorf("make a certificate: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), nil
}

func writeKubeconfig(file, server string, ca []byte, token string) error {
	const name = "bench"
	cfg := clientcmdapi.NewConfig()
	cfg.Clusters[name] = &clientcmdapi.Cluster{Server: server, CertificateAuthorityData: ca}
	cfg.AuthInfos[name] = &clientcmdapi.AuthInfo{Token: token}
	cfg.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: name, Namespace: namespace}
	cfg.CurrentContext = name
	return clientcmd.WriteToFile(*cfg, file)
}
