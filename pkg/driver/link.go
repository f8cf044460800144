package driver

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

const (
	// handshakeTimeout is the timeout of the HTTP/2 handshake.
	handshakeTimeout = 20 * time.Second
	// lossGrace is how long gRPC may take to report a lost connection after a call has failed on it.
	lossGrace = 100 * time.Millisecond
	// maxResponse is the maximum size of a response. It equals gRPC's default.
	maxResponse = 4 << 20
	// receiveWindow is the HTTP/2 flow control window. It must be smaller than maxResponse, and gRPC
	// must not let it grow. gRPC then rejects an oversized response before the response's trailers
	// can arrive, and exchange.unreadable relies on that order.
	receiveWindow = 64 << 10
)

var (
	errNoGRPC = errors.New("the socket accepts connections, but the server does not speak gRPC")
	errLost   = errors.New("the connection to the CSI driver is lost")
)

// link is a gRPC connection to one process of the CSI driver. gRPC cannot reconnect it, so no call
// reaches a restarted driver before the sidecar has checked that it is still the same driver.
type link struct {
	conn *grpc.ClientConn
	raw  *socket

	identity   csi.IdentityClient
	controller csi.ControllerClient
	node       csi.NodeClient

	mu            sync.Mutex // guards the fields below
	callsInFlight int
	// retired means that no new call may start. The last call in flight closes the connection.
	retired bool
}

// socket is a net.Conn that signals when it is closed. The channel is closed before the calls on the
// connection fail, whereas the state of the gRPC connection may change only later.
type socket struct {
	net.Conn

	once   sync.Once
	closed chan struct{}
}

// Close closes the connection. It may be called more than once.
func (s *socket) Close() error {
	s.once.Do(func() { close(s.closed) })
	return s.Conn.Close()
}

// newLink sets up a gRPC connection over raw, including the handshake. If that fails, it closes raw.
func newLink(ctx context.Context, raw net.Conn, interceptors ...grpc.UnaryClientInterceptor) (*link, error) {
	sock := &socket{Conn: raw, closed: make(chan struct{})}
	// gRPC's dialer gets the socket only once, which is what prevents a reconnection.
	unusedSocket := make(chan net.Conn, 1)
	unusedSocket <- sock
	conn, err := grpc.NewClient("passthrough:///csi",
		grpc.WithAuthority("localhost"),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithIdleTimeout(0), // Never close an idle connection, because it can't be reopened.
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(newCodec()), grpc.MaxCallRecvMsgSize(maxResponse)),
		grpc.WithStaticStreamWindowSize(receiveWindow),
		grpc.WithStatsHandler(recorder{}),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			select {
			case c := <-unusedSocket:
				return c, nil
			default:
				return nil, errLost
			}
		}),
		grpc.WithChainUnaryInterceptor(append(interceptors, checkMayCall)...),
	)
	if err != nil {
		return nil, errors.Join(err, sock.Close())
	}

	l := &link{
		conn:       conn,
		raw:        sock,
		identity:   csi.NewIdentityClient(conn),
		controller: csi.NewControllerClient(conn),
		node:       csi.NewNodeClient(conn),
	}
	if err := l.handshake(ctx); err != nil {
		l.retire()
		return nil, err
	}
	return l, nil
}

func (l *link) handshake(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	for {
		state := l.conn.GetState()
		switch state {
		case connectivity.Ready:
			return nil
		case connectivity.TransientFailure, connectivity.Shutdown:
			return errNoGRPC
		case connectivity.Idle:
			l.conn.Connect()
		case connectivity.Connecting: // The handshake is under way, so keep waiting.
		}
		if !l.conn.WaitForStateChange(ctx, state) {
			return errNoGRPC
		}
	}
}

// alive reports whether the connection is usable.
func (l *link) alive() bool {
	select {
	case <-l.raw.closed:
		return false
	default:
		return l.conn.GetState() == connectivity.Ready
	}
}

// awaitLoss blocks until the connection is lost. It returns false if ctx ends first.
func (l *link) awaitLoss(ctx context.Context) bool {
	for l.alive() {
		if !l.conn.WaitForStateChange(ctx, connectivity.Ready) {
			return false
		}
	}
	return true
}

// confirmLoss returns true if the call that returned err failed because the connection was lost. The
// driver can return Unavailable too, so confirmLoss waits up to lossGrace for gRPC to report the loss.
func (l *link) confirmLoss(ctx context.Context, err error) bool {
	if status.Code(err) != codes.Unavailable {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, lossGrace)
	defer cancel()
	return l.awaitLoss(ctx)
}

// acquire counts a new call as in flight, or returns false if the connection is no longer usable.
// After a successful acquire, the caller must call release when its call has ended.
func (l *link) acquire() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.retired || !l.alive() {
		return false
	}
	l.callsInFlight++
	return true
}

func (l *link) release() {
	l.mu.Lock()
	l.callsInFlight--
	wasLastCall := l.retired && l.callsInFlight == 0
	l.mu.Unlock()
	if wasLastCall {
		l.close()
	}
}

// retire refuses new calls, and closes the connection as soon as no call is in flight. It lets those
// calls finish, because a driver that stops gracefully still responds to them.
func (l *link) retire() {
	l.mu.Lock()
	newlyRetired := !l.retired
	l.retired = true
	idle := l.callsInFlight == 0
	l.mu.Unlock()
	if newlyRetired && idle {
		l.close()
	}
}

// close closes the connection. The only possible errors say that it is closed already.
func (l *link) close() {
	_ = l.conn.Close()
	_ = l.raw.Close()
}
