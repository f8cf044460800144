// Package process runs the components of a process: it starts and stops them in order, serves metrics and health
// checks, handles signals and writes the termination message. It takes functions and returns the error that ended the
// process. It never calls os.Exit.
package process
