package election

import (
	"fmt"
	"os"
	"strings"
	"syscall"
)

// acquireProcessLock takes a lock that lets a restarted container prove that its predecessor is
// dead. It binds an abstract Unix socket with the given name until the process ends. Only one
// socket in a network namespace can have that name. The kernel closes the socket when the process
// ends for any reason, but not when the process is suspended.
//
// The result consists of the name, the network namespace and the boot ID, so processes with equal
// results have held the same lock, one after the other. The containers of a pod share a network
// namespace, even after they are restarted.
func acquireProcessLock(name string) (lock string, err error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("read the boot ID: %w", err)
	}
	namespace, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return "", fmt.Errorf("read the network namespace: %w", err)
	}

	// A socket from package net would be closed when it is garbage-collected.
	socket, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return "", fmt.Errorf("create a unix socket: %w", err)
	}
	if err := syscall.Bind(socket, &syscall.SockaddrUnix{Name: "@" + name}); err != nil {
		_ = syscall.Close(socket)
		return "", fmt.Errorf("bind the abstract unix socket %s (another process of the pod may have it): %w", name, err)
	}
	return strings.Join([]string{name, namespace, strings.TrimSpace(string(boot))}, " "), nil
}
