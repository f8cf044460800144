//go:build !linux

package cluster

import "syscall"

// childAttributes puts the child into its own process group. Only Linux can kill a child when its parent ends.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true}
}
