package cluster

import "syscall"

// childAttributes puts the child into its own process group, so that it gets no signals from the terminal, and makes
// the kernel kill it when its parent thread ends.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
