// Package manual lets tests run the commands of docs/ as they are printed there.
package manual
