// Package process runs the components of a process. It starts and stops them in order, serves
// metrics and health checks, handles signals, and writes the termination message. It never calls
// os.Exit, but returns the error that ended the process.
//
// A test can replace the sockets, the process lock and the signals with a [Simulation].
package process
