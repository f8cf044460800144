// Package query has what the diagnostic commands share: flags, output formats, the connection to the driver, and API
// clients that only read.
package query
