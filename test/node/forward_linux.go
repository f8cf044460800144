package node

import (
	"fmt"
	"net"
	"net/url"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// machineNetwork is the descriptor of the machine's network namespace, which Main hands to its child.
const machineNetwork = 3

// ServeMachine forwards connections from the machine's network to a server in the node's network until this program ends. The server
// has the same address, host:port, in both.
func ServeMachine(address string) error {
	listener, err := listenOnMachine(address)
	if err != nil {
		return fmt.Errorf("serve %s outside of the node's network: %w", address, err)
	}
	cluster.Forward(listener, address)
	return nil
}

// serveService makes the API server available to pods at the address of the Service "kubernetes".
func (n *Node) serveService() error {
	server, err := url.Parse(n.cluster.Config().Host)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(cluster.ServiceAddress, "443"))
	if err != nil {
		return fmt.Errorf("serve the API server to pods: %w", err)
	}
	cluster.Forward(listener, server.Host)
	return nil
}

// listenOnMachine opens a socket in the network namespace of the machine. A socket stays in the namespace of the thread that created it.
func listenOnMachine(address string) (listener net.Listener, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // Never unlocked, so that the thread, which changes its namespace, ends with this function.
		if err = unix.Setns(machineNetwork, unix.CLONE_NEWNET); err == nil {
			listener, err = net.Listen("tcp", address)
		}
	}()
	<-done
	return listener, err
}
