// Package text truncates strings for events, metric labels and span attributes, which must be short
// and valid UTF-8.
package text
